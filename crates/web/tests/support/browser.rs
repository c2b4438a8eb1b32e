//! Controls Chromium through the W3C WebDriver protocol.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use harness::{Process, Programs, TestDirectory, Value, json};

use super::page::{PASSWORD, WebUi};
use super::{logged, spawn, wait};

/// Chromium without its user interface, which needs much less CPU time. If it is not installed, the driver
/// starts the full Chromium.
const HEADLESS_SHELL: &str = "/usr/bin/chromium-headless-shell";
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(120);
const TAB: &str = "\u{e004}";
const ENTER: &str = "\u{e007}";
/// A JavaScript expression that finds the element for the XPath in the first argument.
const FIND: &str = "document.evaluate(arguments[0], document, null, 9).singleNodeValue";
/// A JavaScript function that estimates the number of tab stops from the focus to an element, or to the end
/// of the page if the element precedes the focus.
const TAB_DISTANCE: &str = "element => { \
    const stops = [...document.querySelectorAll('a, button:enabled, input, select')].filter(one => \
    one.checkVisibility()); const from = stops.indexOf(document.activeElement), to = stops.indexOf(element); \
    return from < 0 || to < 0 ? 0 : (to > from ? to : stops.length) - from; }";

/// The input device that the simulated user uses.
#[derive(Clone, Copy, PartialEq)]
pub enum Input {
    Mouse,
    Keyboard,
}

pub struct Browser {
    driver_address: String,
    /// The path of the session at the driver.
    session: String,
    site: String,
    input: Input,
    _driver: Process,
    directory: TestDirectory,
}

