//! Movers that claim or complete other movers' requests, or flood the daemon with commands.

use harness::Peer;
use harness::standalone::{Daemon, EHLO, Setup, item, item_of, oids};
use serde_json::Value;

use super::witness::{MIB, Witness, peak, reset_peak, resident};

fn done(cookie: u64, oid: u32) -> String {
    format!(
        r#"{{"command": "done", "hai_cookie": {cookie}, "hai_dfid": {{"f_seq": 8589935617, "f_oid": {oid}, "f_ver": 0}}, "status": 0}}"#
    )
}

fn count(status: &Value, key: &str) -> u64 {
    status[key].as_u64().unwrap_or(0)
}

/// Sends `text` while another thread reads and discards the replies.
fn send_flood(peer: &mut Peer, text: &str) {
    let mut reader = peer.stream.try_clone().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || drop(std::io::copy(&mut reader, &mut std::io::sink())));
        peer.send(text);
        peer.half_close();
    });
}

fn mover_with_running_requests(daemon: &Daemon, count_of: u32) -> Peer {
    let items: Vec<_> = (1..=count_of).map(|n| item(20, n, n.into(), "")).collect();
    daemon.peer().queue(&items);
    let mut victim = daemon.mover("victim");
    assert_eq!(oids(&victim.work("")).len(), count_of as usize);
    victim
}

