//! The daemon follows the failovers of Redis Sentinel.

use std::time::{Duration, Instant};

use coordinatool_hsm_store::redis::{Access, Address, Endpoint, Login, SentinelSettings};
use harness::RedisMember::{Sentinel, Server};
use harness::{Daemon, REQUESTS, RedisGroup, RedisGroupSettings, Testbed, Value};

use super::tls::certificates;
use super::{queue, small_bed};

const WITHOUT_LUSTRE: [&str; 4] = ["--lustre", "none", "--fsname", "testfs0"];

fn start<'bed>(bed: &'bed Testbed, group: &RedisGroup<'_>) -> Daemon<'bed> {
    Daemon::start_with(bed, &group.daemon_settings(), &WITHOUT_LUSTRE)
}

/// Returns settings for a group that fails over only on request.
fn manual(bed: &Testbed, nodes: usize) -> RedisGroupSettings {
    RedisGroupSettings { down_after: Duration::from_secs(600), ..RedisGroupSettings::local(bed, nodes) }
}

fn stored(group: &RedisGroup<'_>, node: usize) -> Option<u64> {
    group.try_ask(Server(node), &["HLEN", REQUESTS])?.parse().ok()
}

#[test]
fn a_killed_master_is_replaced_with_tls_and_passwords() {
    let bed = small_bed("redis-sentinel-kill");
    let tls = Some(certificates(&bed, "good"));
    let password = Some("made-up".to_owned());
    let mut group =
        RedisGroup::start(&bed, RedisGroupSettings { tls, password, ..RedisGroupSettings::local(&bed, 3) });
    let mut daemon = start(&bed, &group);
    queue(&daemon, 0..10);
    assert_eq!(stored(&group, 0), Some(10));
    group.process(Server(0)).kill();
    assert_eq!(queue(&daemon, 10..20)["enqueued"], 10);
    let master = group.wait_new_master(1, 0);
    bed.wait("the new master has all requests", || stored(&group, master) == Some(20));
    // On a busy host Sentinel can fail over again, to a replica that has not followed the new master yet.
    bed.wait("its replica has them too", || [1, 2].iter().all(|node| stored(&group, *node) == Some(20)));
    group.process(Sentinel(0)).kill();
    daemon.crash_and_restart();
    daemon.wait_known(20);
    assert!(!daemon.log().contains("made-up"));
}

#[test]
fn a_stopped_replica_or_sentinel_raises_a_warning_until_it_returns() {
    let bed = small_bed("redis-sentinel-members");
    let mut group = RedisGroup::start(&bed, manual(&bed, 3));
    let _daemon = start(&bed, &group);
    let sentinel = group.address(Sentinel(1)).to_string();
    let replica = group.address(Server(2)).to_string();
    let warnings = || {
        let status: Value =
            String::from_utf8_lossy(&bed.client(&["status", "--json"], "").stdout).parse().unwrap();
        status["store"]["warnings"].to_string()
    };

    group.process(Server(2)).kill();
    group.process(Sentinel(1)).kill();
    bed.wait("both are reported", || warnings().contains(&replica) && warnings().contains(&sentinel));

    group.start_again(Server(2));
    group.start_again(Sentinel(1));
    bed.wait("the warnings have cleared", || warnings() == "[]");
}

/// The old master is cut off from its replica and keeps accepting writes, which the new master lacks.
#[test]
fn a_replaced_master_that_still_accepts_writes_is_left() {
    let bed = small_bed("redis-sentinel-two");
    let group = RedisGroup::start(&bed, manual(&bed, 2));
    let daemon = start(&bed, &group);
    queue(&daemon, 0..10);
    bed.wait("the replica has the requests", || stored(&group, 1) == Some(10));
    let ask = |words: &[&str]| group.try_ask(Server(0), words).unwrap();
    assert_eq!(ask(&["ACL", "SETUSER", "default", "-psync", "-sync", "-slaveof", "-replicaof"]), "OK");
    assert_eq!(ask(&["CLIENT", "KILL", "TYPE", "replica"]), "1");
    queue(&daemon, 10..20);
    assert_eq!((stored(&group, 0), stored(&group, 1)), (Some(20), Some(10)));

    let master = group.fail_over(0);
    let promoted = Instant::now();
    bed.wait("the new master has all requests", || stored(&group, master) == Some(20));
    println!("followed the promotion after {:?}", promoted.elapsed());
    queue(&daemon, 20..25);
    bed.wait("the new master has the new requests", || stored(&group, master) == Some(25));
    assert_eq!(stored(&group, 0), Some(20));
    assert!(ask(&["ROLE"]).starts_with("master"));
}

