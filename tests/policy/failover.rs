//! Several engines for one file system.

use harness::policy::{Engine, register_changelog_users};
use harness::{FailoverGroup, FileSet, Postgres, Redis, Settings, Testbed, json};

use super::{ARCHIVE, RELEASE, archived_files, released, start_hsm, wait_blocked_by_error};

fn start_standby<'bed>(bed: &'bed Testbed, policy: &str) -> Engine<'bed> {
    let mut standby = Engine::new(bed, "standby", policy);
    standby.spawn();
    bed.wait("the engine is a standby", || standby.status()["engine"]["standby"].is_string());
    standby
}

#[test]
fn a_standby_names_the_active_engine() {
    let bed = Testbed::start("policy-standby-name");
    let mut first = Engine::start(&bed, ARCHIVE);
    let reason = start_standby(&bed, ARCHIVE).status()["engine"]["standby"].to_string();
    assert!(reason.contains(&format!("process {}", first.process().id())), "{reason}");
}

#[test]
fn an_engine_beside_a_standby_daemon_names_the_key_that_it_needs() {
    let bed = Testbed::start("policy-standby-daemon");
    let redis = Redis::start(&bed);
    let mut daemons = FailoverGroup::local(&bed, 2);
    daemons.configure(&Settings::new().line(format!("redis_host {}", redis.host())));
    daemons.start();
    FileSet::create(&bed, 0..1);

    let engine = Engine::start(&bed, &format!("hsm_daemon: {}\n{ARCHIVE}", daemons.api_socket(1).display()));

    bed.wait("the status names the key", || engine.status()["alerts"].to_string().contains("`hsm_daemon`"));
}

#[test]
fn a_second_engine_acts_only_after_the_first_has_stopped() {
    let bed = Testbed::start("policy-second");
    let _hsm = start_hsm(&bed);
    let mut first = Engine::start(&bed, ARCHIVE);
    first.act("pause");
    let files = FileSet::create(&bed, 0..4);
    let second = start_standby(&bed, ARCHIVE);
    assert_eq!(second.post("rules/archive/run", &json!({})).json()["kind"], "standby");
    assert!(second.get("/metrics").body.contains("\nlustre_policy_active 0\n"));
    assert!(files.entries().is_empty() && !second.state_dir().exists());
    first.stop();
    files.wait_archived();
}

#[test]
fn an_engine_that_has_lost_its_lock_becomes_a_standby() {
    let bed = Testbed::start("policy-evicted");
    let first = Engine::start(&bed, ARCHIVE);
    let second = start_standby(&bed, ARCHIVE);
    // Like the eviction of a Lustre client, this frees the lock without its holder's knowledge.
    std::fs::remove_file(bed.mount(0).join(".coordinatool-policy/engine.lock")).unwrap();
    second.wait_scanned();
    bed.wait("the first engine is a standby", || first.status()["engine"]["standby"].is_string());
}

#[test]
fn a_standby_on_postgresql_continues_with_the_approvals_and_without_a_scan() {
    let bed = Testbed::start("policy-failover");
    let postgres = Postgres::start(&[]);
    let _hsm = start_hsm(&bed);
    register_changelog_users(&bed);
    let files = archived_files(&bed, 2);
    let policy = format!("postgres_url_file: {}\n{RELEASE}", postgres.url_file().display());
    let mut first = Engine::new(&bed, "policy", &policy);
    first.spawn();
    first.wait_scanned();
    assert_eq!(first.run("release")["end"], "dry_run");
    first.enable("release");
    let second = start_standby(&bed, &policy);
    let scan = first.status()["index"]["completed_scan"].take();
    first.process().kill();
    second.wait_scanned();
    assert_eq!(released(&files), [false, false]);
    second.run("release");
    assert_eq!(released(&files), [true, true]);
    assert_eq!(second.status()["index"]["completed_scan"], scan);
}

#[test]
fn a_run_does_not_continue_while_the_database_is_down() {
    let bed = Testbed::start("policy-no-database");
    let mut postgres = Postgres::start(&[]);
    let files = FileSet::create(&bed, 0..4);
    let engine =
        Engine::start(&bed, &format!("postgres_url_file: {}\n{ARCHIVE}", postgres.url_file().display()));
    wait_blocked_by_error(&bed, &engine, "archive");
    postgres.stop();
    bed.wait("the rule fails", || engine.alert("worker_failed", "rule archive").is_some());
    let (daemon, _mover) = start_hsm(&bed);
    daemon.wait_mover("mover");
    assert_ne!(engine.post("pause", &json!({})).code, 200);
    assert!(files.entries().is_empty());
    postgres.restart(&[]);
    files.wait_archived();
    bed.wait("the alerts end", || !engine.has_alert("worker_failed"));
}
