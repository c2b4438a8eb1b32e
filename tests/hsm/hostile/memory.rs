//! The limit on the total input buffer memory of all peers.

use std::io::Write;
use std::time::Instant;

use harness::Peer;
use harness::standalone::{Daemon, Setup, item};

use super::witness::{MIB, STATUS, Witness, peak, reset_peak, resident};

/// Returns a peer that has sent an incomplete message with `bytes` bytes of payload.
fn peer_with_partial_message(daemon: &Daemon, bytes: usize) -> Peer {
    let mut peer = daemon.peer();
    let text = format!(r#"{{"command": "status", "junk": "{}"#, "x".repeat(bytes));
    // The daemon may close the connection before it has read everything.
    let _ = peer.stream.write_all(text.as_bytes());
    peer
}

/// The C server reads one message at a time and blocks on it. In this daemon, every peer may have an
/// incomplete message of up to 128 MB, so the total is bounded. The peers with the oldest incomplete messages
/// are disconnected first, so a long message that is sent promptly gets through.
#[test]
fn total_size_of_incomplete_messages_is_bounded() {
    let daemon = Setup::conf("max_input_buffers 32M\n").start();
    let witness = Witness::start(&daemon);
    let before = resident(&daemon);
    reset_peak(&daemon);
    let begun = Instant::now();
    let mut held: Vec<Peer> = (0..24).map(|_| peer_with_partial_message(&daemon, 6 << 20)).collect();
    let logged = daemon.wait_for_event("input_buffers_exceeded");
    assert!(logged.contains("33554432"), "{logged}");
    witness.assert_served(&daemon, "with incomplete messages");
    // A new peer sends five megabytes without pausing.
    let items: Vec<_> = (1..=14_000).map(|n| item(20, n, n.into(), &"d".repeat(60))).collect();
    assert_eq!(daemon.peer().queue(&items), r#"{"command": "queue", "enqueued": 14000}"#);
    // The oldest peer has been disconnected, and the newest has not.
    assert_eq!(held[0].recv(), None);
    let last = held.last_mut().unwrap();
    last.send("\"}");
    assert!(last.recv().unwrap().starts_with(r#"{"command": "status""#));
    let grown = peak(&daemon).saturating_sub(before);
    assert!(grown < 70 * MIB, "memory grew by {} MiB", grown / MIB);
    let lines = daemon.log().lines().filter(|line| line.contains("max_input_buffers")).count();
    // The warning is logged at most once in ten seconds.
    let most = 2 + begun.elapsed().as_secs() / 10;
    assert!(lines as u64 <= most, "{lines} warnings were logged, expected at most {most}");
    drop(held);
    witness.assert_served(&daemon, "after incomplete messages");
    witness.end();
}

/// The buffer of a long message is freed after processing, even if the peer stays connected and idle.
#[test]
fn buffers_of_processed_messages_are_freed() {
    let daemon = Setup::conf("max_input_buffers 32M\n").start();
    let before = resident(&daemon);
    let mut peers: Vec<Peer> = (0..16).map(|_| peer_with_partial_message(&daemon, 0)).collect();
    let junk = "x".repeat(8 << 20);
    for peer in &mut peers {
        peer.send(&junk);
        assert!(peer.ask_text("\"}").starts_with(r#"{"command": "status""#));
    }
    let grown = resident(&daemon).saturating_sub(before);
    assert!(grown < 24 * MIB, "memory grew by {} MiB", grown / MIB);
    for peer in &mut peers {
        assert!(peer.ask_text(STATUS).starts_with(r#"{"command": "status""#));
    }
}