impl Browser {
    pub fn start(page: &WebUi, input: Input) -> Self {
        let directory = TestDirectory::new("browser");
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").env("TMPDIR", directory.path());
        let mut driver = spawn("chromedriver (package chromium-driver)", command, directory.path());
        let driver_address = format!("127.0.0.1:{}", logged(&mut driver, "successfully on port ", "."));
        let session = "/session".to_owned();
        let mut browser =
            Self { driver_address, session, site: page.url.clone(), input, _driver: driver, directory };

        let mut arguments = vec![
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-component-update",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--window-size=1440,1000",
        ];
        arguments.extend(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let mut options = json!({"args": arguments});
        if Path::new(HEADLESS_SHELL).exists() {
            options["binary"] = HEADLESS_SHELL.into();
        }

        let wanted = json!({
            "acceptInsecureCerts": true,
            "timeouts": {"script": SCRIPT_TIMEOUT.as_secs() * 1000},
            "goog:chromeOptions": options,
        });
        let id = browser.call("", json!({"capabilities": {"alwaysMatch": wanted}}))["sessionId"].take();
        browser.session += &format!("/{}", id.as_str().unwrap());
        browser
    }

    fn try_call(&self, path: &str, body: &Value) -> Result<Value, Value> {
        let value = self.request("POST", path, &body.to_string()).unwrap()["value"].take();
        if value["error"].is_null() { Ok(value) } else { Err(value["message"].clone()) }
    }

    /// Sends a request to the session. A test sends thousands, so starting curl for each would be too slow.
    fn request(&self, method: &str, path: &str, body: &str) -> io::Result<Value> {
        let mut stream = TcpStream::connect(&self.driver_address)?;
        stream.set_read_timeout(Some(SCRIPT_TIMEOUT))?;
        let request = format!(
            "{method} {}{path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}",
            self.session,
            body.len()
        );
        stream.write_all(request.as_bytes())?;

        // The headers end with an empty line. The body is one JSON object, which shows its own end.
        let mut response = BufReader::new(stream);
        for line in response.by_ref().lines() {
            if line?.is_empty() {
                break;
            }
        }
        let value = serde_json::Deserializer::from_reader(response).into_iter().next();
        Ok(value.ok_or(io::ErrorKind::UnexpectedEof)??)
    }

    pub fn call(&self, path: &str, body: Value) -> Value {
        self.try_call(path, &body).unwrap()
    }

    /// Evaluates a JavaScript expression. Returns null on errors, such as during a navigation.
    pub fn eval(&self, expression: &str, argument: &str) -> Value {
        self.try_call("/execute/sync", &json!({"script": format!("return {expression}"), "args": [argument]}))
            .unwrap_or_default()
    }

    pub fn open(&self, path: &str) {
        self.call("/url", json!({"url": format!("{}{path}", self.site)}));
    }

    pub fn address(&self) -> String {
        self.eval("location.pathname + location.search", "").as_str().unwrap_or("").to_owned()
    }

    /// Opens `path`, which redirects to the login page, and logs in as `name`.
    pub fn log_in(&self, name: &str, path: &str) {
        self.open(path);
        self.fill("name", name);
        self.fill("password", PASSWORD);
        self.press("Log in");
    }

    /// Returns the text of all elements that match `selector`, with white space collapsed to single spaces.
    pub fn text(&self, selector: &str) -> String {
        let text = self.eval(
            "[...document.querySelectorAll(arguments[0])].map(one => one.innerText).join(' ')",
            selector,
        );
        text.as_str().unwrap_or("").split_whitespace().collect::<Vec<_>>().join(" ")
    }

    pub fn has(&self, xpath: &str) -> bool {
        self.eval(&format!("{FIND} !== null"), xpath) == true
    }

    /// Waits until the elements that match `selector` contain `text`.
    #[track_caller]
    pub fn wait_for_text(&self, selector: &str, text: &str) {
        let seen = harness::poll(harness::wait_limit(), || self.text(selector).contains(text).then_some(()));
        assert!(
            seen.is_some(),
            "{text:?} not found in {selector} at {}: {}",
            self.address(),
            self.text("body")
        );
    }

    /// Waits until the page has an element that matches `xpath`.
    #[track_caller]
    pub fn wait_for_element(&self, xpath: &str) {
        wait(xpath, || self.has(xpath).then_some(()));
    }

    #[track_caller]
    pub fn assert_text(&self, selector: &str, text: &str) {
        let shown = self.text(selector);
        assert!(shown.contains(text), "{text:?} not found in {selector} at {}: {shown}", self.address());
    }

    fn keys(&self, keys: &str) {
        let strokes: Vec<_> = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key})))
            .collect();
        self.call("/actions", json!({"actions": [{"type": "key", "id": "keys", "actions": strokes}]}));
    }

    /// Clicks an element, or focuses it with the Tab key.
    #[track_caller]
    fn reach(&self, xpath: &str, input: Input) {
        wait(xpath, || match input {
            Input::Mouse => {
                let element = self.try_call("/element", &json!({"using": "xpath", "value": xpath})).ok()?;
                self.try_call(
                    &format!("/element/{}/click", element.as_object()?.values().next()?.as_str()?),
                    &json!({}),
                )
                .ok()
                .map(drop)
            }
            Input::Keyboard => (0..20).find_map(|_| {
                if self.eval(&format!("document.activeElement === {FIND}"), xpath) == true {
                    return Some(());
                }
                // Send several keys per request. Half the estimated distance does not pass the element.
                let distance = self.eval(&format!("({TAB_DISTANCE})({FIND})"), xpath).as_u64().unwrap_or(0);
                self.keys(&TAB.repeat((distance as usize / 2).max(1)));
                None
            }),
        });
    }

    /// Activates the first link or button with this label and waits for the next page to load.
    #[track_caller]
    pub fn press(&self, name: &str) {
        self.press_in("", name);
    }

    /// Like [`Self::press`], within the element that the XPath `scope` selects.
    #[track_caller]
    pub fn press_in(&self, scope: &str, name: &str) {
        self.press_element(
            &format!(r#"({scope}//a|{scope}//button[not(@disabled)])[(normalize-space()="{name}" and not(ancestor::thead)) or (@aria-label|@title)="{name}"]"#),
        );
    }

    /// Activates the first link or button that matches `xpath` and waits for the next page to load.
    #[track_caller]
    pub fn press_element(&self, xpath: &str) {
        self.eval("window.left = true", "");
        self.reach(xpath, self.input);
        if self.input == Input::Keyboard {
            self.keys(ENTER);
        }
        wait(xpath, || (self.eval("!window.left && document.readyState", "") == "complete").then_some(()));
    }

    #[track_caller]
    pub fn fill(&self, field: &str, text: &str) {
        self.reach(&format!("//input[@name='{field}']"), self.input);
        self.keys(text);
    }

    /// Selects the option whose label begins with `word`.
    #[track_caller]
    pub fn choose(&self, field: &str, word: &str) {
        if self.input == Input::Mouse {
            return self
                .reach(&format!("//select[@name='{field}']//option[starts-with(., '{word}')]"), self.input);
        }
        self.reach(&format!("//select[@name='{field}']"), self.input);
        self.keys(word);
    }

    /// Moves the pointer to a position given as fractions of an element's width and height. With `release`,
    /// drags from there to that fraction of the width.
    pub fn point(&self, selector: &str, [x, y]: [f64; 2], release: Option<f64>) {
        let area = self.eval("document.querySelector(arguments[0]).getBoundingClientRect()", selector);
        let [left, top, width, height] =
            ["left", "top", "width", "height"].map(|side| area[side].as_f64().unwrap());
        let to = |x: f64| {
            json!({"type": "pointerMove", "x": (left + x * width) as u32,
            "y": (top + y * height) as u32})
        };
        let button = |kind| json!({"type": kind, "button": 0});
        let mut steps = vec![to(x)];
        steps.extend(release.into_iter().flat_map(|x| [button("pointerDown"), to(x), button("pointerUp")]));
        self.call("/actions", json!({"actions": [{"type": "pointer", "id": "mouse", "actions": steps}]}));
    }

    fn devtools(&self, command: &str, parameters: Value) -> Value {
        self.call("/goog/cdp/execute", json!({"cmd": command, "params": parameters}))
    }

    /// Sets the screen size and the color scheme, `light` or `dark`.
    pub fn screen(&self, width: u64, height: u64, scheme: &str) {
        self.devtools(
            "Emulation.setDeviceMetricsOverride",
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false}),
        );
        self.devtools(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    /// Saves a screenshot of the whole page.
    pub fn screenshot(&self, path: &Path, width: u64, scheme: &str) {
        self.screen(width, 600, scheme);
        self.screen(
            width,
            self.eval("document.documentElement.scrollHeight", "").as_u64().unwrap() + 1,
            scheme,
        );
        let picture = self.devtools("Page.captureScreenshot", json!({}));
        std::fs::write(path, BASE64_STANDARD.decode(picture["data"].as_str().unwrap()).unwrap()).unwrap();
    }

    /// Returns the serious findings of axe-core and the controls that are off the screen, for a light desktop
    /// screen and a dark phone screen. The page gets no live updates afterwards.
    pub fn accessibility_problems(&self) -> Vec<String> {
        let axe = Programs::find_ha().path("../axe-core/node_modules/axe-core/axe.min.js");
        let axe = std::fs::read_to_string(axe)
            .unwrap_or_else(|error| panic!("cannot read axe-core: {error}; tests/run.sh installs it"));
        self.devtools("Runtime.evaluate", json!({"expression": axe}));
        let mut problems = Vec::new();
        for (width, scheme) in [(380, "dark"), (1440, "light")] {
            self.screen(width, 1000, scheme);
            let found =
                self.call("/execute/sync", json!({"script": include_str!("accessibility.js"), "args": []}));
            for problem in found.as_array().unwrap() {
                problems.push(format!("{} at {width} px, {scheme}: {problem}", self.address()));
            }
        }
        problems
    }

    /// Returns JavaScript errors and content security policy violations.
    pub fn console_errors(&self) -> Vec<Value> {
        let log = self.call("/se/log", json!({"type": "browser"}));
        log.as_array()
            .unwrap()
            .iter()
            .filter(|entry| entry["level"] == "SEVERE" && entry["source"] != "network")
            .cloned()
            .collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.request("DELETE", "", "");
        harness::kill_processes_of(self.directory.path());
    }
}
