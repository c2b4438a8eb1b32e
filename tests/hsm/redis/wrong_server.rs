//! The errors for a server that the daemon cannot use with its configuration.

use harness::RedisMember::{Sentinel, Server};
use harness::{Redis, RedisGroup, RedisGroupSettings, Settings};

use super::small_bed;
use super::wiring::fails;

#[test]
fn errors_name_the_cause_and_the_key_to_set() {
    let bed = small_bed("redis-wrong");
    let open = RedisGroup::start(&bed, RedisGroupSettings::local(&bed, 1));
    let password = Some("made-up".to_owned());
    let locked = RedisGroupSettings { first_port: 7100, password, ..RedisGroupSettings::local(&bed, 1) };
    let locked = RedisGroup::start(&bed, locked);
    let cluster = Redis::start_with(&bed, 6379, &["--cluster-enabled", "yes"]);
    let locked_lines = locked.configuration_lines();
    let sentinel_password =
        locked_lines.iter().find(|line| line.starts_with("redis_sentinel_password")).unwrap();

    let direct = |address| format!("redis_host redis://{address}");
    let through = |address, name| format!("redis_sentinel {address}\nredis_master {name}");
    let sentinel = open.address(Sentinel(0));
    let cases: [(String, &[&str]); 8] = [
        (direct(sentinel), &["is a Sentinel", &format!("`redis_sentinel {sentinel}`"), "masters: hsm"]),
        (format!("redis_host {}", cluster.host()), &["Redis Cluster", "`redis_host`"]),
        (direct(locked.address(Server(0))), &["requires a password", "`redis_password_file`"]),
        (
            format!(
                "{}\n{}",
                direct(locked.address(Server(0))),
                sentinel_password.replacen("_sentinel", "", 1)
            ),
            &["WRONGPASS", "`redis_password_file`"],
        ),
        (through(open.address(Server(0)), "hsm"), &["is not a Sentinel", "`redis_sentinel`"]),
        (through(sentinel, "typo"), &["no master named `typo`", "`redis_master`", "masters: hsm"]),
        (through(locked.address(Sentinel(0)), "hsm"), &["`redis_sentinel_password_file`"]),
        (
            format!("{}\n{sentinel_password}", through(locked.address(Sentinel(0)), "hsm")),
            &["cannot connect to the master", "`redis_password_file`"],
        ),
    ];
    for (lines, wanted) in cases {
        let (code, stderr) = fails(&bed, &Settings::new().line(&lines), &["--fsname", "testfs0"]);
        assert_eq!(code, Some(1), "{lines}: {stderr}");
        assert!(wanted.iter().all(|want| stderr.contains(want)), "{lines}: {stderr}");
        assert!(!stderr.contains("made-up"), "{stderr}");
    }
}
