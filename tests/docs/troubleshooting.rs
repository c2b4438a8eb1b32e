//! Reproduces the examples in the HSM troubleshooting and operations guides, and checks that the pages show
//! their real output.

use std::cell::RefCell;
use std::process::{Command, Output, Stdio};

use harness::{Daemon, FileSet, Gate, MoverSettings, Request, Settings, Testbed};

use super::normalize::normalize;
use super::page::Page;

const TROUBLESHOOTING: &str = "docs/hsm/troubleshooting.md";
const OPERATIONS: &str = "docs/hsm/operations.md";

fn ctool(bed: &Testbed, arguments: &[&str]) -> Output {
    Command::new(bed.programs().path("ctool"))
        .args(arguments)
        .env("COORDINATOOL_CONF", bed.configuration())
        .env("LD_PRELOAD", bed.liblustreapi())
        .env_remove("COORDINATOOL_API_SOCKET")
        .env("TZ", "UTC")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Compares commands and their output with the samples on the page. Mismatches are collected until
/// [`Self::finish`], so that one run reports all outdated samples of an example.
struct SampleChecker<'bed> {
    bed: &'bed Testbed,
    page_name: &'static str,
    /// The normalized lines of each code block on the page.
    samples: Vec<Vec<String>>,
    mismatches: RefCell<Vec<String>>,
}

impl<'bed> SampleChecker<'bed> {
    fn new(bed: &'bed Testbed, page_name: &'static str) -> Self {
        let page = Page::read(page_name);
        let blocks = page.blocks();
        let samples =
            blocks.iter().map(|block| block.lines.iter().copied().map(normalize).collect()).collect();
        Self { bed, page_name, samples, mismatches: RefCell::default() }
    }

    /// Runs `ctool`, which must succeed. Records a mismatch unless a code block on the page consists of this
    /// command and its output. Returns the command and the output.
    fn check(&self, arguments: &[&str]) -> String {
        let output = ctool(self.bed, arguments);
        let mount = self.bed.mount(0).to_str().unwrap();
        let text = format!("# ctool {}\n{}", arguments.join(" "), String::from_utf8_lossy(&output.stdout));
        let text = text.replace(mount, "/mnt/lustre");
        // With `--nocapture`, this prints samples that can be pasted into the page.
        println!("{text}");
        assert_eq!(output.status.code(), Some(0), "{text}{}", String::from_utf8_lossy(&output.stderr));
        let normalized: Vec<String> = text.lines().map(normalize).collect();
        if !self.samples.contains(&normalized) {
            self.mismatches
                .borrow_mut()
                .push(format!("{text}after normalization:\n{}\n", normalized.join("\n")));
        }
        text
    }

    fn finish(self) {
        let mismatches = self.mismatches.into_inner();
        let page_name = self.page_name;
        assert!(mismatches.is_empty(), "{page_name} does not show this output:\n{}", mismatches.join("\n"));
    }
}

fn mover(bed: &Testbed, id: &str, mount: usize) -> MoverSettings {
    MoverSettings::new(bed, id, mount)
}

#[test]
fn a_restore_is_waiting() {
    let bed = Testbed::start("guide-wait");
    let daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 1000"));
    let samples = SampleChecker::new(&bed, TROUBLESHOOTING);
    let mut first = mover(&bed, "mover0", 1).archives(&[2]).start(&bed);
    daemon.wait_mover("mover0");
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request { archive_id: Some(2), data: b"tag=run7".to_vec() });
    files.wait_archived();
    files.release();
    first.stop();
    bed.wait("the daemon has removed mover0", || daemon.mover_status("mover0").is_none());
    let reader = bed.lustre().read(&files.path(0));
    daemon.wait_known(1);
    let path = files.path(0);
    let path = path.to_str().unwrap();
    samples.check(&["file", "explain", path]);
    samples.check(&["status"]);
    let _second = mover(&bed, "mover1", 2).archives(&[2]).start(&bed);
    assert_eq!(reader.finish_text().unwrap(), "foo.0\n");
    bed.wait("the restore has completed", || daemon.status()["done_restore"].as_u64() >= Some(1));
    samples.check(&["request", "history", path]);
    samples.finish();
}

