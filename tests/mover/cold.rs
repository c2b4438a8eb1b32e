//! Restores of copies that a lifecycle rule has moved to cold storage.

use harness::ha::http::ask;
use harness::s3::{ColdClass, Fault, Proxy, S3Server};
use harness::{Daemon, FileSet, Mover, Request, Settings, Testbed, Value};

use super::{archive, native, wait_metric};

/// Returns settings whose only destination is behind the proxy. Each of the `options` starts with `&`.
fn settings(server: &S3Server, proxy: &Proxy, options: &str) -> Settings {
    let url = server.url_through(proxy.address(), "hsm");
    Settings::new().line("store embedded").line("max_restore 1").line(format!("destination 1 {url}{options}"))
}

fn start_mover<'a>(bed: &'a Testbed, id: &str) -> Mover<'a> {
    native(bed, id).root("").start(bed)
}

/// Returns released files of six bytes whose copies are cold.
fn cold_files<'a>(bed: &'a Testbed, proxy: &Proxy, count: u32) -> FileSet<'a> {
    let files = FileSet::create(bed, 0..count);
    archive(&files);
    files.release();
    proxy.make_copies_cold(ColdClass::Glacier);
    files
}

fn wait_reason(bed: &Testbed, file: &FileSet<'_>, kind: &str) {
    let path = format!("/api/v1/hsm/explain?fid={}", file.fids()[0].trim_matches(['[', ']']));
    bed.wait(&format!("the restore waits with the reason {kind}"), || {
        let report: Value = ask(&bed.api_socket(), "GET", &path, "").unwrap().response();
        report["requests"][0]["reasons"][0]["kind"] == kind
    });
}

/// Returns the states of the file and of its copy, according to `ctool copy list`.
fn listed_states(bed: &Testbed, file: &FileSet<'_>) -> [Value; 2] {
    let output = bed.client_with_lustre(&["copy", "list", "--json", file.paths()[0].to_str().unwrap()], "");
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    [report["state"].clone(), report["copies"][0]["state"].clone()]
}

