//! The engine submits only the requests that the movers can process.

use std::fs;

use coordinatool_hsm_core::ops::MAX_QUERIED_FILES;
use harness::ha::http::ask;
use harness::policy::Engine;
use harness::{Daemon, FileSet, Gate, MoverSettings, Request, Settings, Testbed, TestbedSettings};

use super::{ARCHIVE, RELEASE, archived_files, released, start_hsm, wait_blocked, wait_blocked_by_error};

#[test]
fn slow_archives_leave_request_slots_for_restores() {
    let bed = TestbedSettings::new("policy-slots").parameter("max_requests=6").start();
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "gate");
    let _mover = MoverSettings::new(&bed, "mover", 1).behind(&gate).start(&bed);
    let old = archived_files(&bed, 1);
    old.release();
    gate.close_for("slow");
    let files = FileSet::create(&bed, 1..15);
    let policy = "mdt_max_requests: 6\nrules:\n  - {name: archive, action: archive, quiet: 0s, hints: slow}";
    let _engine = Engine::start(&bed, policy);
    daemon.wait_known(6);
    bed.lustre().read(&old.path(0)).finish().unwrap();
    let on_mdt = |mdt| files.entries().iter().filter(|entry| entry.mdt == mdt).count();
    assert_eq!([on_mdt(0), on_mdt(1)], [3, 3]);
    gate.open_for("slow");
    files.wait_archived();
}

#[test]
fn a_rule_waits_for_the_daemon_a_mover_and_a_paused_archive() {
    let bed = Testbed::start("policy-waits");
    let by_user = FileSet::create(&bed, 0..10);
    let by_rule = FileSet::create(&bed, 10..12);
    let engine = Engine::start(&bed, ARCHIVE);
    wait_blocked_by_error(&bed, &engine, "archive");
    let _daemon = Daemon::start(&bed, &Settings::new().line("max_archive 1"));
    wait_blocked(&bed, &engine, "archive", "not_dispatching");
    engine.act("pause");
    bed.wait("the run stops", || engine.rule("archive")["current"].is_null());

    let mover = MoverSettings::new(&bed, "mover", 1);
    let mut full = mover.clone().argument("--fail").argument(libc::ENOSPC.to_string()).start(&bed);
    by_user.archive(&Request::archive(1));
    bed.wait_alert("archive_paused");
    engine.act("resume");
    wait_blocked(&bed, &engine, "archive", "archive_paused");
    assert!(by_rule.entries().is_empty());
    full.stop();
    let _mover = mover.start(&bed);
    bed.client(&["hsm", "resume", "1"], "");
    by_rule.wait_archived();
}

#[test]
fn a_rule_that_cannot_reach_the_daemon_names_the_cause() {
    let bed = Testbed::start("policy-no-daemon");
    FileSet::create(&bed, 0..1);
    let engine = Engine::start(&bed, ARCHIVE);
    let error = wait_blocked_by_error(&bed, &engine, "archive");
    assert!(error.contains("cannot connect to the HSM daemon"), "{error}");
}

#[test]
fn files_are_neither_released_nor_submitted_while_the_archive_is_unmounted() {
    let bed = Testbed::start("policy-unmounted");
    let (_daemon, mover) = start_hsm(&bed);
    let old = archived_files(&bed, 2);
    old.part(0..1).release();
    let away = bed.directory().join("away");
    fs::rename(mover.archive(), &away).unwrap();
    fs::create_dir(mover.archive()).unwrap();
    old.part(0..1).restore(&Request::default());
    bed.wait_alert("archive_unavailable");
    let new = FileSet::create(&bed, 2..3);
    let mut engine = Engine::start(&bed, RELEASE);
    engine.enable("release");
    engine.run("release");
    assert_eq!(released(&old), [true, false]);
    engine.reload(ARCHIVE);
    wait_blocked(&bed, &engine, "archive", "not_dispatching");
    assert!(new.entries().is_empty());
    fs::rename(&away, mover.archive()).unwrap();
    new.wait_archived();
}

#[test]
fn the_daemon_accepts_the_longest_query_of_an_engine() {
    let bed = Testbed::start("policy-query");
    let _daemon = Daemon::start(&bed, &Settings::new());
    for (count, code) in [(MAX_QUERIED_FILES, 200), (MAX_QUERIED_FILES + 1, 400)] {
        let fids = vec!["0xffffffffffffffff:0xffffffff:0xffffffff"; count].join(",");
        let answer = ask(&bed.api_socket(), "GET", &format!("/api/v1/hsm/files?fid={fids}"), "").unwrap();
        assert_eq!(answer.code, code);
    }
}
