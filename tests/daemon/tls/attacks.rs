//! Unauthenticated and misbehaving TLS peers. They must not affect authenticated connections.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::SystemTime;

use coordinatool_cli::stream::Stream;
use coordinatool_tls::mover::Credentials;
use coordinatool_tls::pki::Role;
use coordinatool_tls::pki::authority::Request;
use harness::poll;
use harness::standalone::{Daemon, WAIT_LIMIT, item};

use super::site::{DAY, Peer, Site, foreign, status, tls_port, without_role};
use crate::observe::{stop_and_read_log, warnings};

const STATUS: &str = r#"{"command": "status"}"#;

/// Returns the daemon's resident memory in bytes.
fn memory(daemon: &Daemon) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/status", daemon.pid().as_raw_nonzero())).unwrap();
    let line = text.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
}

/// Sends raw bytes to `port` and returns everything that the daemon sends until it closes the connection.
fn raw(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    // The daemon may already have closed the connection.
    let _ = stream.write_all(bytes);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    answer
}

#[test]
fn unauthenticated_peers_are_rejected() {
    let site = Site::new();
    let daemon = site.daemon("");
    let port = tls_port(&daemon);
    let mut authenticated = Peer::connect(port, &site.certificate("m0", Role::Mover)).unwrap();
    let mut plain = daemon.peer();

    // Each side rejects a certificate from another authority.
    let other = foreign();
    let error = status(port, &other.certificate("m0", Role::Mover)).unwrap_err();
    assert!(error.starts_with("the server's certificate is not valid: "), "{error}");
    let Credentials::Certificate { certificate, key, .. } = other.certificate("m1", Role::Mover) else {
        panic!()
    };
    let trusting = Credentials::Certificate { authority: site.path("ca.crt"), certificate, key };
    let error = status(port, &trusting).unwrap_err();
    assert!(error.contains("rejected this client's certificate or key"), "{error}");

    // An expired certificate, and one that is not valid yet.
    let now = SystemTime::now();
    for (name, from) in [("past", now - 3 * DAY), ("future", now + DAY)] {
        let request = Request { from, valid: DAY, ..Request::new(name, Role::Admin) };
        let error = status(port, &site.issue(request)).unwrap_err();
        assert!(error.contains("rejected this client's certificate or key"), "{name}: {error}");
    }
    // An agent's certificate does not grant access to the daemon.
    assert!(status(port, &site.certificate("oss1", Role::Agent)).is_err());
    // A pre-shared key from another site.
    let error = status(port, &other.key("psk")).unwrap_err();
    assert!(error.contains("does not have this client's pre-shared key"), "{error}");

    // Input that is not TLS: the plaintext mover protocol, another protocol, random bytes and an empty
    // record.
    let noise: Vec<u8> = (0..4096u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let mut record = vec![22, 3, 1, 0xff, 0xff];
    record.extend_from_slice(&noise);
    // TLS 1.3 has no renegotiation, so a second plaintext hello is an ordinary error.
    let twice = [&[22, 3, 1, 0, 4, 0, 0, 0, 0][..], &[22, 3, 1, 0, 4, 0, 0, 0, 0]].concat();
    for bytes in
        [STATUS.as_bytes(), b"GET / HTTP/1.1\r\n\r\n", &noise, &record, &twice, b"\x16\x03\x01\x00\x00"]
    {
        let answer = raw(port, bytes);
        assert!(answer.len() < 64 && !answer.starts_with(b"{"), "{answer:?}");
    }
    // Many handshake messages of an unknown type. The daemon counts such failures instead of logging each
    // one.
    for _ in 0..50 {
        raw(port, &[22, 3, 1, 0, 4, 0x60, 0, 0, 0]);
    }
    assert!(warnings(&daemon.log()).len() < 10, "{}", daemon.log());
    // A TLS record sent to the plain port is rejected too.
    assert_eq!(raw(daemon.port(), &[22, 3, 1, 0, 4, 0, 0, 0, 0]), b"");

    assert!(authenticated.ask(STATUS).is_ok() && plain.ask_text(STATUS).contains("status"));
    assert!(status(port, &site.key("psk")).is_ok());

    let log = stop_and_read_log(daemon);
    assert!(log.contains("the peer is using TLS on the plain port"), "{log}");
}

/// A daemon that has only a pre-shared key rejects a client certificate, and both sides report the reason.
#[test]
fn unconfigured_credential_types_are_rejected() {
    let site = Site::new();
    let key = format!("tls on\ntls_port 0\npsk_file {}\n", site.path("psk").display());
    let daemon = harness::standalone::Setup::conf(&key).start();
    assert!(status(tls_port(&daemon), &site.key("psk")).is_ok());
    let error = status(tls_port(&daemon), &site.certificate("m0", Role::Mover)).unwrap_err();
    assert!(error.contains("or does not accept certificates"), "{error}");
    // The administrator key is not configured here, so it is rejected; it does not fall back to the mover
    // role.
    assert!(status(tls_port(&daemon), &site.key("admin.psk")).is_err());

    let log = stop_and_read_log(daemon);
    assert!(log.contains("the peer uses a certificate, but only pre-shared keys are configured"), "{log}");
}

/// A client trusts a daemon only if its certificate has the server role and the host name that the client
/// connected to.
#[test]
fn client_rejects_an_impersonated_daemon() {
    let site = Site::new();
    let local = || vec!["127.0.0.1".parse().unwrap()];
    let mover = site.certificate("m0", Role::Mover);
    for (name, request, want) in [
        (
            "agent certificate",
            Request { addresses: local(), ..Request::new("oss1", Role::Agent) },
            "does not have the role server",
        ),
        (
            "mover certificate",
            Request { addresses: local(), ..Request::new("m1", Role::Mover) },
            "extended key usage",
        ),
        ("certificate for another name", Request::new("mgmt9", Role::Server), "not valid for name"),
    ] {
        let file = request.name.clone();
        site.issue(request);
        let conf = site.conf("").replace("mgmt.", &format!("{file}."));
        let daemon = harness::standalone::Setup::conf(&conf).start();
        let error = status(tls_port(&daemon), &mover).unwrap_err();
        assert!(
            error.starts_with("the server's certificate is not valid: ") && error.contains(want),
            "{name}: {error}"
        );
    }
    // A daemon with a different pre-shared key is not trusted either.
    let theirs = foreign();
    let daemon = theirs.daemon("");
    let error = status(tls_port(&daemon), &site.key("psk")).unwrap_err();
    assert!(error.contains("does not have this client's pre-shared key"), "{error}");
}

#[test]
fn huge_certificates_and_slow_handshakes_do_not_affect_other_peers() {
    let site = Site::new();
    let daemon = site.daemon("");
    let port = tls_port(&daemon);
    let mut authenticated = Peer::connect(port, &site.certificate("m0", Role::Mover)).unwrap();
    let before = memory(&daemon);

    let names = |count: u32| (0..count).map(|i| format!("name-{i:06}.example.org")).collect::<Vec<_>>();
    let large = without_role(&site, "large", &names(2000));
    assert!(status(port, &large).unwrap_err().contains("rejected this client's certificate"));
    // A certificate chain of half a megabyte is rejected without being read.
    let one = std::fs::read_to_string(site.path("large.crt")).unwrap();
    std::fs::write(site.path("large.crt"), one.repeat(10)).unwrap();
    assert!(status(port, &large).is_err() && authenticated.ask(STATUS).is_ok());
    // Half of these connections send nothing, and the others send an incomplete hello.
    let idle: Vec<TcpStream> = (0..700)
        .map(|i| {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            if i % 2 == 0 {
                stream.write_all(&[22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3]).unwrap();
            }
            stream
        })
        .collect();
    // Other clients can connect while those handshakes are pending.
    for _ in 0..5 {
        assert!(status(port, &site.key("psk")).is_ok() && authenticated.ask(STATUS).is_ok());
    }
    // The daemon has closed the oldest of them. One that has sent nothing sees an EOF instead of a reset.
    idle[1].set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    assert_eq!((&idle[1]).read(&mut [0; 1]).unwrap(), 0);
    let grown = memory(&daemon).saturating_sub(before);
    assert!(grown < 64 << 20, "memory grew by {grown} bytes");
    drop(idle);
    assert!(status(port, &site.certificate("m1", Role::Mover)).is_ok());

    let log = stop_and_read_log(daemon);
    assert!(log.contains("more than 512 concurrent handshakes"), "{log}");
    assert!(log.contains("contains no role"), "{log}");
    assert!(log.contains(" and 1993 more"), "{log}");
    assert!(warnings(&log).iter().all(|line| line.len() < 1000), "{log}");
}

/// A peer that sends nothing after the TLS handshake is disconnected, as on the plain port.
#[test]
fn silent_tls_peer_is_disconnected() {
    let site = Site::new();
    let daemon = site.daemon("handshake_timeout_ms 300\n");
    let port = tls_port(&daemon);
    let mut silent = Peer::connect(port, &site.key("psk")).unwrap();
    assert_eq!(silent.receive().unwrap_err(), "closed");
    let hello = TcpStream::connect(("127.0.0.1", port)).unwrap();
    hello.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    assert_eq!((&hello).read(&mut [0; 64]).unwrap(), 0);
    // One thread runs all handshakes. Once it has completed another handshake, it has also logged the
    // timeout.
    poll(WAIT_LIMIT, || status(port, &site.key("psk")).ok()).expect("another peer is served");

    let log = stop_and_read_log(daemon);
    assert!(log.contains("refused: the handshake did not finish within 300ms"), "{log}");
}

/// Long messages in both directions, fragmented and pipelined messages, and half-closed connections work as
/// they do without TLS.
#[test]
fn protocol_is_the_same_over_tls() {
    let site = Site::new();
    let daemon = site.daemon("");
    let port = tls_port(&daemon);
    let mut admin = Peer::connect(port, &site.key("admin.psk")).unwrap();
    let items: Vec<String> = (1..=20_000).map(|i| item(20, i, i.into(), "tag=with some data")).collect();
    let queue = format!(r#"{{"command": "queue", "hsm_action_items": [{}]}}"#, items.join(", "));
    assert!(queue.len() > 4 << 20);
    assert_eq!(admin.ask(&queue).unwrap()["enqueued"], 20_000);
    let verbose = r#"{"command": "status", "verbose": 6}"#;
    let status = admin.ask(verbose).unwrap();
    assert_eq!(status["waiting_archive"].as_array().unwrap().len(), 20_000);
    let mut plain: serde_json::Value = serde_json::from_str(&daemon.peer().ask_text(verbose)).unwrap();
    let mut authenticated = status;
    for shown in [&mut plain, &mut authenticated] {
        // The client list includes the querying connection, so it differs between the two replies.
        shown.as_object_mut().unwrap().retain(|key, _| key != "clients" && key != "clients_connected");
    }
    assert_eq!(plain, authenticated);
    // A hundred commands in one write, then one command byte by byte.
    admin.send(&STATUS.repeat(100)).unwrap();
    for byte in STATUS.as_bytes().chunks(1) {
        admin.send(std::str::from_utf8(byte).unwrap()).unwrap();
    }
    for _ in 0..101 {
        assert_eq!(admin.receive().unwrap()["command"], "status");
    }
    // A peer that sends close_notify still gets its pending replies, whether it sends it in the same write as
    // the commands or later.
    let mut other = Peer::connect(port, &site.key("admin.psk")).unwrap();
    for (peer, same_write) in [(&mut admin, false), (&mut other, true)] {
        let Stream::Tls(stream) = &mut peer.stream else { panic!("the stream does not use TLS") };
        stream.conn.writer().write_all(STATUS.repeat(3).as_bytes()).unwrap();
        if !same_write {
            stream.flush().unwrap();
        }
        stream.conn.send_close_notify();
        stream.flush().unwrap();
        for _ in 0..3 {
            assert_eq!(peer.receive().unwrap()["command"], "status");
        }
        assert_eq!(peer.receive().unwrap_err(), "closed", "close_notify in the same write: {same_write}");
    }
}