#[test]
fn a_mover_fails_every_request() {
    let bed = Testbed::start("guide-fails");
    let settings = Settings::new().line("quarantine_errors 3").line("max_archive 1");
    let daemon = Daemon::start(&bed, &settings);
    let samples = SampleChecker::new(&bed, TROUBLESHOOTING);
    let mut failing = mover(&bed, "mover0", 1).argument("--fail").argument(libc::EIO.to_string()).start(&bed);
    daemon.wait_mover("mover0");
    let gate = Gate::closed_for_all(&bed, "all");
    let _healthy = mover(&bed, "mover1", 2).behind(&gate).start(&bed);
    daemon.wait_mover("mover1");
    let files = FileSet::create(&bed, 0..5);
    files.archive(&Request::default());
    bed.wait("three requests have failed", || daemon.status()["done_archive"].as_u64() >= Some(3));
    samples.check(&["status"]);
    samples.check(&["request", "failed"]);
    failing.stop();
    gate.open();
    bed.wait("all requests have completed", || daemon.status()["done_archive"].as_u64() >= Some(5));
    let _repaired = mover(&bed, "mover0", 1).start(&bed);
    bed.wait("mover0 has reconnected", || {
        daemon.mover_status("mover0").is_some_and(|status| status["status"] != "disconnected")
    });
    daemon.wait_mover("mover0");
    samples.check(&["mover", "unquarantine", "mover0"]);
    samples.check(&["request", "retry", "--all", "--wait"]);
    files.wait_archived();
    samples.finish();
}

#[test]
fn the_archive_is_full() {
    let bed = Testbed::start("guide-full");
    let daemon = Daemon::start(&bed, &Settings::new().line("max_archive 1"));
    let samples = SampleChecker::new(&bed, TROUBLESHOOTING);
    let mut full = mover(&bed, "mover0", 1).argument("--fail").argument(libc::ENOSPC.to_string()).start(&bed);
    daemon.wait_mover("mover0");
    let files = FileSet::create(&bed, 0..5);
    files.archive(&Request::default());
    bed.wait("one request has failed", || daemon.status()["done_archive"].as_u64() >= Some(1));
    samples.check(&["status"]);
    full.stop();
    samples.check(&["hsm", "resume", "1"]);
    let _repaired = mover(&bed, "mover0", 1).start(&bed);
    // Check the files instead of `done_archive`, which counts the failed request twice once it is retried.
    files.wait_archived();
    samples.finish();
}

#[test]
fn drain_a_mover_host() {
    let bed = Testbed::start("guide-drain");
    let daemon = Daemon::start(&bed, &Settings::new().line("max_archive 2"));
    let samples = SampleChecker::new(&bed, OPERATIONS);
    let gate = Gate::closed_for_all(&bed, "all");
    let _mover = mover(&bed, "mover0", 1).behind(&gate).start(&bed);
    daemon.wait_mover("mover0");
    let files = FileSet::create(&bed, 0..3);
    files.archive(&Request::default());
    bed.wait("two requests are running", || daemon.status()["running_archive"] == 2);
    samples.check(&["mover", "drain", "mover0"]);
    samples.check(&["mover", "list"]);
    // Which request is still queued depends on the order in which the MDTs deliver them.
    let queued_file = files.paths().into_iter().find(|path| {
        let output = ctool(&bed, &["file", "explain", "--json", path.to_str().unwrap()]);
        let reports: harness::Value = serde_json::from_slice(&output.stdout).unwrap();
        reports[0]["requests"][0]["request"]["state"] == "queued"
    });
    let queued_file = queued_file.expect("one request should still be queued");
    let text = samples.check(&["file", "explain", queued_file.to_str().unwrap()]);
    assert!(text.contains("drained"), "{text}");
    gate.open();
    samples.check(&["mover", "drain", "mover0", "--wait"]);
    samples.check(&["mover", "undrain", "mover0"]);
    files.wait_archived();
    samples.finish();
}

#[test]
fn one_user_has_flooded_the_queue() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root to change the owner of files");
    }
    let bed = Testbed::start("guide-cancel");
    let daemon = Daemon::start(&bed, &Settings::new().line("fair_share uid"));
    let samples = SampleChecker::new(&bed, TROUBLESHOOTING);
    let files = FileSet::create(&bed, 0..5);
    for path in files.part(1..5).paths() {
        std::os::unix::fs::chown(path, Some(1), Some(1)).unwrap();
    }
    files.archive(&Request::default());
    daemon.wait_known(5);
    bed.wait("the daemon has looked up the owners", || {
        let output = ctool(&bed, &["request", "list", "--user", "daemon", "--json"]);
        String::from_utf8_lossy(&output.stdout).lines().count() == 4
    });
    samples.check(&["hsm", "top"]);
    samples.check(&["request", "cancel", "--user", "daemon", "--dry-run", "-n", "0"]);
    samples.check(&["request", "cancel", "--user", "daemon", "-y", "-n", "0"]);
    daemon.wait_known(1);
    samples.finish();
}
