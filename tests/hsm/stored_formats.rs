//! The data that earlier versions have stored in redis must load without loss. `tests/compatibility` has the formats
//! that need no server.

use std::collections::BTreeMap;

use coordinatool_hsm_store::redis::{Options, RedisStore, Server};
use harness::{FailoverGroup, FileSet, MoverSettings, Redis, Request, Settings, TestbedSettings};

use crate::samples::{listing, text};

/// Writes the hashes of a sample to redis.
fn load_hashes(redis: &Redis<'_>, name: &str) {
    let hashes: BTreeMap<String, BTreeMap<String, String>> = serde_json::from_str(&text(name)).unwrap();
    for (hash, fields) in &hashes {
        fields.iter().for_each(|(field, value)| redis.set(hash, field, value.as_bytes()));
    }
}

#[test]
fn redis_hashes() {
    let bed = TestbedSettings::new("stored-redis").mounts(1).start();
    let redis = Redis::start(&bed);
    load_hashes(&redis, "redis.json");
    for run in 1..=2 {
        let server = Server { host: redis.host(), port: 6379, user: None, password: None };
        let options =
            Options { server, namespace: "coordinatool".to_owned(), fsname: "testfs0".to_owned(), run };
        let mut store = RedisStore::open(options, &bed.directory().join("spill")).unwrap().unwrap();
        assert_eq!(listing(&mut store), text("redis.txt"));
    }
}

#[test]
fn a_daemon_takes_over_the_redis_hashes_of_a_failover_group() {
    let bed = TestbedSettings::new("stored-failover").mounts(3).first_cookie(1_798_316_338).start();
    let file = FileSet::create(&bed, 0..1);
    file.archive(&Request::default());
    let redis = Redis::start(&bed);
    load_hashes(&redis, "redis-failover.json");
    // This request has no assignment, so it is held until the mover that the sample lists has reconnected.
    redis.ask::<()>(&["DEL", harness::ASSIGNED]);
    let mut group = FailoverGroup::local(&bed, 1);
    group.configure(&Settings::new().line(format!("redis_host {}", redis.host())).line("settle_ms 3600000"));
    group.start();
    assert!(group.wait_active(0) > 1_798_316_340_861_402);
    assert_eq!(group.query(0, "failover").unwrap()["daemons"].as_array().unwrap().len(), 3);
    let witness = text("claims-failover.txt").lines().next().unwrap().to_owned();
    assert!(bed.mount(0).join(".coordinatool").join(witness).exists());
    bed.wait("the MDT has sent the stored request again", || file.entries()[0].deliveries > 0);
    assert_eq!(group.query(0, "status").unwrap()["queued"]["archive"], 1);
    let _mover = MoverSettings::new(&bed, "mover1", 2).start(&bed);
    file.wait_archived();
}
