//! The daemon between Lustre, its store and systemd: an acknowledged request survives a restart.

use harness::Signal;
use harness::standalone::{EHLO, Setup, client, item, oids};

/// The C server acknowledges QUEUE before redis has the requests. After an immediate kill -9, 0 of 1000
/// requests were left, and 23046 of 100000.
#[test]
fn acknowledged_requests_survive_kill_9() {
    let mut daemon = Setup::stored().start();
    let mut next = 1u32;
    for round in 1..=3u32 {
        let mut peer = daemon.peer();
        let items: Vec<_> = (next..next + 1000).map(|n| item(20, n, u64::from(n), "")).collect();
        next += 1000;
        assert_eq!(peer.queue(&items), r#"{"command": "queue", "enqueued": 1000}"#);
        daemon = daemon.restart(Signal::KILL);
        assert_eq!(daemon.status()["pending_archive"], round * 1000);
    }
    let mut mover = daemon.mover("m0");
    let work = mover.work("");
    assert_eq!(oids(&work)[..3], [1, 2, 3]);
    let sent = oids(&work).len();
    drop(mover);
    let daemon = daemon.restart(Signal::KILL);
    let status = daemon.status();
    assert_eq!(status["running_archive"], sent);
    assert_eq!(client(&status, "m0").unwrap()["status"], "disconnected");
}

/// The C server erases the assignments on SIGTERM, so running requests are dispatched to another mover.
#[test]
fn clean_restart_keeps_queue_order_and_assignments() {
    let daemon = Setup::stored().start();
    let items: Vec<_> = (1..=50).map(|n| item(20, n, u64::from(n), "")).collect();
    assert_eq!(daemon.peer().queue(&items), r#"{"command": "queue", "enqueued": 50}"#);
    let mut m0 = daemon.mover("m0");
    assert_eq!(oids(&m0.work(r#", "max_archive": 2"#)), [1, 2]);
    let daemon = daemon.restart(Signal::TERM);
    let status = daemon.status();
    assert_eq!((&status["running_archive"], &status["pending_archive"]), (&2.into(), &48.into()), "{status}");
    assert_eq!(client(&status, "m0").unwrap()["status"], "disconnected");
    // Another mover gets only unassigned requests.
    let mut m1 = daemon.mover("m1");
    assert_eq!(oids(&m1.work(r#", "max_archive": 3"#)), [3, 4, 5]);
    // The first mover reconnects and claims its running request.
    let mut m0 = daemon.peer();
    let claim = format!(r#"{{"command": "ehlo", "id": "m0", "hai_list": [{}]}}"#, item(20, 1, 1, ""));
    assert_eq!(m0.ask_text(&claim), EHLO);
    m0.end(1, 1, 0);
    let status = daemon.status();
    assert_eq!(status["done_archive"], 1, "{status}");
}

#[test]
fn systemd_is_notified() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(harness::standalone::WAIT_LIMIT)).unwrap();
    let next = || {
        let mut buffer = [0; 4096];
        let len = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..len]).into_owned()
    };
    let env = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "20000")];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    // systemd sets `WATCHDOG_PID` to the process that must send the watchdog notifications.
    let shell = Some("export WATCHDOG_PID=$$".to_owned());
    let mut daemon = Setup { env, shell, ..Setup::default() }.start();
    let first = next();
    assert!(first.lines().any(|line| line == "READY=1"), "{first}");
    for _ in 0..3 {
        assert_eq!(next().trim(), "WATCHDOG=1");
    }
    daemon.signal(Signal::TERM);
    assert_eq!(daemon.wait().code(), Some(0));
    let last = std::iter::from_fn(|| Some(next())).find(|text| !text.contains("WATCHDOG")).unwrap();
    assert_eq!(last.trim(), "STOPPING=1");
}
