//! Start, stop and restart of the daemon, checked through the replies that peers get afterwards.

use harness::standalone::{Daemon, Setup, client, item, oids};
use harness::{poll, wait_limit};
use rustix::process::{Resource, Rlimit, Signal, prlimit};

use crate::observe::reload;

const ENQUEUED_1: &str = r#"{"command": "queue", "enqueued": 1}"#;

#[test]
fn startup_failure_prints_the_cause_and_exits_with_1() {
    let failing = |conf: &str, args: &[&str]| {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        Daemon::run_to_end(&Setup { conf: conf.to_owned(), args, ..Setup::default() })
    };
    let (code, text) = failing("port x y\nredis_port z\n", &[]);
    assert_eq!(code, Some(1));
    assert!(text.contains("coordinatool.conf:2: redis_port: `z` is not a whole number"), "{text}");
    let (code, text) = failing("", &["-H", "256.0.0.1"]);
    assert_eq!(code, Some(1));
    assert!(text.contains("cannot listen on 256.0.0.1"), "{text}");
    let (code, text) = failing("", &["/mnt/x"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("contradict"), "{text}");
    let stored =
        Setup { stored: true, args: vec!["--state-dir".into(), "/proc/nothing".into()], ..Setup::default() };
    let (code, text) = Daemon::run_to_end(&stored);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("--state-dir DIR"), "{text}");
}

