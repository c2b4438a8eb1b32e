//! Measures the web UI with many targets and many users. `docs/reference/web-performance.md` describes the
//! method.
//!
//! `cargo build --release --workspace && cargo bench --profile release --workspace --bench web`
#![allow(clippy::unwrap_used, clippy::panic, reason = "a benchmark may panic on any error")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use harness::json;
use http_body_util::{BodyExt, Empty};
use hyper::body::Bytes;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use support::browser::{Browser, Input};
use support::page::WebUi;
use support::site::{GROUPS, PAGES, Plan, Site};

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    Plan { osts: 1000, hours: 25, text: "tar.0", short_periods: false }
        .run(|site| runtime.block_on(dashboard(site.page)));
    Plan { osts: 2000, hours: 1, text: "tar.0", short_periods: false }.run(|site| {
        runtime.block_on(open_pages(site.page));
        tabs(site);
    });
}

fn report(label: &str, mut milliseconds: Vec<u128>) {
    milliseconds.sort_unstable();
    let count = milliseconds.len();
    println!(
        "{label}: median {} ms, maximum {} ms, {count} samples",
        milliseconds[count / 2],
        milliseconds[count - 1]
    );
}

/// A client that uses HTTP/2 over TLS, as a browser does.
struct Client {
    sender: SendRequest<Empty<Bytes>>,
    token: String,
}

impl Client {
    async fn of(page: &WebUi) -> Self {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(
            coordinatool_tls::mover::files::certificates(&page.state().join("tls/ca.crt")).unwrap(),
        );
        let mut config = rustls::ClientConfig::builder_with_provider(coordinatool_tls::mover::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".into()];
        let stream = tokio::net::TcpStream::connect(page.url.trim_start_matches("https://")).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let stream = tokio_rustls::TlsConnector::from(Arc::new(config))
            .connect("localhost".try_into().unwrap(), stream)
            .await
            .unwrap();
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self { sender, token: format!("Bearer {}", page.token) }
    }

    async fn get(&mut self, path: &str, shown: &str) -> Bytes {
        let request =
            hyper::Request::get(format!("https://localhost{path}")).header("authorization", &self.token);
        let request =
            request.header("coordinatool-shown", shown).header("coordinatool-wait", 20).body(Empty::new());
        let answer = self.sender.send_request(request.unwrap()).await.unwrap();
        assert_eq!(answer.status(), 200, "{path}");
        answer.into_body().collect().await.unwrap().to_bytes()
    }
}

/// Measures a dashboard with the nine default widgets plus three that read the history of every OST.
async fn dashboard(page: &WebUi) {
    for widget in ["latency%26chart=heat%26by=target", "write%26chart=area%26by=server", "requests"] {
        page.post(&format!("/dashboard?do=add&widget=/widget?figure={widget}"), "name=Overview");
    }
    page.wait_for_text("/", ">healthy<");
    let mut client = Client::of(page).await;
    let mut first = Vec::new();
    let mut again = Vec::new();
    for round in 0..40 {
        // Use a different time span in each round, so that the first request misses the chart cache.
        for times in [&mut first, &mut again] {
            let begun = Instant::now();
            let body = client.get(&format!("/?span={}", 86_400 + round), "").await;
            times.push(begun.elapsed().as_millis());
            assert_eq!(String::from_utf8_lossy(&body).matches("card widget").count(), 12);
        }
    }
    report("12 widgets over one day for 1,000 OSTs, not cached", first);
    report("12 widgets over one day for 1,000 OSTs, cached", again);
}

/// Measures CPU and memory use with 200 clients that poll for updates as `live.js` does.
async fn open_pages(page: &WebUi) {
    page.wait_for_text("/", ">healthy<");
    let process = |file| {
        std::fs::read_to_string(format!("/proc/{}/{file}", page.process.as_ref().unwrap().id())).unwrap()
    };
    let ticks = || {
        process("stat").split(' ').skip(13).take(2).map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>()
    };
    let begun = Instant::now();
    let before = ticks();
    let mut tasks = tokio::task::JoinSet::new();
    // A form gets no live updates.
    let live_pages: Vec<_> = PAGES.iter().filter(|(name, _)| *name != "new-file-system").collect();
    for number in 0..200 {
        let mut client = Client::of(page).await;
        let path = if number < 150 {
            live_pages[number % live_pages.len()].1.to_owned()
        } else {
            format!("/target?name=scratch-OST{number:04x}")
        };
        tasks.spawn(async move {
            let mut shown = "0".to_owned();
            let mut updates = 0;
            while begun.elapsed() < Duration::from_secs(60) {
                let text =
                    std::io::read_to_string(flate2::read::GzDecoder::new(&*client.get(&path, &shown).await))
                        .unwrap();
                shown = text.split_once("data-revision=\"").unwrap().1.split_once('"').unwrap().0.to_owned();
                updates += 1;
            }
            updates
        });
    }
    let updates: u32 = tasks.join_all().await.into_iter().sum();
    let seconds = begun.elapsed().as_secs_f64();
    let status = process("status");
    let memory = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap().trim();
    println!(
        "200 open pages, 2,000 OSTs: {:.1} % of a core, {memory}, {updates} updates in {seconds:.0} s",
        (ticks() - before) / seconds
    );
}

/// Measures the time from a command on the manager's local socket until all browser tabs show its effect.
fn tabs(site: &Site<'_>) {
    const NOTE: &str = "window.seen = [], new MutationObserver(() => \
        seen.push([+live.dataset.revision, Date.now(), !!document.querySelector('#groups \
        .warning')])).observe(live, {attributes: true})";
    let browser = Browser::start(site.page, Input::Mouse);
    browser.log_in("operator", "/");
    let tabs =
        ["/ha", "/", "/heat", "/heat?figure=bandwidth", "/fs?name=scratch", "/servers", "/jobs", "/alerts"]
            .map(|path| {
                let tab = browser.call("/window/new", json!({"type": "tab"}));
                browser.call("/window", tab.clone());
                browser.open(path);
                browser.eval(NOTE, "");
                tab
            });
    let round = |round: usize| {
        let begun = UNIX_EPOCH.elapsed().unwrap().as_millis();
        let unmanaged = round.is_multiple_of(2);
        site.cluster
            .lock()
            .command(&format!("groups/{}/{}", GROUPS[0], if unmanaged { "unmanage" } else { "manage" }))
            .unwrap();
        // Sleep instead of polling, which would take CPU time from the processes being measured.
        std::thread::sleep(Duration::from_secs(2));
        let first = |tab: &harness::Value, condition: String| {
            browser.call("/window", tab.clone());
            support::wait("an update", || {
                Some(browser.eval(&format!("seen.find(one => {condition})"), "")).filter(|one| !one.is_null())
            })
        };
        let revision = first(&tabs[0], format!("one[1] >= {begun} && one[2] == {unmanaged}"))[0].take();
        tabs.iter()
            .map(|tab| u128::from(first(tab, format!("one[0] >= {revision}"))[1].as_u64().unwrap()) - begun)
            .max()
            .unwrap()
    };
    report("time from a command until all 8 tabs show it, 2,000 OSTs", (0..20).map(round).collect());
}