/// In the C server, any peer's `done` completes any mover's request, and a counter wraps to 4294967295.
#[test]
fn other_peers_cannot_complete_or_claim_a_live_movers_requests() {
    let daemon = Setup::stored().start();
    let mut victim = mover_with_running_requests(&daemon, 20);
    let claim: Vec<_> = (1..=20).map(|n| item(20, n, n.into(), "")).collect();
    let claim = claim.join(", ");

    // A peer claims the requests under the owner's id.
    let mut thief = daemon.peer();
    let reply = thief.ask_text(&format!(r#"{{"command": "ehlo", "id": "victim", "hai_list": [{claim}]}}"#));
    assert!(reply.contains(r#""status": 17"#), "{reply}");
    // Another peer claims them under its own id.
    let mut other = daemon.peer();
    assert_eq!(
        other.ask_text(&format!(r#"{{"command": "ehlo", "id": "thief", "hai_list": [{claim}]}}"#)),
        EHLO
    );
    // A third peer sends no `ehlo`.
    let mut unidentified = daemon.peer();
    for peer in [&mut thief, &mut other, &mut unidentified] {
        for n in 1..=20 {
            // The reply is a success, like the C server's reply for an unknown request.
            assert_eq!(peer.ask_text(&done(n.into(), n)), r#"{"command": "done"}"#);
        }
    }
    let status = daemon.status();
    assert_eq!((count(&status, "running_archive"), count(&status, "done_archive")), (20, 0), "{status}");
    for n in 1..=20 {
        victim.end(n.into(), n, 0);
    }
    let status = daemon.status();
    assert_eq!((count(&status, "running_archive"), count(&status, "done_archive")), (0, 20), "{status}");
    // None of the requests is dispatched again.
    assert_eq!(daemon.peer().queue(&[item(20, 99, 99, "")]), r#"{"command": "queue", "enqueued": 1}"#);
    assert_eq!(oids(&other.work("")), [99]);
}

/// Repeated or invalid `done` commands have no effect.
#[test]
fn invalid_completions_have_no_effect() {
    let daemon = Setup::default().start();
    let mut victim = mover_with_running_requests(&daemon, 3);
    let witness = Witness::start(&daemon);
    victim.end(1, 1, 0);
    let before = resident(&daemon);
    reset_peak(&daemon);
    // A completed request, an unknown request, another file's cookie, a sign-extended cookie, and a cookie
    // that matches only in its low 32 bits.
    let odd = [done(1, 1), done(77_777, 5), done(2, 3), done(u64::MAX, 2), done(1 << 40 | 2, 2)].concat();
    send_flood(&mut daemon.mover("odd"), &odd.repeat(2000));
    send_flood(&mut daemon.peer(), &odd.repeat(2000));
    // The owner sends invalid completions too.
    send_flood(&mut victim, &[done(1, 1), done(77_777, 5), done(2, 3)].concat().repeat(2000));
    witness.assert_served(&daemon, "after 26000 invalid completions");
    witness.end();
    let status =
        daemon.wait_for_status("the owner is disconnected", |status| count(status, "clients_connected") == 1);
    assert_eq!(count(&status, "running_archive") + count(&status, "pending_archive"), 2, "{status}");
    let grown = peak(&daemon).saturating_sub(before);
    assert!(grown < 16 * MIB, "memory grew by {} MiB", grown / MIB);
    let lines = daemon.log().lines().filter(|line| line.contains("WARN") || line.contains("ERROR")).count();
    assert!(lines < 100, "{lines} lines of warnings");
}

/// Many movers with long ids connect once and never return.
#[test]
fn abandoned_mover_ids_use_bounded_memory() {
    let daemon = Setup::conf("client_grace_ms 600000\n").start();
    let long = "x".repeat(1 << 20);
    let mut peer = daemon.peer();
    peer.send(&format!(r#"{{"command": "ehlo", "id": "{long}"}}"#));
    let refused = peer.recv();
    assert!(refused.is_none_or(|reply| reply != EHLO), "an id of one megabyte must be refused");
    let before = resident(&daemon);
    reset_peak(&daemon);
    for number in 0..5000 {
        let mut peer = daemon.peer();
        let id = format!("{number}-{}", "y".repeat(900));
        let ehlo = format!(r#"{{"command": "ehlo", "id": "{id}"}}"#);
        assert_eq!(peer.ask_text(&ehlo), EHLO);
    }
    // Start the witness only after measuring, because each of its status replies lists all the ids.
    let grown = peak(&daemon).saturating_sub(before);
    assert!(grown < 24 * MIB, "memory grew by {} MiB", grown / MIB);
    Witness::start(&daemon).end();
}

/// A mover floods the daemon with `recv` commands of all buffer sizes that allow no work.
#[test]
fn recv_flood_has_no_effect() {
    let daemon = Setup::default().start();
    let witness = Witness::start(&daemon);
    let items: Vec<_> = (1..=50).map(|n| item_of(20, n, n.into(), 5, &"d".repeat(3000))).collect();
    daemon.peer().queue(&items);
    let recv = |bytes: &str, most: &str| {
        format!(r#"{{"command": "recv", "max_bytes": {bytes}, "max_archive": {most}, "max_restore": 0}}"#)
    };
    let odd = ["0", "1", "171", "4294967295", "18446744073709551615", "1e18"]
        .map(|bytes| recv(bytes, "0"))
        .concat();
    let mut mover = daemon.peer();
    assert_eq!(mover.ask_text(r#"{"command": "ehlo", "id": "greedy", "archive_ids": [5]}"#), EHLO);
    send_flood(&mut mover, &odd.repeat(2000));
    send_flood(&mut daemon.peer(), &odd.repeat(2000));
    witness.assert_served(&daemon, "after 24000 recv commands");
    // No request was dispatched, because none of the commands allowed an archive.
    let mut late = daemon.peer();
    assert_eq!(late.ask_text(r#"{"command": "ehlo", "id": "late", "archive_ids": [5]}"#), EHLO);
    // Requests larger than the mover's buffer stay queued, and the mover still gets a small one.
    late.send(r#"{"command": "recv", "max_bytes": 1000}"#);
    daemon.peer().queue(&[item_of(20, 60, 60, 5, "small")]);
    let small: Value = serde_json::from_str(&late.recv().unwrap()).unwrap();
    assert_eq!(oids(&small), [60]);
    let mut all = Vec::new();
    while all.len() < 50 {
        all.extend(oids(&late.work("")));
    }
    all.sort_unstable();
    assert_eq!(all, (1..=50).collect::<Vec<i64>>());
    witness.end();
}
