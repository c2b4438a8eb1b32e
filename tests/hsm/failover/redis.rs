//! Failover with a redis server that fails, loses data or restricts its users.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use harness::{ASSIGNED, FailoverGroup, FileSet, Gate, REQUESTS, Redis, Request, Signal, Testbed};

use super::{
    A, B, RUNNING_PER_MOVER, check_archived_once, received, settings, start_mover, start_pair, wait_archives,
    wait_listed,
};

/// Waits until either daemon serves a term after `epoch`, and returns that daemon.
fn wait_next_term(bed: &Testbed, group: &FailoverGroup<'_>, epoch: u64) -> usize {
    let is_later =
        |node| group.query(node, "failover").is_some_and(|view| view["epoch"].as_u64() > Some(epoch));
    bed.wait_for("a new term is serving", || {
        [A, B].into_iter().find(|&node| is_later(node) && group.is_serving(node))
    })
}

/// Runs `fault` while a mover is copying and more requests are queued.
fn no_request_is_lost(name: &str, fault: fn(&Testbed, &FailoverGroup<'_>, &mut Redis<'_>)) {
    let bed = Testbed::start(name);
    let mut redis = Redis::start(&bed);
    // Requests that only a deposed daemon knew are adopted after `settle_ms`.
    let group = start_pair(&bed, &settings(&redis).line("settle_ms 5000"));
    let epoch = group.wait_active(A);
    let gate = Gate::closed_for_all(&bed, "copies");
    let mover = start_mover(&bed, "m0", &gate);
    let files = FileSet::create(&bed, 0..16);
    files.part(0..8).archive(&Request::default());
    wait_archives(&bed, &group, A, 8 - RUNNING_PER_MOVER, RUNNING_PER_MOVER);
    bed.wait("the mover is copying", || received(&[&mover], "ARCHIVE").len() == RUNNING_PER_MOVER);

    fault(&bed, &group, &mut redis);
    files.part(8..16).archive(&Request::default());
    let active = wait_next_term(&bed, &group, epoch);
    wait_archives(&bed, &group, active, files.len() - RUNNING_PER_MOVER, RUNNING_PER_MOVER);
    bed.wait("redis has all requests", || redis.requests().len() == files.len());
    gate.open();
    check_archived_once(&files, &[&mover]);
}

#[test]
fn no_daemon_is_active_during_a_redis_outage_and_no_request_is_lost() {
    no_request_is_lost("fo-outage", |bed, group, redis| {
        redis.kill();
        bed.wait("both daemons report the outage and are not registered", || {
            let reports = |node| {
                let view = group.query(node, "failover");
                view.is_some_and(|view| view["active"].is_null() && view["redis_error"].is_string())
            };
            reports(A) && reports(B) && bed.lustre().agents() == 0
        });
        let answer = group.api(A, "GET", "status", "");
        assert!(answer.errors().contains("cannot find an active daemon"), "{}", answer.body);
        redis.start_again();
    });
}

#[test]
fn a_full_redis_is_named_in_the_status_and_loses_no_request() {
    let bed = Testbed::start("fo-full");
    let redis = Redis::start(&bed);
    let group = start_pair(&bed, &settings(&redis).line("settle_ms 1000"));
    let memory: String = redis.ask(&["INFO", "memory"]);
    let used: u64 =
        memory.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().parse().unwrap();
    redis.ask::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    redis.ask::<()>(&["CONFIG", "SET", "maxmemory", &(used + 200_000).to_string()]);

    let files = FileSet::create(&bed, 0..300);
    // Lustre limits the size of one call.
    for first in (0..300).step_by(10) {
        files.part(first..first + 10).archive(&Request::data("x".repeat(1200)));
    }
    bed.wait("both daemons report the cause", || {
        [A, B]
            .into_iter()
            .all(|node| group.query(node, "failover").is_some_and(|view| view.to_string().contains("OOM")))
    });

    redis.ask::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    bed.wait("redis has all requests", || redis.requests().len() == files.len());
}

#[test]
fn an_emptied_redis_loses_no_request() {
    no_request_is_lost("fo-flush", |_, _, redis| redis.ask(&["FLUSHALL"]));
}

#[test]
fn a_redis_that_restarts_empty_loses_no_request() {
    no_request_is_lost("fo-empty", |_, _, redis| {
        redis.kill();
        redis.forget();
        redis.start_again();
    });
}

