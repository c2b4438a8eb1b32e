//! The kill test's workload with other faults: a full disk, redis failures, clock jumps and MDT restarts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use harness::ledger::{Entry, Status};
use harness::{Peer, Testbed, TestbedSettings, Value, json};

use super::judge::{ENOENT, judge};
use super::marks::Marks;
use super::operator::STORE_FULL_STATUS;
use super::run::{Run, Store};
use super::tally::Tally;

/// The number of copytool steps to run between faults, about five requests.
const STEPS_PER_PHASE: usize = 20;

fn bed(name: &str) -> Testbed {
    TestbedSettings::new(name).start()
}

fn start<'bed>(bed: &'bed Testbed, store: Store) -> Run<'bed> {
    let mut run = Run::start(bed, store, harness::seed("COORDINATOOL_KILL_SEED"));
    run.run_steps(STEPS_PER_PHASE);
    run
}

/// Queues large requests for an archive without a mover until the store is full.
fn fill(bed: &Testbed, next: &mut u64) {
    let mut peer = Peer::connect(bed.address()).unwrap();
    let data = "x".repeat(200_000);
    let mut accepted_any = false;
    bed.wait("large requests are accepted and then refused", || {
        let item = |number: u64| {
            let fid = json!({"f_seq": 0x2_0000_0499_u64, "f_oid": number, "f_ver": 0});
            json!({
                "hai_action": 20, "hai_fid": fid, "hai_dfid": fid, "hai_extent_offset": 0, "hai_extent_length": -1,
                "hai_cookie": number, "hai_gid": 0, "hal_archive_id": 99, "hal_flags": 0, "hai_data": data
            })
        };
        let items: Vec<Value> = (*next..*next + 20).map(item).collect();
        *next += 20;
        let answer = peer.ask(&json!({"command": "queue", "hsm_action_items": items}));
        assert!(answer["status"].is_null() || answer["status"] == STORE_FULL_STATUS, "{answer}");
        accepted_any |= answer["status"].is_null();
        accepted_any && answer["status"] == STORE_FULL_STATUS
    });
}

/// Returns whether the status reports a full store.
fn is_full(bed: &Testbed) -> bool {
    let output = bed.client(&["status", "--json"], "");
    let status: Value = serde_json::from_slice(&output.stdout).expect("the status is JSON");
    status["store"]["full"].as_bool().expect("`store.full` is a boolean")
}

/// Cancels the requests from [`fill`] to free space. A daemon that restarted since may already have dropped
/// them, because the MDT does not have them.
fn cancel_fillers(bed: &Testbed) {
    let output = bed.client(&["cancel", "--archive", "99", "-y"], "");
    assert!(matches!(output.status.code(), Some(0 | 3)), "{output:?}");
}

/// The embedded store's disk fills up. The daemon keeps running or crashes in that state, and then space is
/// freed.
#[test]
fn a_full_disk_of_the_embedded_store_refuses_and_loses_nothing() {
    let bed = bed("kill-full");
    let state = bed.directory().join("state");
    fs::create_dir_all(&state).unwrap();
    let mut mount = Command::new("mount");
    let mounted = mount.args(["-t", "tmpfs", "-o", "size=32m,mode=0700", "none"]).arg(&state).status();
    if !mounted.is_ok_and(|status| status.success()) {
        return harness::skip("needs to mount a small tmpfs");
    }
    // Disable keepalives, which would drop the filler requests because the MDT does not have them.
    let settings = Store::Embedded.settings(&bed).line("request_timeout_sec 0");
    let mut run = Run::start_with(&bed, Store::Embedded, harness::seed("COORDINATOOL_KILL_SEED"), settings);
    run.run_steps(STEPS_PER_PHASE);
    let mut next = 1;
    let mut seen_full = 0;
    for round in 0..5 {
        fill(&bed, &mut next);
        match round {
            0 => {
                run.run_steps(STEPS_PER_PHASE);
                cancel_fillers(&bed);
            }
            // The daemon starts on a full disk, recovers all requests and serves them.
            1..4 => {
                run.crash(|_| {});
                seen_full += usize::from(is_full(&bed));
                run.run_steps(STEPS_PER_PHASE);
                cancel_fillers(&bed);
            }
            // An administrator enlarges the disk before the daemon restarts.
            _ => run.crash(|_| {
                let mut more = Command::new("mount");
                let more = more.args(["-o", "remount,size=64m"]).arg(&state).status().unwrap();
                assert!(more.success());
            }),
        }
        let before = run.operator.acknowledged().len();
        run.run_until("QUEUE is accepted again", |run| run.operator.acknowledged().len() > before);
        run.run_steps(STEPS_PER_PHASE);
    }
    cancel_fillers(&bed);
    assert!(seen_full > 0, "no daemon started on a full disk, or the status does not show it");
    run.finish(judge);
}

