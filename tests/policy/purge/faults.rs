//! A wrong clock, a restored index, an unwritable log, a missing capability, a full MDT, and a stop in the middle of a batch.

use std::fs;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::policy::Engine;
use harness::{Testbed, wait_limit, write_program};
use rustix::io::Errno;
use rustix::process::Signal;
use rustix::thread::{CapabilitySet, remove_capability_from_bounding_set};

use super::{
    RULE, create_old, existing, listed, logged, policy, run_until_gone, spawn_with_clock_ahead,
    start_and_publish,
};

#[test]
fn a_clock_that_is_ahead_from_the_start_lists_nothing_even_without_a_changelog() {
    let bed = Testbed::start("purge-clock");
    fs::write(bed.mount(0).join("new"), "new").unwrap();
    let mut engine = Engine::new(&bed, "policy", &format!("changelog_user: none\n{}", policy("")));
    spawn_with_clock_ahead(&mut engine, "+365d");
    engine.wait_scanned();

    engine.enable(RULE);
    engine.act(&format!("rules/{RULE}/run"));
    bed.wait("the rule waits", || engine.rule(RULE)["blocked"] == "clock_ahead");
    assert!(engine.has_alert("clock_jump"));
    assert!(listed(&bed).is_empty());
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
fn a_restored_index_gives_a_new_notice_to_a_file_that_has_left_its_list() {
    let bed = Testbed::start("purge-restored");
    create_old(&bed, &["old"]);
    let backup = bed.directory().join("backup");
    let mut engine = start_and_publish(&bed, &policy("notice: 7d"));
    let epoch = engine.rule(RULE)["purge"]["epoch"].take();
    engine.stop();
    copy_directory(&engine.state_dir(), &backup);

    engine.write_policy(&policy("notice: 7d, exemptions: [{when: name == \"old\"}]"));
    engine.spawn();
    engine.wait_scanned();
    engine.run(RULE);
    assert!(listed(&bed).is_empty());
    assert_eq!(engine.rule(RULE)["purge"]["epoch"], epoch);

    engine.stop();
    fs::remove_dir_all(engine.state_dir()).unwrap();
    copy_directory(&backup, &engine.state_dir());
    engine.write_policy(&policy("notice: 7d"));
    engine.spawn();
    engine.wait_scanned();
    engine.run(RULE);
    assert_eq!(listed(&bed), ["old"]);
    assert_ne!(engine.rule(RULE)["purge"]["epoch"], epoch);
}

/// Returns the paths of the logs of today and the adjacent days.
fn log_paths(engine: &Engine<'_>) -> [PathBuf; 3] {
    ["yesterday", "today", "tomorrow"].map(|day| {
        let date = Command::new("date").args(["-d", day, "+%F"]).output().unwrap().stdout;
        engine.state_dir().join(format!("purge-{}.log", String::from_utf8(date).unwrap().trim()))
    })
}

#[test]
fn no_file_loses_its_name_while_the_log_cannot_be_written() {
    let bed = Testbed::start("purge-no-log");
    create_old(&bed, &["old"]);
    let engine = Engine::start(&bed, &policy(""));
    for path in log_paths(&engine) {
        fs::create_dir(path).unwrap();
    }

    engine.enable(RULE);
    bed.wait("a run fails", || engine.run(RULE)["end"] == "too_many_errors");
    assert_eq!(existing(&bed, &["old"]), ["old"]);
    assert!(engine.has_alert("run_failed"));
}

#[test]
fn a_rule_does_not_start_without_a_capability_that_it_needs() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to drop a capability");
    }
    let bed = Testbed::start("purge-capability");
    let mut engine = Engine::new(&bed, "policy", &policy(""));

    // The engine inherits the bounding set of this thread.
    remove_capability_from_bounding_set(CapabilitySet::LINUX_IMMUTABLE).unwrap();
    engine.spawn();

    let alert = bed.wait_for("the rule fails", || engine.alert("worker_failed", &format!("rule {RULE}")));
    assert!(alert["text"].as_str().unwrap().contains("add CAP_LINUX_IMMUTABLE to"), "{alert}");
    engine.wait_scanned();
}