/// Redis has lost the running requests, and the MDTs send new ones to the hung daemon. Both kinds are adopted from
/// the same listing, so the successor must hold them until the mover has claimed its own, but no longer.
#[test]
fn after_lost_writes_adopted_requests_are_held_only_until_the_movers_are_back() {
    let bed = Testbed::start("fo-lost");
    let mut redis = Redis::start(&bed);
    let mut group = start_pair(&bed, &settings(&redis));
    let gate = Gate::closed_for_all(&bed, "copies");
    let mut slow = start_mover(&bed, "slow", &gate);
    let files = FileSet::create(&bed, 0..8);
    files.part(0..3).archive(&Request::default());
    bed.wait("the mover is copying", || received(&[&slow], "ARCHIVE").len() == RUNNING_PER_MOVER);

    slow.freeze();
    group.process(A).freeze();
    redis.ask::<()>(&["DEL", REQUESTS, ASSIGNED]);
    redis.kill();
    redis.start_again();
    files.part(3..8).archive(&Request::default());
    bed.wait("the MDTs have sent the requests to A", || {
        files.entries().iter().all(|entry| entry.deliveries == 1)
    });
    let idle = start_mover(&bed, "idle", &gate);
    wait_listed(&bed, &redis, "idle");
    wait_archives(&bed, &group, B, files.len(), 0);

    slow.signal(Signal::CONT);
    wait_archives(&bed, &group, B, files.len() - 2 * RUNNING_PER_MOVER, 2 * RUNNING_PER_MOVER);
    gate.open();
    check_archived_once(&files, &[&slow, &idle]);
}

#[test]
fn removes_are_held_after_a_redis_restart_but_not_after_a_switchover() {
    /// `failover_timeout_ms`, `lease_ms` and one second.
    const HOLD: Duration = Duration::from_secs(2 + 3 + 1);
    let bed = Testbed::start("fo-removes");
    let mut redis = Redis::start(&bed);
    let group = start_pair(&bed, &settings(&redis).line("lease_ms 3000").line("settle_ms 1000"));
    let mover = start_mover(&bed, "m0", &Gate::open_for_all(&bed, "copies"));
    let files = FileSet::create(&bed, 0..4);
    files.archive(&Request::default());
    files.wait_archived();
    let epoch = group.wait_active(A);

    redis.kill();
    let restarted = Instant::now();
    redis.start_again();
    let active = wait_next_term(&bed, &group, epoch);
    let held = files.part(0..2);
    held.remove(&Request::default());
    let explain = format!("explain?fid={}", held.fids()[0]);
    bed.wait("the daemon explains the hold", || {
        group.query(active, &explain).is_some_and(|answer| answer.to_string().contains("removes_held"))
    });
    bed.wait("the first remove is dispatched", || !received(&[&mover], "REMOVE").is_empty());
    assert!(
        restarted.elapsed() >= HOLD,
        "safety violation: a remove was held for only {:?}",
        restarted.elapsed()
    );
    held.wait_removed();

    let successor = if active == A { B } else { A };
    group.switch_over(active, successor);
    let switched = Instant::now();
    files.part(2..4).remove(&Request::default());
    files.wait_removed();
    assert!(switched.elapsed() < HOLD - Duration::from_secs(1), "removes took {:?}", switched.elapsed());
    files.wait_ended();
    files.check_each_done_once("REMOVE");
    assert_eq!(received(&[&mover], "REMOVE").len(), files.len());
}

#[test]
fn the_documented_acl_suffices() {
    let bed = Testbed::start("fo-acl");
    let redis = Redis::start(&bed);
    let guide =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/hsm/redis.md")).unwrap();
    let command = guide.lines().map(str::trim).find(|line| line.starts_with("ACL SETUSER")).unwrap();
    redis.ask::<()>(&command.split(' ').collect::<Vec<_>>());
    let password = bed.directory().join("password");
    std::fs::write(&password, "PASSWORD\n").unwrap();
    std::fs::set_permissions(&password, PermissionsExt::from_mode(0o600)).unwrap();
    let login = format!("redis_user coordinatool\nredis_password_file {}", password.display());
    let mut group = start_pair(&bed, &settings(&redis).line(login).line("settle_ms 1000"));
    let files = FileSet::create(&bed, 0..6);
    files.archive(&Request::default());
    wait_archives(&bed, &group, A, files.len(), 0);

    // Use the commands for a rewrite, a handover and a daemon that leaves.
    let epoch = group.wait_active(A);
    redis.ask::<()>(&["FLUSHALL"]);
    let active = wait_next_term(&bed, &group, epoch);
    bed.wait("redis has all requests", || redis.requests().len() == files.len());
    assert!(group.process(active).terminate(harness::wait_limit()).success());
    let mover = start_mover(&bed, "m0", &Gate::open_for_all(&bed, "copies"));
    check_archived_once(&files, &[&mover]);
    assert_eq!(redis.hash("coordinatool_rs_daemons").len(), 1);
    assert!(redis.ask::<String>(&["CLIENT", "LIST"]).contains("user=coordinatool"));
    let denied: Vec<()> = redis.ask(&["ACL", "LOG"]);
    assert_eq!(denied.len(), 0, "{}", redis.ask::<String>(&["INFO", "commandstats"]));
    let key_table = include_str!("../../../docs/internals/hsm-core.md");
    for key in redis.keys() {
        assert!(key_table.contains(&format!("`{key}`")), "docs/internals/hsm-core.md does not list {key}");
    }
}