/// A redis that rejects writes counts as an outage. Changes go to the spill files and survive a crash of the
/// daemon.
#[test]
fn a_redis_without_memory_loses_nothing() {
    let bed = bed("kill-oom");
    let mut run = start(&bed, Store::Redis);
    let limit = |run: &mut Run<'_>, bytes: &str| {
        let redis = run.redis.as_ref().unwrap();
        redis.ask::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
        redis.ask::<()>(&["CONFIG", "SET", "maxmemory", bytes]);
    };
    for crash in [false, true] {
        limit(&mut run, "1");
        run.run_steps(2 * STEPS_PER_PHASE);
        assert!(
            run.daemon.log().contains("OOM"),
            "the daemon must log the redis error: {}",
            run.daemon.log()
        );
        if crash {
            // The daemon restarts from its spill files and keeps writing to them.
            run.crash(|_| {});
            run.run_steps(STEPS_PER_PHASE);
        }
        limit(&mut run, "0");
        run.run_steps(STEPS_PER_PHASE);
    }
    run.finish(judge);
}

/// Redis replies late, in the last case later than the daemon's timeout.
#[test]
fn a_slow_redis_loses_nothing() {
    let bed = bed("kill-slow");
    let mut run = start(&bed, Store::Redis);
    for pause in ["200", "1000", "7000"] {
        for crash in [false, true] {
            run.redis.as_ref().unwrap().ask::<()>(&["CLIENT", "PAUSE", pause, "ALL"]);
            run.run_steps(STEPS_PER_PHASE);
            if crash && pause != "7000" {
                run.crash(|_| {});
            }
        }
    }
    run.finish(judge);
}

/// Redis is down for a while and comes back empty. In the second round, the daemon also crashes after
/// rewriting it.
#[test]
fn a_redis_that_comes_back_empty_loses_nothing() {
    let bed = bed("kill-empty");
    let mut run = start(&bed, Store::Redis);
    for crash in [false, true] {
        let redis = run.redis.as_mut().unwrap();
        redis.kill();
        redis.forget();
        run.run_steps(3 * STEPS_PER_PHASE);
        run.redis.as_mut().unwrap().start_again();
        let count = |run: &Run<'_>| harness::log::events(&run.daemon.log(), "redis_caught_up").len();
        let before = count(&run);
        run.run_until("redis is rewritten", |run| count(run) > before);
        if crash {
            run.crash(|_| {});
        }
        run.run_steps(STEPS_PER_PHASE);
    }
    run.finish(judge);
}

/// Both MDTs restart in turn. They forget archives and removes, and redeliver restores.
#[test]
fn mdts_that_restart_lose_nothing() {
    let bed = TestbedSettings::new("kill-mdt").parameter("active_request_timeout=20").start();
    let mut run = start(&bed, Store::Embedded);
    for mdt in [0, 1] {
        bed.lustre().restart_mdt(mdt);
        run.run_steps(STEPS_PER_PHASE);
    }
    run.finish(judge_after_restart);
}

/// Like [`judge`], but for runs with MDT restarts. Requests from before a restart time out on the MDT, and a
/// mover's work on them does not count.
fn judge_after_restart(entries: &[Entry], marks: &Marks, _: &mut Tally) -> Vec<String> {
    let mut violations: Vec<String> = marks.violations().to_vec();
    violations.extend(marks.running().map(|(mover, key)| format!("{mover} is still running {key:?}")));
    let mut done: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for entry in entries {
        let succeeded = match entry.action.as_str() {
            // An earlier attempt, whose completion the MDT rejected, may have deleted the copy.
            "REMOVE" => entry.status == Status::Succeeded || entry.errno() == ENOENT,
            _ => entry.status == Status::Succeeded,
        };
        *done.entry((&entry.fid, &entry.action)).or_default() += usize::from(succeeded);
        if entry.accepted_ends > 1 {
            violations.push(format!("completed {} times: {entry:?}", entry.accepted_ends));
        }
    }
    let not_once = done.iter().filter(|(_, count)| **count != 1);
    violations
        .extend(not_once.map(|((fid, action), count)| format!("{action} of {fid}: succeeded {count} times")));
    violations
}

/// The wall clock of the daemon and movers jumps forward and backward by years, also while the daemon is
/// down. Only monotonic time may affect their behavior.
#[test]
fn wall_clock_jumps_have_no_effect() {
    const YEAR: i64 = 365 * 86_400;
    let mut bed = bed("kill-clock");
    let library = bed.compile_library("clock.so", include_str!("clock.c"));
    let clock = bed.directory().join("clock");
    let set = |seconds: i64| {
        let file = File::options().write(true).create(true).truncate(false).open(&clock).unwrap();
        file.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
    };
    set(0);
    bed.preload(&library, "COORDINATOOL_TEST_CLOCK", &clock);
    let mut run = start(&bed, Store::Embedded);
    for (jump, year) in [(30 * YEAR, "205"), (-20 * YEAR, "200"), (3600, ""), (-3600, "")] {
        set(jump);
        run.run_steps(STEPS_PER_PHASE);
        assert!(
            run.daemon.log().contains(&format!("\n{year}")),
            "the daemon's log must show the shifted time"
        );
        run.crash(|_| set(jump / 2));
        run.run_steps(STEPS_PER_PHASE);
    }
    run.finish(judge);
}

/// The daemon cannot know that this mover has stopped, so its requests move on only after a confirmation.
#[test]
fn a_mover_that_dies_with_the_daemon_and_stays_down_loses_nothing() {
    let bed = bed("missed-exit");
    start(&bed, Store::Embedded).finish_after_a_missed_exit(judge);
}