#[test]
fn a_reader_waits_for_the_recall_without_a_slot_and_through_restarts() {
    let bed = Testbed::start("cold-recall");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let proxy = Proxy::start(server.address());
    let mut daemon = Daemon::start(&bed, &settings(&server, &proxy, "&recall_tier=Bulk"));
    let mut mover = start_mover(&bed, "a");
    let files = cold_files(&bed, &proxy, 2);
    let first = files.part(0..1);
    assert_eq!(listed_states(&bed, &first), ["cold", "cold"]);

    // The mover has one slot for restores.
    let readers = [0, 1].map(|number| bed.lustre().read(&files.path(number)));
    bed.wait("both recalls have started", || proxy.recalls().len() == 2);
    wait_reason(&bed, &first, "recall");
    wait_metric(&bed, r#"cold_restores{reason="recall"} 2"#);
    assert_eq!(listed_states(&bed, &first), ["cold", "recalling"]);

    daemon.crash_and_restart();
    mover.restart();
    wait_reason(&bed, &first, "recall");
    assert!(readers.iter().all(|reader| reader.is_blocked()));

    proxy.finish_recalls();
    for reader in readers {
        reader.finish().unwrap();
    }
    files.check_contents();
    files.check_each_done_once("RESTORE");
    assert_eq!(proxy.recalls(), ["Bulk", "Bulk"]);
    assert_eq!(listed_states(&bed, &first), ["good", "good"]);
    assert!(bed.lustre().strays().is_empty());
}

#[test]
fn the_daily_limit_holds_for_two_movers_and_after_a_crash_until_it_is_raised() {
    let bed = Testbed::start("cold-limit");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let proxy = Proxy::start(server.address());
    let mut daemon = Daemon::start(&bed, &settings(&server, &proxy, "&recall_limit=10"));
    let mut first_mover = start_mover(&bed, "a");
    let files = cold_files(&bed, &proxy, 2);
    let today = || std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    let first_day = today();
    let first_reader = bed.lustre().read(&files.path(0));
    bed.wait("the first recall has started", || proxy.recalls().len() == 1);

    first_mover.stop();
    daemon.crash_and_restart();
    let mut second_mover = start_mover(&bed, "b");
    let second_reader = bed.lustre().read(&files.path(1));
    bed.wait("the second restore is decided", || {
        !bed.alerts("recall_limit").is_empty() || proxy.recalls().len() == 2
    });
    // A test that runs over midnight gets the limit of a second day.
    if today() != first_day {
        return;
    }
    assert_eq!(proxy.recalls().len(), 1);
    bed.wait_alert("recall_limit");
    wait_reason(&bed, &files.part(1..2), "recall_limit");

    bed.configure(&settings(&server, &proxy, "&recall_limit=12"));
    second_mover.restart();
    bed.wait("the second recall has started", || proxy.recalls().len() == 2);
    proxy.finish_recalls();
    first_reader.finish().unwrap();
    second_reader.finish().unwrap();
    assert!(bed.alerts("recall_limit").is_empty());
}

#[test]
fn restore_ahead_starts_no_recall() {
    let bed = Testbed::start("cold-ahead");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let proxy = Proxy::start(server.address());
    let _daemon = Daemon::start(&bed, &settings(&server, &proxy, ""));
    let _mover = start_mover(&bed, "a");
    let file = cold_files(&bed, &proxy, 1);

    file.restore(&Request::data("ahead=1"));
    file.wait_ended();
    assert!(proxy.recalls().is_empty());
    assert!(bed.alerts("failed").is_empty() && bed.alerts("copy_missing").is_empty());

    let reader = bed.lustre().read(&file.path(0));
    bed.wait("the recall has started", || proxy.recalls().len() == 1);
    proxy.finish_recalls();
    reader.finish().unwrap();
}

#[test]
fn a_daemon_that_cannot_count_recalls_gets_none() {
    let bed = Testbed::start("cold-no-lease");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let proxy = Proxy::start(server.address());
    let _daemon = Daemon::start(&bed, &settings(&server, &proxy, "").line("client_grace_ms 0"));
    super::run(&bed, &native(&bed, "a").root("").archives(&[1]), &["--adopt"]).unwrap();
    let _mover = start_mover(&bed, "a");
    let file = cold_files(&bed, &proxy, 1);

    assert!(bed.lustre().read(&file.path(0)).finish().is_err());
    assert!(proxy.recalls().is_empty());
}

#[test]
fn a_refused_recall_takes_no_slot_and_is_counted_once() {
    let bed = Testbed::start("cold-refused");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let proxy = Proxy::start(server.address());
    let _daemon = Daemon::start(&bed, &settings(&server, &proxy, ""));
    let _mover = start_mover(&bed, "a");
    let files = cold_files(&bed, &proxy, 3);

    // The first copy is warm again, and no other can be recalled.
    let warm_reader = bed.lustre().read(&files.path(0));
    bed.wait("the recall has started", || proxy.recalls().len() == 1);
    proxy.finish_recalls();
    warm_reader.finish().unwrap();
    files.part(0..1).release();
    proxy.inject("POST restore", usize::MAX, Fault::error(403, "AccessDenied"));

    let readers = [1, 2].map(|number| bed.lustre().read(&files.path(number)));
    bed.wait_alert("archive_unavailable");
    bed.lustre().read(&files.path(0)).finish().unwrap();

    proxy.heal();
    bed.wait("all recalls have started", || proxy.recalls().len() == 3);
    wait_metric(&bed, "recalls_total 3");
    proxy.finish_recalls();
    for reader in readers {
        reader.finish().unwrap();
    }
    bed.wait("the alert has cleared", || bed.alerts("archive_unavailable").is_empty());
}