#[test]
fn signals_stop_the_daemon_cleanly() {
    for signal in [Signal::TERM, Signal::INT, Signal::QUIT] {
        let mut daemon = Setup::stored().start();
        let mut mover = daemon.mover("m0");
        mover.send(r#"{"command": "recv", "max_bytes": 1048576}"#);
        daemon.wait_for_status("waiting", |status| {
            client(status, "m0").is_some_and(|c| c["status"] == "waiting")
        });
        daemon.signal(signal);
        assert_eq!(daemon.wait().code(), Some(0), "{}", daemon.log());
        assert_eq!(mover.recv(), None);
    }
}

#[test]
fn restart_without_a_store_loses_the_queue() {
    let daemon = Setup::default().start();
    assert_eq!(daemon.peer().queue(&[item(20, 1, 1, "")]), ENQUEUED_1);
    let daemon = daemon.restart(Signal::TERM);
    assert_eq!(daemon.status()["pending_archive"], serde_json::Value::Null);
}

/// A file size limit simulates the full disk.
#[test]
fn full_disk_rejects_queue_with_enospc_until_space_is_free() {
    let shell = Some("trap '' XFSZ".to_owned());
    let daemon = Setup { shell, ..Setup::stored() }.start();
    let mut peer = daemon.peer();
    assert_eq!(peer.queue(&[item(20, 1, 1, "")]), ENQUEUED_1);
    let limit = Rlimit { current: Some(4096), maximum: None };
    prlimit(Some(daemon.pid()), Resource::Fsize, limit).unwrap();
    // The rest of the current journal segment may still be filled.
    let data = "d".repeat(3000);
    let mut acknowledged = 1;
    let mut n = 2;
    let refused = loop {
        let items: Vec<_> = (n..n + 500).map(|n| item(20, n, u64::from(n), &data)).collect();
        n += 500;
        let reply = peer.queue(&items);
        if reply != r#"{"command": "queue", "enqueued": 500}"# {
            break reply;
        }
        acknowledged += 500;
        assert!(n < 100_000, "the daemon never reported a full disk");
    };
    assert_eq!(refused, r#"{"command": "queue", "status": -28, "error": "No space left on device"}"#);
    let again = peer.queue(&[item(20, 200_000, 200_000, "")]);
    assert_eq!(again, r#"{"command": "queue", "status": -28, "error": "No space left on device"}"#);
    // Movers are still served while the disk is full.
    let mut mover = daemon.mover("m0");
    assert_eq!(oids(&mover.work(r#", "max_archive": 1"#)), [1]);
    mover.end(1, 1, 0);
    let unlimited = Rlimit { current: None, maximum: None };
    prlimit(Some(daemon.pid()), Resource::Fsize, unlimited).unwrap();
    let is_accepted = || (peer.queue(&[item(20, 200_001, 200_001, "")]) == ENQUEUED_1).then_some(());
    poll(wait_limit(), is_accepted).expect("the daemon accepts requests again");
    let daemon = daemon.restart(Signal::KILL);
    let pending = daemon.status()["pending_archive"].as_u64().unwrap();
    // Every acknowledged request is still queued, except the one that completed.
    assert!(pending >= acknowledged, "{pending} requests are queued, but {acknowledged} were acknowledged");
}

#[test]
fn lock_and_quit_exits_after_running_requests_complete() {
    let mut daemon = Setup::stored().start();
    assert_eq!(
        daemon.peer().queue(&[item(20, 1, 1, ""), item(20, 2, 2, "")]),
        r#"{"command": "queue", "enqueued": 2}"#
    );
    let mut mover = daemon.mover("m0");
    assert_eq!(oids(&mover.work(r#", "max_archive": 1"#)), [1]);
    assert_eq!(daemon.peer().ask_text(r#"{"command": "lock", "locked": 2}"#), r#"{"command": "lock"}"#);
    assert_eq!(daemon.status()["locked"], 2);
    mover.end(1, 1, 0);
    assert_eq!(daemon.wait().code(), Some(0), "{}", daemon.log());
}

#[test]
fn sighup_reloads_the_configuration() {
    let daemon = Setup::conf("client_grace_ms 600000\n").start();
    let conf = daemon.dir().join("coordinatool.conf");
    std::fs::write(&conf, "client_grace_ms oops\n").unwrap();
    assert_eq!(reload(&daemon), "failed");
    std::fs::write(&conf, "client_grace_ms 100\nport 1\n").unwrap();
    assert_eq!(reload(&daemon), "complete");
    // The new grace period is in effect.
    let mover = daemon.mover("m0");
    drop(mover);
    daemon.wait_for_status("forgotten", |status| client(status, "m0").is_none());
}

/// The C server writes no newline after `cancel`, and writes no report at all for `reporting_hint cr=`.
#[test]
fn reporting_files_are_written() {
    let dir = tempfile::tempdir().unwrap();
    let reports = dir.path().join("reports");
    let conf = format!("reporting_dir {}\nreporting_hint cr=\n", reports.display());
    let daemon = Setup::conf(&conf).start();
    assert_eq!(daemon.peer().queue(&[item(20, 1, 1, "tag=a,cr=job1")]), ENQUEUED_1);
    let mut mover = daemon.mover("m0");
    assert_eq!(oids(&mover.work("")), [1]);
    mover.end(1, 1, 0);
    let fid = "[0x200000401:0x1:0x0]";
    let want = format!("new {fid}\nsent {fid} m0\ndone {fid} 0\n");
    let end = std::time::Instant::now() + harness::standalone::WAIT_LIMIT;
    loop {
        let got = std::fs::read_to_string(reports.join("job1")).unwrap_or_default();
        if got == want {
            break;
        }
        assert!(want.starts_with(&got), "{got}");
        assert!(std::time::Instant::now() < end, "{got}");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

#[test]
fn the_configuration_can_be_checked() {
    let args = vec!["--check-config".to_owned()];
    let good = Setup { conf: "client_grace_ms 5\nblah 1\n".into(), args: args.clone(), ..Setup::default() };
    assert_eq!(Daemon::run_to_end(&good).0, Some(0));
    let bad = Setup { conf: "client_grace_ms x\n".into(), args, ..Setup::default() };
    let (code, text) = Daemon::run_to_end(&bad);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains(":1: client_grace_ms: `x`"), "{text}");
}

#[test]
fn two_daemons_do_not_share_a_store() {
    let daemon = Setup::stored().start();
    let state = daemon.dir().join("state");
    let args = vec!["--state-dir".to_owned(), state.to_str().unwrap().to_owned()];
    let (code, text) = Daemon::run_to_end(&Setup { stored: true, args, ..Setup::default() });
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("embedded store"), "{text}");
}
