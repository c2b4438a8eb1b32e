//! Crashes, lost changelog records, and lost or foreign indexes.

use std::fs;

use harness::policy::{Engine, register_changelog_users};
use harness::{Daemon, FileSet, Gate, MoverSettings, Settings, Testbed, Value, copy_path};
use rustix::process::Signal;

use super::{ARCHIVE, archived_files, remove_after, start_hsm, wait_blocked};

#[test]
fn a_restart_of_the_daemon_loses_no_result_of_a_run() {
    let bed = Testbed::start("policy-daemon-restart");
    let (mut daemon, _mover) = start_hsm(&bed);
    let files = FileSet::create(&bed, 0..2);
    bed.lustre().set_parameter("hsm_control", "disabled");
    let mut engine = Engine::start(&bed, ARCHIVE);
    bed.wait("the MDTs have the requests", || files.entries().len() == 2);
    // The engine sees the requests neither in the daemon's queue nor in its history.
    engine.process().signal(Signal::STOP);
    bed.lustre().set_parameter("hsm_control", "enabled");
    files.wait_archived();
    daemon.wait_known(0);
    daemon.restart();
    engine.process().signal(Signal::CONT);
    bed.wait("the run counts the files", || engine.rule("archive")["total_done"]["files"] == 2);
}

#[test]
fn files_that_are_deleted_while_they_are_queued_do_not_fail_a_run() {
    let bed = Testbed::start("policy-deleted-in-queue");
    let daemon = Daemon::start(&bed, &Settings::new().line("max_archive 1"));
    let gate = Gate::closed_for_all(&bed, "gate");
    let _mover = MoverSettings::new(&bed, "mover", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..10);
    let engine = Engine::start(&bed, "rules: [{name: archive, action: archive, quiet: 0s}]");
    daemon.wait_known(10);
    (0..10).for_each(|number| fs::remove_file(files.path(number)).unwrap());
    gate.open();
    bed.wait("the run ends", || engine.rule("archive")["history"][0]["end"] == "completed");
    let report = &engine.rule("archive")["history"][0];
    // The mover has the first file open, so that one still exists.
    assert!(report["skipped"].as_u64() >= Some(9), "{report}");
}

#[test]
fn removing_a_copy_that_is_already_gone_succeeds() {
    let bed = Testbed::start("policy-copy-gone");
    let (_daemon, mover) = start_hsm(&bed);
    let files = archived_files(&bed, 1);
    let engine = Engine::start(&bed, &remove_after("1s"));
    engine.enable("expire");
    fs::remove_file(copy_path(mover.archive(), &files.fids()[0])).unwrap();
    fs::remove_file(files.path(0)).unwrap();
    bed.wait("the removal is counted", || engine.rule("expire")["total_done"]["files"] == 1);
    assert_eq!(engine.rule("expire")["total_failed"], 0);
}

#[test]
fn a_lost_changelog_user_stops_removals_until_a_scan_has_closed_the_gap() {
    let bed = Testbed::start("policy-gap");
    let (_daemon, mover) = start_hsm(&bed);
    register_changelog_users(&bed);
    let files = archived_files(&bed, 2);
    let fid = files.fids()[0].clone();
    let copy = copy_path(mover.archive(), &fid);
    let mut engine = Engine::new(&bed, "policy", &remove_after("1s"));
    engine.spawn();
    engine.wait_scanned();
    engine.enable("expire");
    let lustre = bed.lustre().client();
    lustre.deregister_changelog_user(0, "cl1").unwrap();
    wait_blocked(&bed, &engine, "expire", "index_incomplete");
    bed.wait("an alert is raised", || engine.has_alert("changelog_user_lost"));
    fs::remove_file(files.path(0)).unwrap();

    let user = lustre.register_changelog_user(0, None).unwrap();
    FileSet::create(&bed, 2..4);
    let policy = format!("changelog_user: {{0: {user}, 1: cl1}}\n{}", remove_after("1s"));
    engine.reload(&policy);
    bed.wait("the file may have moved to another MDT", || {
        let output = engine.ctool(&["policy", "explain", "--json", &fid]).stdout;
        let explanation: Value = serde_json::from_slice(&output).unwrap_or_default();
        explanation["rules"][0]["reason"] == "possibly_migrated"
    });
    assert!(copy.exists());

    engine.reload(&format!("migrate_hsm_allowed: false\n{policy}"));
    bed.wait("the copy of the file that was deleted in the gap is removed", || !copy.exists());
    assert!(!engine.has_alert("changelog_user_lost"));
}

#[test]
fn an_mdt_without_a_changelog_user_raises_an_alert_until_a_reload_adds_one() {
    let bed = Testbed::start("policy-new-mdt");
    register_changelog_users(&bed);
    let mut engine =
        Engine::new(&bed, "policy", &format!("changelog_user: {{0: cl1}}\n{}", remove_after("1s")));
    engine.spawn();
    let has_alert = |engine: &Engine<'_>| engine.alert("worker_failed", "changelog MDT0001").is_some();
    bed.wait("an alert is raised", || has_alert(&engine));
    wait_blocked(&bed, &engine, "expire", "index_incomplete");
    engine.reload(&remove_after("1s"));
    engine.wait_scanned();
    assert!(!has_alert(&engine));
}

#[test]
fn the_journal_keeps_deleted_files_when_the_index_is_lost() {
    let bed = Testbed::start("policy-journal");
    let (_daemon, mover) = start_hsm(&bed);
    let files = archived_files(&bed, 1);
    let copy = copy_path(mover.archive(), &files.fids()[0]);
    let mut engine = Engine::start(&bed, &remove_after("1s"));
    fs::remove_file(files.path(0)).unwrap();
    bed.wait("the journal has the file", || {
        let journal = fs::read(bed.mount(0).join(".coordinatool-policy/deleted.journal")).unwrap_or_default();
        String::from_utf8_lossy(&journal).contains("file.0")
    });
    engine.process().kill();
    fs::remove_dir_all(engine.state_dir()).unwrap();
    // Turn off changelogs, or the new index would learn of the deletion from them.
    engine.write_policy(&format!("changelog_user: none\nmigrate_hsm_allowed: false\n{}", remove_after("1s")));
    engine.spawn();
    engine.wait_scanned();
    assert!(copy.exists());
    engine.enable("expire");
    bed.wait("the copy is removed", || !copy.exists());
}

#[test]
fn the_index_of_another_file_system_with_the_same_name_is_not_used() {
    let original = Testbed::start("policy-original");
    let mut first = Engine::start(&original, ARCHIVE);
    first.stop();
    let bed = Testbed::start("policy-reformatted");
    let mut second =
        Engine::new(&bed, "policy", &format!("state_dir: {}\n{ARCHIVE}", first.state_dir().display()));
    second.spawn();
    let alert = bed.wait_for("an alert is raised", || second.alert("worker_failed", "engine"));
    assert!(alert["text"].to_string().contains("the index belongs to"), "{alert}");
    assert_eq!(second.post("scan", &harness::json!({})).code, 503);
}
