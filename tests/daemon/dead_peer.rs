//! A mover whose host disappears without closing its connection must not block its id.
//!
//! The tests run in a private network namespace (`unshare -n`), where an address can be made unreachable.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::process::Command;

use harness::standalone::{EHLO, Setup, item, item_of, oids};
use harness::{Peer, poll, wait_limit};
use socket2::{Domain, Socket, Type};

/// Returns true inside a private network namespace. Otherwise reruns the current test in one and returns
/// false.
fn in_own_network() -> bool {
    harness::rerun_in_namespaces(&["--net"], "ip link set lo up")
}

fn connect_from(source: Ipv4Addr, port: u16) -> Peer {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::V4(SocketAddrV4::new(source, 0)).into()).unwrap();
    socket.connect(&SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).into()).unwrap();
    Peer::on(socket.into())
}

/// The C server uses no TCP keepalive, so a half-open connection blocks the mover's id and the reconnecting
/// mover retries forever.
#[test]
fn unreachable_mover_can_reconnect_with_the_same_id() {
    if !in_own_network() {
        return;
    }
    let daemon = Setup::default().start();
    let mut first = connect_from(Ipv4Addr::new(127, 0, 0, 2), daemon.port());
    assert_eq!(first.ask_text(r#"{"command": "ehlo", "id": "m0"}"#), EHLO);
    assert_eq!(daemon.peer().queue(&[item(20, 1, 1, "")]), r#"{"command": "queue", "enqueued": 1}"#);
    assert_eq!(oids(&first.work("")), [1]);
    let gone = ["route", "add", "blackhole", "127.0.0.2/32", "table", "local"];
    assert!(Command::new("ip").args(gone).status().unwrap().success());
    let mut second = daemon.peer();
    let claim = format!(r#"{{"command": "ehlo", "id": "m0", "hai_list": [{}]}}"#, item(20, 1, 1, ""));
    assert_eq!(second.ask_text(&claim), EHLO);
    // The new connection counts as the same mover and keeps its running request.
    second.end(1, 1, 0);
    assert_eq!(daemon.status()["done_archive"], 1);
}

/// Hosts disappear while they receive a long reply, while they wait for work, and in the middle of a message.
/// The C server blocks until its reply is written and serves no other client meanwhile.
#[test]
fn unreachable_hosts_do_not_affect_other_clients() {
    const STATUS: &str = r#"{"command": "status"}"#;
    if !in_own_network() {
        return;
    }
    let daemon = Setup::default().start();
    let mut honest = daemon.mover("honest");
    for first in (1..20_000).step_by(1000) {
        let items: Vec<_> =
            (first..first + 1000).map(|n| item_of(20, n, n.into(), 9, "tag=a long enough tag")).collect();
        daemon.peer().queue(&items);
    }
    let connect = || connect_from(Ipv4Addr::new(127, 0, 0, 2), daemon.port());
    let mut gone = Vec::new();
    for number in 0..30 {
        let mut peer = connect();
        match number % 3 {
            0 => peer.send(&r#"{"command": "status", "verbose": 6}"#.repeat(20)),
            1 => {
                let ehlo = format!(r#"{{"command": "ehlo", "id": "m{number}", "archive_ids": [3]}}"#);
                assert_eq!(peer.ask_text(&ehlo), EHLO);
                peer.send(r#"{"command": "recv", "max_bytes": 1048576}"#);
            }
            _ => peer.send(r#"{"command": "queue", "hsm_action_items": [{"#),
        }
        gone.push(peer);
    }
    let route = ["route", "add", "blackhole", "127.0.0.2/32", "table", "local"];
    assert!(Command::new("ip").args(route).status().unwrap().success());
    for n in 1..=50 {
        // Requests dispatched to the unreachable movers are requeued once their connections are found to be
        // dead.
        daemon.peer().queue(&[item_of(20, 30_000 + n, 30_000 + u64::from(n), 3, "")]);
        assert!(daemon.peer().ask_text(STATUS).starts_with(r#"{"command": "status""#));
    }
    assert_eq!(honest.work(r#", "max_archive": 5"#)["hsm_action_list"]["list"].as_array().unwrap().len(), 5);
    // One of the movers reconnects from another address. Under load, the probe of its old connection can end
    // before the kernel gives up. The mover then retries, as real movers do.
    let back = poll(wait_limit(), || {
        let mut peer = daemon.peer();
        (peer.ask_text(r#"{"command": "ehlo", "id": "m1", "archive_ids": [3]}"#) == EHLO).then_some(peer)
    });
    let mut back = back.expect("the daemon accepts the mover again");
    assert!(!oids(&back.work("")).is_empty());
    assert_eq!(daemon.log().matches("panicked").count(), 0);
}
