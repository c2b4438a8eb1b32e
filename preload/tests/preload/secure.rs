//! Tests of the cases in which TLS matters: forks, and servers without TLS.

use crate::rig::{ARCHIVE, Puppet, Server, item};
use coordinatool_tls::mover::psk;

/// Creates a pre-shared key. Returns its temporary directory and its path.
fn key() -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("psk");
    psk::create(&path).unwrap();
    let path = path.to_str().unwrap().to_owned();
    (directory, path)
}

/// A forked child completes a request, and the parent reports it over its TLS connection.
#[test]
fn a_forked_child_needs_no_connection() {
    let (_directory, key) = key();
    let server = Server::start();
    let host = crate::rig::tls::start_proxy(server.host(), key.as_ref());
    let mut puppet = Puppet::start(&host, &[("COORDINATOOL_TLS", "on"), ("COORDINATOOL_PSK_FILE", &key)]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut peer, _) = server.accept_handshake();
    puppet.line("register");
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("fork-end 0 0"), 0);
    puppet.send_command("recv");
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 2, 2, "")]);
    puppet.line("list");
    puppet.finish();
}

/// After a registered copytool daemonizes, two processes have the TLS session's keys, so neither may use the
/// session. The child opens its own connection.
#[test]
fn a_daemon_makes_its_own_connection() {
    let (_directory, key) = key();
    let server = Server::start();
    let host = crate::rig::tls::start_proxy(server.host(), key.as_ref());
    let mut puppet = Puppet::start(&host, &[("COORDINATOOL_TLS", "on"), ("COORDINATOOL_PSK_FILE", &key)]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut before, _) = server.accept_handshake();
    puppet.line("register");
    assert_eq!(puppet.call("daemon"), 0);
    puppet.send_command("recv");
    let (mut peer, _) = server.accept_handshake();
    before.wait_closed();
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("end 0 0"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
}

/// A server without TLS closes the connection or replies in plain text. The copytool still starts and keeps
/// retrying.
#[test]
fn a_server_without_tls_is_tried_again() {
    let (_directory, key) = key();
    let server = Server::start();
    let env = [("COORDINATOOL_TLS", "on"), ("COORDINATOOL_PSK_FILE", key.as_str())];
    let mut puppet = Puppet::start(&server.host(), &env);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    for answer in [&b""[..], b"{\"command\": \"ehlo\"}", b"HTTP/1.1 400 Bad Request\r\n\r\n"] {
        let mut peer = server.accept();
        peer.send_raw(answer);
        if answer.is_empty() {
            peer.close();
        } else {
            peer.wait_closed();
        }
    }
    puppet.line("register");
    puppet.finish();
}
