//! Very large numbers of connections, and descriptor exhaustion.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use harness::standalone::{Daemon, Setup, WAIT_LIMIT, client, item_of};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::witness::{MIB, Witness, peak, reset_peak, resident, ticks};

const MAX_CONNECTIONS: usize = 10_000;

fn warnings(daemon: &Daemon) -> usize {
    daemon.log().lines().filter(|line| line.contains("WARN") || line.contains("ERROR")).count()
}

fn connect(daemon: &Daemon) -> TcpStream {
    TcpStream::connect(("127.0.0.1", daemon.port())).unwrap()
}

/// Returns the number of connections that the descriptor limit allows, at most [`MAX_CONNECTIONS`].
fn crowd_size() -> usize {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
    let most =
        limit.maximum.map_or(MAX_CONNECTIONS, |files| usize::try_from(files).unwrap().saturating_sub(500));
    assert!(most >= 1000, "`ulimit -Hn` is below 1500");
    MAX_CONNECTIONS.min(most)
}

/// Opens 10,000 connections, half of them movers that wait for work. The C server spins from 1024 connections
/// on.
#[test]
fn ten_thousand_connections_do_not_affect_other_peers() {
    let size = crowd_size();
    let daemon = Setup::default().start();
    let witness = Witness::start(&daemon);
    let before = resident(&daemon);
    reset_peak(&daemon);
    let mut crowd = Vec::new();
    for number in 0..size {
        let mut stream = connect(&daemon);
        if number % 2 == 0 {
            let text = format!(
                r#"{{"command": "ehlo", "id": "m{number}", "archive_ids": [5]}}{{"command": "recv", "max_bytes": 1048576}}"#
            );
            stream.write_all(text.as_bytes()).unwrap();
        }
        crowd.push(stream);
    }
    let connected = |status: &serde_json::Value| status["clients_connected"].as_u64().unwrap() as usize;
    daemon.wait_for_status("all peers are connected", |status| connected(status) >= size + 3);
    witness.assert_served(&daemon, "with 10,000 connections");
    // Queue as many requests as there are movers.
    let mut peer = daemon.peer();
    let work: Vec<_> = (1..=size as u32 / 2).map(|n| item_of(20, n, n.into(), 5, "")).collect();
    peer.ask_text(&format!(r#"{{"command": "queue", "hsm_action_items": [{}]}}"#, work.join(", ")));
    daemon.wait_for_status("all requests are dispatched", |status| {
        status["running_archive"].as_u64().unwrap_or(0) >= size as u64 / 2
    });
    witness.assert_served(&daemon, "with 10,000 connections and running requests");
    let grown = peak(&daemon).saturating_sub(before);
    assert!(grown < 160 * MIB, "memory grew by {} MiB for {size} connections", grown / MIB);
    drop(crowd);
    daemon.wait_for_status("all peers are disconnected", |status| connected(status) <= 6);
    witness.assert_served(&daemon, "after 10,000 connections");
    witness.end();
    assert!(warnings(&daemon) < 20, "{}", daemon.log());
}

/// Opens connections as fast as possible, and closes them immediately, resets them, or sends garbage first.
#[test]
fn connection_floods_do_not_affect_other_peers_or_fill_the_log() {
    let daemon = Setup::default().start();
    let witness = Witness::start(&daemon);
    let before = resident(&daemon);
    reset_peak(&daemon);
    std::thread::scope(|scope| {
        for kind in 0..3 {
            let daemon = &daemon;
            scope.spawn(move || {
                for _ in 0..3000 {
                    let mut stream = connect(daemon);
                    match kind {
                        0 => {}
                        1 => socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap(),
                        _ => drop(stream.write_all(b"GET / HTTP/1.1\r\n\r\n")),
                    }
                }
            });
        }
        witness.assert_served(&daemon, "during a flood");
    });
    witness.assert_served(&daemon, "after a flood");
    // Then flood the daemon with well-formed commands that have invalid items.
    let bad = r#"{"command": "queue", "hsm_action_items": [1, {}, {"hai_action": 99}]}"#.repeat(3000);
    let mut peer = daemon.peer();
    let mut reader = peer.stream.try_clone().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| std::io::copy(&mut reader, &mut std::io::sink()));
        peer.send(&bad);
        peer.half_close();
    });
    witness.assert_served(&daemon, "after invalid commands");
    witness.end();
    let grown = peak(&daemon).saturating_sub(before);
    assert!(grown < 32 * MIB, "memory grew by {} MiB", grown / MIB);
    let lines = warnings(&daemon);
    assert!((3..150).contains(&lines), "{lines} warnings were logged");
    // The daemon closes all descriptors of the flood.
    let files = || std::fs::read_dir(format!("/proc/{}/fd", daemon.pid().as_raw_nonzero())).unwrap().count();
    daemon.wait_for_status("the flood's descriptors are closed", |_| files() < 40);
}

/// At the descriptor limit, requests are still stored and the log stays short. New connections are accepted
/// once descriptors are free.
#[test]
fn requests_are_served_at_the_descriptor_limit() {
    let shell = Some("ulimit -n 320".to_owned());
    let daemon = Setup { shell, stored: true, ..Setup::default() }.start();
    let witness = Witness::start(&daemon);
    let crowd: Vec<TcpStream> = (0..600).map(|_| connect(&daemon)).collect();
    daemon.wait_for_event("connection_refused");
    witness.assert_served(&daemon, "at the limit");
    drop(crowd);
    daemon.wait_for_status("the excess connections are closed", |status| {
        status["clients_connected"].as_u64().unwrap() <= 5
    });
    let _late = daemon.mover("late");
    assert!(client(&daemon.status(), "late").is_some());
    witness.end();
    assert!(warnings(&daemon) < 10, "{}", daemon.log());
}

/// API clients wait while no descriptor is free, without flooding the log or spinning the CPU.
#[test]
fn the_api_waits_for_descriptors() {
    let shell = Some("ulimit -n 40".to_owned());
    let daemon = Setup { shell, ..Setup::default() }.start();
    let witness = Witness::start(&daemon);
    let crowd: Vec<TcpStream> = (0..60).map(|_| connect(&daemon)).collect();
    daemon.wait_for_event("connection_refused");
    let mut clients: Vec<UnixStream> =
        (0..20).map(|_| UnixStream::connect(daemon.dir().join("hsm.sock")).unwrap()).collect();
    for client in &mut clients {
        client.write_all(b"GET /api/v1/hsm/status HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").unwrap();
    }
    daemon.wait_for_event("accept_failed");
    witness.assert_served(&daemon, "without descriptors");
    witness.end();
    // Waiting for a second uses almost no CPU time. Only a busy loop fails this check, however loaded the
    // machine is.
    let before = ticks(&daemon);
    std::thread::sleep(Duration::from_secs(1));
    assert!(ticks(&daemon) - before < 60, "the daemon used {} CPU ticks", ticks(&daemon) - before);
    let lines = harness::log::events(&daemon.log(), "accept_failed").len();
    assert!(lines <= 3, "the error was logged {lines} times");
    drop(crowd);
    for client in &mut clients {
        let mut answer = [0; 12];
        client.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
        std::io::Read::read_exact(client, &mut answer).unwrap();
        assert_eq!(&answer, b"HTTP/1.1 200");
    }
}
