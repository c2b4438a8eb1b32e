//! Redis evicts single keys, but keeps the key that identifies the daemon's last transaction.

use harness::{ASSIGNED, REQUESTS, Redis, Settings};

use super::{queue, serve_all, small_bed, start_without_lustre};

/// `DEL` has the same effect as an eviction, and selects the key.
#[test]
fn a_missing_hash_is_rewritten() {
    let bed = small_bed("redis-evicted");
    let mut redis = Redis::start(&bed);
    let daemon = start_without_lustre(&bed, &redis, &Settings::new());
    queue(&daemon, 0..20);
    serve_all(&daemon, "mover1", 5);
    let mut mover = daemon.connect();
    mover.ehlo("mover2");
    mover.ask_for_work(1);
    mover.receive();

    // The next writes create the hash again, with more fields than it had.
    redis.ask::<()>(&["DEL", REQUESTS]);
    queue(&daemon, 20..50);
    bed.wait("redis has all requests", || redis.requests().len() == 45);
    redis.ask::<()>(&["DEL", ASSIGNED]);
    bed.wait("redis has the assignment", || redis.assigned().len() == 1);

    // The hash disappears while the daemon is disconnected.
    redis.ask::<()>(&["DEL", REQUESTS]);
    redis.kill();
    queue(&daemon, 50..55);
    redis.start_again();
    bed.wait("redis has all requests", || redis.requests().len() == 50);
    assert_eq!(daemon.log().matches("has evicted stored keys").count(), 3, "{}", daemon.log());
}

#[test]
fn requests_that_a_full_redis_evicts_are_rewritten_once_they_fit() {
    let bed = small_bed("redis-evicting");
    let redis = Redis::start_with(&bed, 6379, &["--maxmemory-policy", "allkeys-lru"]);
    let daemon = start_without_lustre(&bed, &redis, &Settings::new());
    queue(&daemon, 0..4000);
    let info: String = redis.ask(&["INFO", "memory"]);
    let used: u64 = info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().parse().unwrap();
    redis.ask::<()>(&["CONFIG", "SET", "maxmemory", &(used - 1_000_000).to_string()]);
    bed.wait("a rewrite fails", || {
        // `OOM` is the error with which redis rejects a write.
        let log = daemon.log();
        harness::log::has_event(&log, "redis_catch_up_failed") || log.contains("OOM")
    });
    redis.ask::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    bed.wait("redis has all requests", || redis.requests().len() == 4000);
}
