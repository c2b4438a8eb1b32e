//! Each known input that kills, aborts or hangs the C server.

use std::io::Write;
use std::net::Shutdown;

use harness::Peer;
use harness::standalone::{Daemon, EHLO, Setup, item, item_of};

use super::witness::{MIB, STATUS, attack};

const VERBOSE: &str = r#"{"command": "status", "verbose": 6}"#;

/// Sends bytes and ignores errors, because the daemon may have closed the connection.
fn send_ignoring_errors(peer: &mut Peer, bytes: &[u8]) {
    let _ = peer.stream.write_all(bytes);
}

fn peers_that_sent(daemon: &Daemon, texts: &[&str]) -> Vec<Peer> {
    let peers = texts.iter().map(|text| {
        let mut peer = daemon.peer();
        send_ignoring_errors(&mut peer, text.as_bytes());
        peer
    });
    peers.collect()
}

fn fill(daemon: &Daemon, count: u32) {
    let mut peer = daemon.peer();
    for first in (1..=count).step_by(1000) {
        let items: Vec<_> =
            (first..first + 1000).map(|n| item(20, n, n.into(), "tag=of some length")).collect();
        assert_eq!(peer.queue(&items), r#"{"command": "queue", "enqueued": 1000}"#);
    }
}

/// C: "SIGPIPE kills the server".
#[test]
fn daemon_survives_inputs_that_kill_c_with_sigpipe() {
    let daemon = Setup::default().start();
    fill(&daemon, 20_000);
    attack(
        &daemon,
        &[
            ("pipelined requests, then closed", 8 * MIB, &|daemon| {
                for _ in 0..50 {
                    send_ignoring_errors(&mut daemon.peer(), STATUS.repeat(500).as_bytes());
                }
                Vec::new()
            }),
            ("verbose status, half read, then reset", 16 * MIB, &|daemon| {
                for _ in 0..20 {
                    let mut peer = daemon.peer();
                    send_ignoring_errors(&mut peer, VERBOSE.repeat(3).as_bytes());
                    // Reset the connection instead of closing it, so that the daemon's next write fails
                    // immediately.
                    socket2::SockRef::from(&peer.stream).set_linger(Some(std::time::Duration::ZERO)).unwrap();
                }
                Vec::new()
            }),
            ("unread verbose status on open connections", 16 * MIB, &|daemon| {
                peers_that_sent(daemon, &[VERBOSE.repeat(60).as_str(); 20])
            }),
        ],
    );
}

/// The C server dies of "SIGABRT" or "SIGSEGV". Other such cases are tested elsewhere: a reconnect with a
/// pending cancel in `tests/hsm/defects.rs`, an unknown `hal_version` in the unit tests of the action list
/// parser, and name server failures in those of the daemon's name lookup.
#[test]
fn daemon_survives_inputs_that_abort_c() {
    let daemon = Setup::default().start();
    fill(&daemon, 20_000);
    let ehlo = |ids: &str| format!(r#"{{"command": "ehlo", "id": "odd", "archive_ids": [{ids}]}}"#);
    attack(
        &daemon,
        &[
            ("archive id 0 in a request", 4 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                let reply = peer.queue(&[item_of(20, 90_001, 90_001, 0, "")]);
                assert!(reply.starts_with(r#"{"command": "queue""#), "{reply}");
                vec![peer]
            }),
            ("invalid archive ids in ehlo", 4 * MIB, &|daemon| {
                ["0", "-1", "4294967296", "\"x\"", "null", "[]", "1e9", "1, 0"]
                    .map(|ids| {
                        let mut peer = daemon.peer();
                        let reply = peer.ask_text(&ehlo(ids));
                        assert!(reply.starts_with(r#"{"command": "ehlo""#), "{ids}: {reply}");
                        peer
                    })
                    .into()
            }),
            ("too many archive ids", 4 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                send_ignoring_errors(&mut peer, ehlo(&["1"; 5000].join(", ")).as_bytes());
                assert_eq!(peer.recv(), None);
                Vec::new()
            }),
            ("ehlo without id, then work", 4 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                assert_eq!(peer.ask_text(r#"{"command": "ehlo"}"#), EHLO);
                peer.work(r#", "max_archive": 1"#);
                vec![peer]
            }),
            (
                "verbose status of a long queue for many peers, half of which disconnect",
                16 * MIB,
                &|daemon| {
                    let mut peers = peers_that_sent(daemon, &[VERBOSE; 40]);
                    peers.truncate(20);
                    peers.retain_mut(|peer| peer.recv().unwrap().len() > 1 << 20);
                    assert_eq!(peers.len(), 20);
                    peers
                },
            ),
        ],
    );
}

/// C: "all other clients hang while connected".
#[test]
fn daemon_survives_inputs_that_hang_c() {
    let daemon = Setup::default().start();
    attack(
        &daemon,
        &[
            ("half an object", 4 * MIB, &|daemon| peers_that_sent(daemon, &[r#"{"command": "sta"#; 20])),
            ("white space", 4 * MIB, &|daemon| {
                peers_that_sent(daemon, &[" ", "\n", "\t\r\n ", &" ".repeat(1 << 16)])
            }),
            ("a newline after a message", 4 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                assert!(peer.ask_text(&format!("{STATUS}\n")).starts_with(r#"{"command": "status""#));
                vec![peer]
            }),
            ("JSON that is not an object", 4 * MIB, &|daemon| {
                peers_that_sent(daemon, &["3", "\"x\"", "nul", "[1, 2", "-"])
            }),
            ("a peer that has closed its sending half", 4 * MIB, &|daemon| {
                let peers = peers_that_sent(daemon, &[r#"{"command": "qu"#; 5]);
                peers.iter().for_each(|peer| peer.stream.shutdown(Shutdown::Write).unwrap());
                peers
            }),
            ("a slow writer", 4 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                for byte in STATUS.bytes().take(STATUS.len() - 1) {
                    send_ignoring_errors(&mut peer, &[byte]);
                }
                vec![peer]
            }),
            ("an incomplete message of 60 MB", 100 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                send_ignoring_errors(&mut peer, br#"{"command": "queue", "junk": ""#);
                let junk = "x".repeat(1 << 20);
                (0..60).for_each(|_| send_ignoring_errors(&mut peer, junk.as_bytes()));
                vec![peer]
            }),
            ("replies that are not read", 8 * MIB, &|daemon| {
                let texts = STATUS.repeat(2000);
                let peers = (0..10).map(|_| daemon.peer());
                let peers = peers.map(|mut peer| {
                    // Send as much as the socket accepts; the daemon eventually stops reading.
                    peer.stream.set_nonblocking(true).unwrap();
                    send_ignoring_errors(&mut peer, texts.as_bytes());
                    peer
                });
                peers.collect()
            }),
        ],
    );
}

/// Inputs that cause "hang + 2 GB memory" in the C server, and malformed inputs that it survives.
#[test]
fn daemon_survives_huge_and_malformed_messages() {
    let daemon = Setup::default().start();
    let wrong = [
        r#"{"command": "queue", "hsm_action_items": {"a": 1}}"#,
        r#"{"command": "queue", "hsm_action_items": [[[[1]]]]}"#,
        r#"{"command": "queue", "fsname": ["testfs0"], "hsm_action_items": [{"hai_fid": 3}]}"#,
        r#"{"command": "recv", "max_archive": "many", "max_bytes": {}}"#,
        r#"{"command": "recv", "max_archive": -5, "max_restore": -9223372036854775808, "max_bytes": -1}"#,
        r#"{"command": "done", "hai_cookie": -1, "hai_dfid": {"f_seq": -1, "f_oid": -1, "f_ver": -1}, "status": -99999}"#,
        r#"{"command": "done", "hai_cookie": 1e300, "hai_dfid": [], "status": null}"#,
        r#"{"command": "lock", "locked": {}}"#,
        r#"{"command": "status", "verbose": -9223372036854775808}"#,
        r#"{"command": "ehlo", "id": 3, "hai_list": 7, "archive_ids": "x"}"#,
        r#"{"command": "lease", "serial": -1}"#,
    ];
    attack(
        &daemon,
        &[
            // 30 MB of text. The C server needs 20 bytes of memory per input byte.
            ("a long array of numbers for requests", 50 * MIB, &|daemon| {
                let numbers = "1,".repeat(15 << 20);
                let mut peer = daemon.peer();
                let reply =
                    peer.ask_text(&format!(r#"{{"command": "queue", "hsm_action_items": [{numbers}1]}}"#));
                assert!(reply.contains(r#""status": -22"#), "{reply}");
                vec![peer]
            }),
            ("a string of 100 MB", 150 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                let junk = "x".repeat(100 << 20);
                let reply = peer.ask_text(&format!(r#"{{"command": "status", "junk": "{junk}"}}"#));
                assert!(reply.starts_with(r#"{"command": "status""#), "{reply}");
                vec![peer]
            }),
            ("deep nesting", 4 * MIB, &|daemon| {
                let mut peer = daemon.peer();
                send_ignoring_errors(&mut peer, format!(r#"{{"a": {}"#, "[".repeat(1_000_000)).as_bytes());
                assert_eq!(peer.recv(), None);
                Vec::new()
            }),
            ("wrong types and extreme numbers", 4 * MIB, &|daemon| peers_that_sent(daemon, &wrong)),
            ("malformed JSON", 4 * MIB, &|daemon| {
                peers_that_sent(
                    daemon,
                    &["{\"command\" \"status\"}", "{,}", "{\"a\": 01}", "{\"a\": \"\u{1}\"}", "\u{0}"],
                )
            }),
            ("noise", 4 * MIB, &|daemon| {
                let noise: Vec<u8> =
                    (0..1u32 << 20).map(|i| (i.wrapping_mul(2_654_435_761) >> 11) as u8).collect();
                noise.chunks(1 << 14).for_each(|part| send_ignoring_errors(&mut daemon.peer(), part));
                Vec::new()
            }),
            ("1000 idle peers", 16 * MIB, &|daemon| (0..1000).map(|_| daemon.peer()).collect()),
        ],
    );
}