#[test]
fn a_silent_master_is_left_without_waiting_for_a_timeout() {
    let bed = small_bed("redis-sentinel-silent");
    let mut group = RedisGroup::start(&bed, manual(&bed, 2));
    let daemon = start(&bed, &group);
    queue(&daemon, 0..10);
    group.process(Sentinel(0)).freeze();
    group.process(Server(0)).freeze();
    let mut client = daemon.connect();
    let request = harness::json!({"command": "queue", "hsm_action_items": [super::item(20, 10, "")]});
    client.send_bytes(request.to_string().as_bytes()).unwrap();

    let master = group.fail_over(1);
    let promoted = Instant::now();
    assert_eq!(client.receive()["enqueued"], 1);
    bed.wait("the new master has all requests", || stored(&group, master) == Some(11));
    println!("followed the promotion after {:?}", promoted.elapsed());
    let log = daemon.log();
    assert!(log.contains("Sentinel has promoted") && !log.contains("timed out"), "{log}");
}

#[test]
fn a_starting_daemon_waits_for_the_successor_of_a_dead_master() {
    for failover in ["off", "on"] {
        let bed = small_bed(&format!("redis-sentinel-dead-{failover}"));
        let mut group = RedisGroup::start(&bed, manual(&bed, 2));
        queue(&start(&bed, &group), 0..10);
        bed.wait("the replica has the requests", || stored(&group, 1) == Some(10));
        group.process(Server(0)).kill();

        bed.configure(&group.daemon_settings().line(format!("failover {failover}")));
        let daemon = Daemon::start_without_waiting(&bed, &WITHOUT_LUSTRE);
        bed.wait("the daemon waits", || harness::log::has_event(&daemon.log(), "redis_awaiting_master"));
        group.fail_over(1);

        daemon.wait_ready();
        daemon.wait_known(10);
    }
}

/// The recovery stops at its first write. That is the removal of an invalid field, which precedes the
/// delivery of the requests, or the takeover, which follows it.
#[test]
fn a_recovery_survives_a_promotion() {
    for has_invalid_field in [true, false] {
        let bed = small_bed(&format!("redis-sentinel-recovery-{has_invalid_field}"));
        let group = RedisGroup::start(&bed, manual(&bed, 2));
        let ask = |words: &[&str]| group.try_ask(Server(0), words).unwrap();
        queue(&start(&bed, &group), 0..10);
        bed.wait("the replica has the requests", || stored(&group, 1) == Some(10));
        if has_invalid_field {
            assert_eq!(ask(&["HSET", REQUESTS, "invalid", "x"]), "1");
        }

        assert_eq!(ask(&["CLIENT", "PAUSE", "600000", "WRITE"]), "OK");
        let daemon = Daemon::start_without_waiting(&bed, &WITHOUT_LUSTRE);
        bed.wait("a transaction is blocked", || ask(&["CLIENT", "LIST"]).contains("flags=xb"));
        let master = group.fail_over(1);

        daemon.wait_ready();
        daemon.wait_known(10);
        assert_eq!(queue(&daemon, 10..20)["enqueued"], 10);
        bed.wait("the new master has all requests", || stored(&group, master) == Some(20));
    }
}

/// A separate group plays the part of a partitioned Sentinel and its old master.
#[test]
fn the_highest_epoch_wins_and_a_silent_sentinel_causes_no_delay() {
    const TIMEOUT: Duration = Duration::from_secs(60);
    let bed = small_bed("redis-sentinel-epoch");
    let stale = RedisGroup::start(&bed, RedisGroupSettings { first_port: 7100, ..manual(&bed, 1) });
    let mut current = RedisGroup::start(&bed, manual(&bed, 2));
    current.process(Sentinel(1)).freeze();
    let master = current.fail_over(0);
    let want = Some(current.address(Server(master)).to_string());

    let addresses = [current.address(Sentinel(1)), stale.address(Sentinel(0)), current.address(Sentinel(0))];
    let addresses = addresses.map(|address| Address::new(&address.ip().to_string(), address.port())).into();
    let sentinels = SentinelSettings { addresses, master: "hsm".to_owned(), login: Login::default() };
    let endpoint = Endpoint::through_sentinels(sentinels, Access::default());
    let started = Instant::now();
    assert_eq!(endpoint.master_address(TIMEOUT).unwrap(), want);
    endpoint.connect(TIMEOUT).unwrap();
    // Now only the stale Sentinel responds.
    current.process(Sentinel(0)).freeze();
    assert_eq!(endpoint.master_address(TIMEOUT).unwrap(), want);
    assert!(started.elapsed() < TIMEOUT / 2);
}