/// Starts an engine whose `lfs` first runs `script` if it is to create a directory of a batch. A batch with
/// files of two MDTs needs such a call.
fn start_with_lfs_script<'a>(bed: &'a Testbed, rule: &str, script: &str) -> Engine<'a> {
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in */quarantine/*) {script}; esac\nexec {}/.lustre/bin/lfs \"$@\"\n",
        bed.mount(0).display()
    );
    write_program(&bed.directory().join("lfs"), &script);

    let mut engine = Engine::new(bed, "policy", &format!("changelog_user: none\n{rule}"));
    let mut command = engine.command("coordinatool-policy");
    command.env("PATH", format!("{}:{}", bed.directory().display(), std::env::var("PATH").unwrap()));
    engine.spawn_command(command);
    engine.wait_scanned();
    engine
}

/// Starts an engine on MDTs that are full until at most `limit` inodes remain in the reserve of the second one.
fn start_on_full_mdt(bed: &Testbed, limit: i32) -> Engine<'_> {
    bed.lustre().make_directory("remote", 1);
    create_old(bed, &["local", "remote/old"]);
    let reserve = bed.mount(0).join(".coordinatool-policy/reserve/mdt.1");
    let no_space = Errno::NOSPC.raw_os_error();
    let script = format!("[ $(ls {} | wc -l) -le {limit} ] || exit {no_space}", reserve.display());

    let engine = start_with_lfs_script(bed, &policy(""), &script);
    bed.wait("the reserve is filled", || fs::read_dir(&reserve).map_or(0, Iterator::count) == 256);
    engine.enable(RULE);
    engine
}

#[test]
fn a_full_mdt_is_purged_with_the_reserve() {
    let bed = Testbed::start("purge-full-mdt");
    let engine = start_on_full_mdt(&bed, 240);
    run_until_gone(&bed, &engine, "remote/old");
    assert!(!engine.has_alert("run_failed"));
}

#[test]
fn an_mdt_that_stays_full_keeps_the_files_and_raises_an_alert_with_the_fix() {
    let bed = Testbed::start("purge-no-reserve");
    let engine = start_on_full_mdt(&bed, -1);
    bed.wait("a run fails", || engine.run(RULE)["end"] == "too_many_errors");

    let alert = engine.alert("run_failed", RULE).unwrap();
    assert!(alert["text"].as_str().unwrap().contains("`lfs df -i`"), "{alert}");
    assert_eq!(existing(&bed, &["local", "remote/old"]), ["local", "remote/old"]);
}

/// Purges `local` and `remote/old` with a rule that has these `keys`. Calls `meanwhile` between the first check of
/// the files and the removal of their names, and stops the engine there. Returns the engine after its exit.
fn stop_during_a_batch<'a>(bed: &'a Testbed, keys: &str, meanwhile: impl FnOnce()) -> Engine<'a> {
    bed.lustre().make_directory("remote", 1);
    create_old(bed, &["local", "remote/old"]);

    // The batch waits until the test deletes a file.
    let gate = bed.directory().join("gate");
    let script = format!("touch {0}; while [ -e {0} ]; do sleep 0.1; done", gate.display());
    let mut engine = start_with_lfs_script(bed, &policy(keys).replace("every: 1d", "every: 1s"), &script);
    engine.enable(RULE);
    bed.wait("a batch starts", || gate.exists());
    meanwhile();

    engine.process().signal(Signal::TERM);
    bed.wait("the engine waits", || engine.process().log().contains("stop=\"waiting\""));
    fs::remove_file(&gate).unwrap();
    assert!(engine.process().wait(wait_limit()).unwrap().success());
    engine
}

#[test]
fn a_stop_waits_for_the_batch() {
    let bed = Testbed::start("purge-stop");
    let engine = stop_during_a_batch(&bed, "quarantine: 7d", || {});
    assert_eq!(logged(&bed, &engine), ["quarantined local", "quarantined remote/old"]);
}

/// Clients report the reads that they have cached at this point.
#[test]
fn a_file_that_is_read_while_its_batch_is_prepared_never_loses_its_name() {
    let bed = Testbed::start("purge-late-read");
    let engine = stop_during_a_batch(&bed, "quarantine: 7d", || drop(fs::read(bed.mount(0).join("local"))));
    assert_eq!(logged(&bed, &engine), ["quarantined remote/old"]);
}

#[test]
fn a_file_that_joins_an_exempt_group_during_its_batch_stays() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to change the group of a file");
    }
    let bed = Testbed::start("purge-late-chgrp");
    stop_during_a_batch(&bed, "exemptions: [{when: group == 4711}]", || {
        lchown(bed.mount(0).join("local"), None, Some(4711)).unwrap();
    });
    assert_eq!(existing(&bed, &["local", "remote/old"]), ["local"]);
}

#[test]
fn a_restart_continues_a_run_within_the_rest_of_its_limits() {
    // The stop comes after the first batch, which has 256 files.
    for (limits, files_left) in [("max_share: 100%", 0..=0), ("max_share: 100%, max_files: 280", 20..=44)] {
        let bed = Testbed::start("purge-continues");
        bed.lustre().make_directory("remote", 1);
        let names: Vec<_> =
            (0..150).flat_map(|number| [format!("{number}"), format!("remote/{number}")]).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        create_old(&bed, &names);

        let gate = bed.directory().join("gate");
        let script = format!("touch {0}; while [ -e {0} ]; do sleep 0.1; done", gate.display());
        let mut engine = start_with_lfs_script(&bed, &policy("").replace("max_share: 100%", limits), &script);
        engine.enable(RULE);

        // No request may be pending at the stop, because it would start a new run.
        let mut requests = engine.rule(RULE)["run_requests"].as_u64().unwrap();
        bed.wait("a batch starts", || {
            let rule = engine.rule(RULE);
            if rule["current"].is_null() && rule["run_requests"].as_u64() >= Some(requests) {
                assert!(engine.ctool(&["policy", "run", RULE]).status.success());
                requests = rule["run_requests"].as_u64().unwrap() + 1;
            }
            gate.exists()
        });
        engine.process().signal(Signal::TERM);
        bed.wait("the engine waits", || engine.process().log().contains("stop=\"waiting\""));
        fs::remove_file(&gate).unwrap();
        assert!(engine.process().wait(wait_limit()).unwrap().success());
        assert_eq!(existing(&bed, &names).len(), 44);

        engine.spawn();
        engine.wait_scanned();
        bed.wait("a run ends by itself", || {
            let rule = engine.rule(RULE);
            rule["current"].is_null() && rule["last"]["end"] != "interrupted"
        });
        assert!(files_left.contains(&existing(&bed, &names).len()), "{limits}");
    }
}

#[test]
fn a_purge_waits_for_the_reload_of_a_new_exemption() {
    let bed = Testbed::start("purge-unloaded");
    create_old(&bed, &["thesis", "old"]);
    let mut engine = start_and_publish(&bed, &policy(""));

    let exempting = policy("exemptions: [{when: name == 'thesis'}]");
    engine.write_policy(&exempting);
    super::make_old(&engine.policy_path());
    bed.wait("the rule is blocked", || engine.alert("rule_blocked", RULE).is_some());
    assert!(!engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]).status.success());

    engine.reload(&exempting);
    run_until_gone(&bed, &engine, "old");
    assert_eq!(existing(&bed, &["thesis"]), ["thesis"]);
}
