//! Misbehaving peers that hang or crash the C server. None of them may affect another peer.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use harness::standalone::{Daemon, EHLO, Setup, WAIT_LIMIT, item, oids};
use harness::{Peer, poll};

use crate::observe::{stop_and_read_log, warnings};

const STATUS: &str = r#"{"command": "status"}"#;

/// Asserts that a new peer gets a status reply.
fn others_are_served(daemon: &Daemon) {
    let reply = daemon.peer().ask_text(STATUS);
    assert!(reply.starts_with(r#"{"command": "status""#), "{reply}");
}

/// One client that sends half a JSON object freezes the whole C server for as long as it stays connected. So
/// does a single space, a trailing newline, a top-level `3` or a slow writer.
#[test]
fn partial_or_empty_message_does_not_block_other_peers() {
    let daemon = Setup::default().start();
    let mut peers = Vec::new();
    for text in [
        r#"{"command": "sta"#,
        " ",
        "\n",
        "",
        r#"{"command": "queue", "hsm_action_items": [{"#,
        "{\"a\": \"\\",
    ] {
        let mut peer = daemon.peer();
        peer.send(text);
        others_are_served(&daemon);
        peers.push((peer, text));
    }
    // Each peer can continue where it stopped.
    let mut half = peers.swap_remove(0).0;
    half.send("tus\"}");
    assert!(half.recv().unwrap().starts_with(r#"{"command": "status""#));
    for (mut peer, text) in peers {
        if text.trim().is_empty() {
            assert_eq!(peer.ask_text("\n {\"command\": \"ehlo\"} "), EHLO);
            assert!(peer.ask_text(" \n\t{\"command\": \"status\"}\n").starts_with(r#"{"command": "status""#));
        }
    }
}

/// A slow writer blocks all other clients of the C server while it writes.
#[test]
fn message_sent_byte_by_byte_is_parsed() {
    let daemon = Setup::default().start();
    let mut slow = daemon.peer();
    for byte in
        format!(r#"{{"command": "queue", "hsm_action_items": [{}]}}"#, item(20, 1, 1, "a\"b\\")).bytes()
    {
        slow.stream.write_all(&[byte]).unwrap();
        if byte == b',' {
            others_are_served(&daemon);
        }
    }
    assert_eq!(slow.recv().unwrap(), r#"{"command": "queue", "enqueued": 1}"#);
}

#[test]
fn invalid_command_closes_the_connection_without_a_reply() {
    let daemon = Setup::default().start();
    for text in [
        "3",
        "[]",
        "\"x\"",
        "null",
        "}",
        "{]",
        "{\"command\": }",
        r#"{"command": "nope"}"#,
        r#"{"command": 3}"#,
        "{}",
    ] {
        let mut peer = daemon.peer();
        peer.send(text);
        assert_eq!(peer.recv(), None, "{text}");
        others_are_served(&daemon);
    }
    // Valid commands that precede the invalid one still get their replies.
    let mut peer = daemon.peer();
    peer.send(r#"{"command": "ehlo"}{"command": "lock", "locked": 0}{"command": "nope"}"#);
    assert_eq!(peer.recv().unwrap(), EHLO);
    assert_eq!(peer.recv().unwrap(), r#"{"command": "lock"}"#);
    assert_eq!(peer.recv(), None);
}

/// A client that pipelines commands and then closes its connection kills the C server with SIGPIPE.
#[test]
fn daemon_survives_a_peer_that_pipelines_and_closes() {
    let daemon = Setup::default().start();
    for _ in 0..20 {
        let mut peer = daemon.peer();
        peer.send(&STATUS.repeat(500));
        drop(peer);
    }
    others_are_served(&daemon);
    // A peer that shuts down only its sending side still gets all replies.
    let mut peer = daemon.peer();
    peer.send(&STATUS.repeat(300));
    peer.half_close();
    for _ in 0..300 {
        assert!(peer.recv().unwrap().starts_with(r#"{"command": "status""#));
    }
    assert_eq!(peer.recv(), None);
}

/// A client that does not read its replies blocks all other clients of the C server, and kills it by closing
/// the connection.
#[test]
fn unread_long_status_does_not_block_other_peers() {
    let daemon = Setup::default().start();
    let mut peer = daemon.peer();
    for start in (0..20_000u64).step_by(1000) {
        let items: Vec<_> =
            (start..start + 1000).map(|n| item(20, n as u32 + 1, n, "tag=a long enough tag")).collect();
        assert_eq!(peer.queue(&items), r#"{"command": "queue", "enqueued": 1000}"#);
    }
    let mut non_reading = Vec::new();
    for _ in 0..4 {
        let mut peer = daemon.peer();
        peer.send(&r#"{"command": "status", "verbose": 6}"#.repeat(50));
        non_reading.push(peer);
    }
    for _ in 0..20 {
        others_are_served(&daemon);
    }
    // A peer that starts to read late still gets complete replies.
    let mut late = non_reading.pop().unwrap();
    for _ in 0..2 {
        let reply: serde_json::Value = serde_json::from_str(&late.recv().unwrap()).unwrap();
        assert_eq!(reply["pending_archive"], 20_000);
        assert_eq!(reply["waiting_archive"].as_array().unwrap().len(), 20_000);
    }
    drop(late);
    drop(non_reading);
    daemon.wait_for_status("the peers that did not read are disconnected", |status| {
        status["clients_connected"] == 2 || status["clients_connected"] == 1
    });
}

#[test]
fn messages_beyond_the_limits_close_their_connection_only() {
    let daemon = Setup::conf("max_message_size 64K\nmax_message_depth 16\n").start();
    let mut long = daemon.peer();
    let text = format!(r#"{{"command": "queue", "junk": "{}"#, "x".repeat(70_000));
    let _ = long.stream.write_all(text.as_bytes());
    assert_eq!(long.recv(), None);
    let mut deep = daemon.peer();
    deep.send(&format!(r#"{{"a": {}"#, "[".repeat(40)));
    assert_eq!(deep.recv(), None);
    others_are_served(&daemon);

    let log = stop_and_read_log(daemon);
    assert!(log.contains("longer than 65536 bytes"), "{log}");
    assert!(log.contains("deeper than 16 levels"), "{log}");
}

/// The C server needs 2 GB of memory for a 100 MB array of numbers, and serves no other client meanwhile.
/// This test sends 4 MB.
#[test]
fn long_array_of_numbers_is_rejected_with_bounded_memory() {
    let daemon = Setup::default().start();
    let numbers = "1,".repeat(2_000_000);
    let mut peer = daemon.peer();
    let reply = peer.ask_text(&format!(r#"{{"command": "queue", "hsm_action_items": [{numbers}1]}}"#));
    assert_eq!(
        reply,
        r#"{"command": "queue", "status": -22, "error": "Error while parsing hsm action items"}"#
    );
    let status = std::fs::read_to_string(format!("/proc/{}/status", daemon.pid().as_raw_nonzero())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(peak < 100 << 10, "peak memory {peak} kB");

    // Ten invalid items are logged, and the others are summed up in one line.
    let log = stop_and_read_log(daemon);
    assert!(warnings(&log).len() < 15, "{log}");
    assert_eq!(log.matches("invalid hai").count(), 11, "{log}");
    assert!(log.contains("more invalid hai"), "{log}");
}

#[test]
fn silent_peer_is_disconnected_after_the_handshake_timeout() {
    let daemon = Setup::conf("handshake_timeout_ms 200\n").start();
    let mut silent = daemon.peer();
    let mut half = daemon.peer();
    half.send("{\"command\"");
    // A peer that has sent one complete message may stay idle indefinitely.
    let mut good = daemon.mover("m0");
    assert_eq!(silent.recv(), None);
    assert_eq!(half.recv(), None);
    good.send(r#"{"command": "lock", "locked": 0}"#);
    assert_eq!(good.recv().unwrap(), r#"{"command": "lock"}"#);

    let log = stop_and_read_log(daemon);
    assert!(log.contains("no complete message within handshake_timeout_ms (10 bytes received)"), "{log}");
}

fn is_closed(mut stream: &TcpStream) -> bool {
    stream.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
    match stream.read(&mut [0; 1]) {
        Ok(length) => length == 0,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

/// With more than 1024 descriptors, the C server spins and logs 45 MB/s.
#[test]
fn descriptor_exhaustion_does_not_spin_or_affect_connected_peers() {
    let shell = Some("ulimit -n 48".to_owned());
    let daemon = Setup { shell, ..Setup::default() }.start();
    let mut mover = daemon.mover("m0");
    let crowd: Vec<_> = (0..100).map(|_| TcpStream::connect(("127.0.0.1", daemon.port())).unwrap()).collect();
    // The daemon closes the connections that it refuses.
    poll(WAIT_LIMIT, || crowd.iter().find(|stream| is_closed(stream))).expect("a connection is refused");
    assert_eq!(mover.ask_text(r#"{"command": "lock", "locked": 0}"#), r#"{"command": "lock"}"#);
    drop(crowd);
    daemon.wait_for_status("new connections are accepted again", |status| status["clients_connected"] == 2);

    let log = stop_and_read_log(daemon);
    assert!(log.contains("refused: "), "{log}");
    assert!(warnings(&log).len() < 6, "{log}");
}

#[test]
fn the_number_of_connections_can_be_limited() {
    let daemon = Setup::conf("max_connections 2\n").start();
    let _first = daemon.mover("m0");
    let second = daemon.mover("m1");
    let mut third = daemon.peer();
    assert_eq!(third.recv(), None);
    drop(second);
    // Retry, as a mover would.
    let end = std::time::Instant::now() + WAIT_LIMIT;
    loop {
        let mut again = daemon.peer();
        if again.stream.write_all(STATUS.as_bytes()).is_ok() && again.recv().is_some() {
            break;
        }
        assert!(std::time::Instant::now() < end);
    }

    let log = stop_and_read_log(daemon);
    assert!(log.contains("refused: the limit of 2 connections is reached"), "{log}");
}

#[test]
fn unread_replies_close_the_connection_at_the_buffer_limit() {
    let daemon = Setup::conf("max_client_buffer 64K\n").start();
    let mut non_reading = daemon.mover("deaf");
    let data = "x".repeat(4000);
    let items: Vec<_> = (1..=100u64).map(|n| item(20, n as u32, n, &data)).collect();
    assert_eq!(daemon.peer().queue(&items), r#"{"command": "queue", "enqueued": 100}"#);
    non_reading.send(r#"{"command": "recv", "max_bytes": 10000000}"#);
    // Only the peer that asks for the status remains.
    let is_disconnected = || {
        let status: harness::Value = serde_json::from_str(&daemon.peer().ask_text(STATUS)).unwrap();
        (status["clients_connected"] == 1).then_some(())
    };
    poll(WAIT_LIMIT, is_disconnected).expect("the mover is disconnected");
    while non_reading.recv().is_some() {}
    others_are_served(&daemon);

    let log = stop_and_read_log(daemon);
    assert!(log.contains("exceed max_client_buffer (65536); closing the connection"), "{log}");
}

/// The C server refuses an id that is in use, even if it belongs to a half-open connection, which then blocks
/// the id forever.
#[test]
fn id_is_refused_while_its_owner_is_connected() {
    let daemon = Setup::default().start();
    let mut first = daemon.mover("m0");
    let mut second = daemon.peer();
    let reply = second.ask_text(r#"{"command": "ehlo", "id": "m0"}"#);
    assert_eq!(reply, r#"{"command": "ehlo", "status": 17, "error": "id already used by another client"}"#);
    // The first connection still owns the id.
    assert_eq!(daemon.peer().queue(&[item(20, 1, 1, "")]), r#"{"command": "queue", "enqueued": 1}"#);
    assert_eq!(oids(&first.work("")), [1]);
}

#[test]
fn id_is_free_as_soon_as_its_owner_disconnects() {
    let daemon = Setup::default().start();
    for _ in 0..20 {
        let first = daemon.mover("m0");
        drop(first);
        let mut second: Peer = daemon.peer();
        assert_eq!(second.ask_text(r#"{"command": "ehlo", "id": "m0"}"#), EHLO);
    }
}

/// The five-second timeout for a half-closed peer applies to inactivity, not to the whole transfer.
#[test]
fn a_half_closed_peer_that_reads_slowly_gets_all_of_a_long_status() {
    const COUNT: u64 = 100_000;
    let daemon = Setup::default().start();
    let mut peer = daemon.peer();
    for start in (0..COUNT).step_by(1000) {
        let items: Vec<_> =
            (start..start + 1000).map(|n| item(20, n as u32 + 1, n, "tag=long enough")).collect();
        peer.queue(&items);
    }
    let mut slow = daemon.peer();
    slow.send(r#"{"command": "status", "verbose": 6}"#);
    slow.half_close();
    let began = std::time::Instant::now();
    let mut bytes = Vec::new();
    let mut chunk = vec![0; 64 << 10];
    loop {
        let len = slow.stream.read(&mut chunk).unwrap();
        if len == 0 {
            break;
        }
        bytes.extend_from_slice(&chunk[..len]);
        // Read slowly for longer than the daemon would wait for a peer that reads nothing.
        if began.elapsed() < Duration::from_secs(7) {
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    let status: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
    assert_eq!(status["waiting_archive"].as_array().unwrap().len() as u64, COUNT);
}
