//! Tests the way of a log line from a server's journal to the Logs page.

use std::fs;
use std::path::PathBuf;

use coordinatool_web::time::now;
use harness::Process;

use crate::support::browser::{Browser, Input};
use crate::support::journal::{self, ERROR, INFO};
use crate::support::page::WebUi;
use crate::support::{logged, program, spawn};
use crate::{HOSTILE, assert_contains};

const EVICTION: &str = "LustreError: 138-a: a-OST0001: A client on nid 10.0.0.7@tcp was evicted due to a \
    lock blocking callback time out: rc -110";

struct Server {
    root: PathBuf,
    observer: Process,
    /// The server's line in web.conf.
    config: String,
}

fn start_server(page: &WebUi, name: &str, options: &[&str]) -> Server {
    let root = page.directory.subdirectory(name);
    journal::install(&root);
    journal::kernel(&root, INFO, "Linux version 5.14.0");
    let mut command = program("coordinatool-observer");
    command.env("PATH", root.join("bin")).args(options).args(["--listen=127.0.0.1:0", "--root"]).arg(&root);
    let mut observer = spawn(name, command, page.directory.path());
    let config = format!("observe: {name}={}\n", logged(&mut observer, "http://", "/"));
    Server { root, observer, config }
}

#[test]
fn lines_appear_live_and_outlast_their_server() {
    let mut page = WebUi::new();
    let mut server = start_server(&page, "oss1", &["--logs=public"]);
    page.start(&server.config);
    {
        let browser = Browser::start(&page, Input::Mouse);
        browser.log_in("viewer", "/logs");
        browser.wait_for_text("#lines", "Linux version 5.14.0");
        browser.assert_text("#lines", "The server has booted.");
        journal::kernel(&server.root, ERROR, &format!("{EVICTION}\nLustre: a-OST0002: {HOSTILE}"));
        browser.wait_for_text("#lines", "<script>alert(\"x\")</script>'&␛[2J");
    }
    // After a restart, the web UI fetches the same lines again.
    page.start(&server.config);
    journal::kernel(&server.root, ERROR, "LustreError: 7:0:(ofd_io.c:1:f()) LBUG");
    assert_eq!(page.wait_for_text("/logs?repeats=all", "LBUG").matches("138-a").count(), 1);

    server.observer.kill();
    assert_contains(&page.wait_for_text("/logs", ">incomplete<"), &["oss1: cannot fetch new lines", "LBUG"]);
    page.start(&server.config);
    let around =
        page.get(&format!("/logs?server=oss1&target=a-OST0001&from={}&to={}", now() - 600, now() + 600));
    assert_contains(&around, &["The client 10.0.0.7@tcp was evicted", "-110 is ETIMEDOUT", "LBUG"]);
    assert!(!around.contains("a-OST0002"));
    assert_contains(&page.get(&format!("/logs?to={}", now() - 600)), &["No messages match"]);
}

#[test]
fn a_storm_is_limited_and_hides_no_other_message() {
    let mut page = WebUi::new();
    let server = start_server(&page, "oss1", &["--logs=public"]);
    page.start(&server.config);
    let mut storm: Vec<_> =
        (0..20_000).map(|sector| format!("I/O error, dev sdb, sector {sector}")).collect();
    storm.insert(15_000, EVICTION.to_owned());
    journal::kernel(&server.root, ERROR, &storm.join("\n"));
    let shown = page.wait_for_all("/logs", &["10.0.0.7@tcp", "sector 19999"]);
    assert_contains(&shown, &["50 times since", "rate limit"]);
    assert!(fs::metadata(page.state().join("logs-1.jsonl")).unwrap().len() < 20_000);
}

#[test]
fn logs_are_restricted_and_missing_logs_are_explained() {
    let mut page = WebUi::new();
    let public = start_server(&page, "oss1", &["--logs=public"]);
    let default = start_server(&page, "oss2", &[]);
    let off = start_server(&page, "oss3", &["--logs=off"]);
    journal::daemon(&public.root, "coordinatool", "ERROR cannot archive /secret");
    page.start(&[&*public.config, &default.config, &off.config].concat());
    let texts = ["/secret", "Linux version", "--certificate", "--logs off"];
    assert_eq!(page.wait_for_all("/logs", &texts).matches("Linux version").count(), 1);
    page.token = page.user("add script --token --role viewer");
    assert!(!page.wait_for_text("/logs", "Linux version").contains("/secret"));
}
