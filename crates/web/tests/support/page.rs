//! Runs the web UI as a process and sends requests to it.

use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;

use harness::{Process, TestDirectory, Value};

use super::{curl, logged, program, spawn, wait};

pub const PASSWORD: &str = "correct-horse";

pub struct WebUi {
    pub process: Option<Process>,
    /// The base URL, `https://ADDRESS:PORT`.
    pub url: String,
    /// The bearer token of the account `script`, which has the admin role.
    pub token: String,
    pub directory: TestDirectory,
}

impl WebUi {
    /// Creates the accounts, one per role and named after it, without starting the web UI.
    pub fn new() -> Self {
        let mut page = Self {
            process: None,
            url: String::new(),
            token: String::new(),
            directory: TestDirectory::new("web"),
        };
        for role in ["viewer", "operator", "admin"] {
            page.user(&format!("add {role} --role {role}"));
        }
        page.token = page.user("add script --token --role admin");
        page
    }

    pub fn state(&self) -> PathBuf {
        self.directory.join("state")
    }

    /// Runs `coordinatool web user WORDS` and returns its output.
    pub fn user(&self, words: &str) -> String {
        let mut command = program("coordinatool");
        command.args(["web", "user"]).args(words.split(' ')).arg("--state-dir").arg(self.state());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // Ignore write errors: only some subcommands read the password.
        let _ = child.stdin.take().unwrap().write_all(PASSWORD.as_bytes());
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{words}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Starts an observer on the files in the test directory and waits for its first readings. Returns the
    /// process and its address.
    pub fn observe_own_directory(&self) -> (Process, String) {
        let mut command = program("coordinatool-observer");
        command.args(["--listen=127.0.0.1:0", "--period=1", "--root"]).arg(self.directory.path());
        command.arg("--plugins").arg(self.directory.join("plugins"));
        command.env("PATH", self.path_with_mocks());
        let mut observer = spawn("observer", command, self.directory.path());
        let address = logged(&mut observer, "http://", "/");
        wait("a reading of every source", || {
            let answer = curl().arg(format!("http://{address}/api/v1/observer")).output().unwrap().stdout;
            (!String::from_utf8_lossy(&answer).contains("\"facts\":null")).then_some(())
        });
        (observer, address)
    }

    /// Tests put mock programs into `bin`.
    fn path_with_mocks(&self) -> String {
        format!("{}:{}", self.directory.join("bin").display(), std::env::var("PATH").unwrap())
    }

    /// Starts or restarts the web UI with this configuration.
    pub fn start(&mut self, config: &str) {
        self.process.iter_mut().for_each(Process::kill);
        let path = self.directory.join("web.conf");
        std::fs::write(&path, format!("listen: 127.0.0.1:0\n{config}")).unwrap();
        let mut command = program("coordinatool");
        command.args(["web", "--config"]).arg(path).arg("--state-dir").arg(self.state());
        command.env("PATH", self.path_with_mocks());
        let process = self.process.insert(spawn("web", command, self.directory.path()));
        self.url = format!("https://{}", logged(process, "https://", "/\n"));
    }

    /// Sends a request with the additional curl arguments `more`, and returns the response headers and body.
    pub fn request(&self, path: &str, more: &[&str]) -> String {
        let output = curl()
            .args(["-i", "--cacert"])
            .arg(self.state().join("tls/ca.crt"))
            .args(more)
            .arg(format!("{}{path}", self.url))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Sends a GET request with the script's token.
    pub fn get(&self, path: &str) -> String {
        self.request(path, &["--oauth2-bearer", &self.token])
    }

    /// Sends a POST request with the script's token.
    pub fn post(&self, path: &str, form: &str) -> String {
        self.request(path, &["--oauth2-bearer", &self.token, "-d", form])
    }

    /// Returns the alerts, incidents and targets from the JSON API.
    pub fn site_status(&self) -> Value {
        let answer = self.get("/api/v1/site");
        let (_, body) = answer.split_once("\r\n\r\n").unwrap();
        let mut envelope: Value = serde_json::from_str(body).unwrap();
        envelope["response"].take()
    }

    /// Waits for an alert about this kind of fault whose key contains `key_part`. A key consists of the
    /// alert's subsystem, subject, severity and rule. All pages that are requested afterwards have the alert.
    #[track_caller]
    pub fn wait_for_alert(&self, fault: &str, key_part: &str) {
        wait(&format!("the alert {fault} with the key `{key_part}`"), || {
            let status = self.site_status();
            let mut alerts = status["alerts"].as_array()?.iter();
            alerts.any(|alert| is_alert(alert, fault, key_part)).then_some(())
        });
    }

    /// Waits until `count` rows of a table on the HA page have this state, and returns the page. `table` is
    /// the table's id.
    #[track_caller]
    pub fn wait_for_ha_states(&self, table: &str, state: &str, count: usize) -> String {
        wait(&format!("{count} {table} in the state {state}"), || {
            let page = self.get("/ha");
            let (rows, _) = page.split_once(&format!(" id=\"{table}\""))?.1.split_once("</section>")?;
            (rows.matches(&format!(">{state}</span>")).count() == count).then_some(page)
        })
    }

    /// Waits until the page at `path` contains `text`, and returns the page. Pass a name, a state or a value
    /// as `text`, and check whole sentences with assertions on the returned page.
    #[track_caller]
    pub fn wait_for_text(&self, path: &str, text: &str) -> String {
        self.wait_for_all(path, &[text])
    }

    /// Waits until one response for `path` contains all `texts`, and returns that response.
    #[track_caller]
    pub fn wait_for_all(&self, path: &str, texts: &[&str]) -> String {
        let is_complete = |page: &String| texts.iter().all(|text| page.contains(text));
        let found = harness::poll(harness::wait_limit(), || Some(self.get(path)).filter(is_complete));
        let Some(page) = found else { panic!("{texts:?} not found in {path}: {}", self.get(path)) };
        page
    }
}

/// Returns whether an alert of the JSON API is about this kind of fault and has `key_part` in its key.
pub fn is_alert(alert: &Value, fault: &str, key_part: &str) -> bool {
    alert["fault"] == fault && alert["key"].as_str().is_some_and(|key| key.contains(key_part))
}
