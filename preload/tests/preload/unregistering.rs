//! Tests of restores that are still running when their copytool unregisters.
//!
//! Another mover gets such a restore. A progress report would bind it to this one, and a failure would end it. Either
//! fails the read that waits for the restore.

use crate::rig::{Peer, Puppet, RESTORE, Server, claimed, item};

const LEASE_MS: u64 = 600_000;

/// Starts a copytool that has received three restores, and has a thread in recv.
fn with_restores(server: &Server) -> (Puppet, Peer) {
    let mut puppet = Puppet::start(&server.host(), &[]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut peer, _) = server.accept_handshake_with_lease(LEASE_MS, &[]);
    puppet.line("register");

    assert_eq!(puppet.call("loop"), 0);
    peer.expect("recv");
    peer.work(1, &[1, 2, 3].map(|number| item(RESTORE, number.into(), number, "")));
    puppet.line("list");
    (puppet, peer)
}

/// The call that frees an action. Its cookie matches no request.
fn withheld_end(oid: u32, errno: i32) -> String {
    format!("end cookie=0xffffffffffffffff oid={oid:#x} flags=0 errval={errno}")
}

/// `lhsmtool_posix` unregisters in its handler of SIGTERM, while its other threads keep running.
#[test]
fn no_thread_reports_a_restore_after_its_process_has_unregistered() {
    let server = Server::start();
    let (mut puppet, _peer) = with_restores(&server);
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("begin 1"), 0);
    assert_eq!(puppet.call("unregister-copy"), 0);
    puppet.llapi_calls();

    assert_eq!(puppet.call("progress 0 4096"), -libc::ECANCELED);
    assert_eq!(puppet.call("begin 2"), -libc::ESHUTDOWN);
    assert_eq!(puppet.call("begin-error 2"), -libc::ESHUTDOWN);
    assert_eq!(puppet.call(&format!("end 0 {}", libc::ECANCELED)), 0);
    assert_eq!(puppet.call("end 1 0"), 0);

    assert_eq!(puppet.llapi_calls(), [withheld_end(1, libc::ECANCELED), withheld_end(2, libc::ESTALE)]);
    puppet.finish();
}

#[test]
fn no_child_reports_a_restore_after_its_parent_has_unregistered() {
    let server = Server::start();
    let (mut puppet, _peer) = with_restores(&server);
    assert_eq!(puppet.call("fork-stop 0"), 0);
    assert_eq!(puppet.call("unregister"), 0);
    puppet.llapi_calls();

    assert_eq!(puppet.call("fork-continue"), 0);
    assert_eq!(puppet.llapi_calls(), [withheld_end(1, libc::EINTR)]);
    puppet.finish();
}

/// The child keeps running, so its parent does not take the restore for an orphan.
#[test]
fn the_restore_of_a_child_that_has_unregistered_goes_back_to_the_daemon() {
    let server = Server::start();
    let (mut puppet, _peer) = with_restores(&server);
    assert_eq!(puppet.call("fork-stop 0 1"), 0);
    assert_eq!(puppet.llapi_calls().last(), Some(&withheld_end(1, libc::EINTR)));

    let (_peer, ehlo) = server.accept_handshake_with_lease(LEASE_MS, &[]);
    assert_eq!(claimed(&ehlo), [2, 3]);
    assert_eq!(puppet.call("fork-continue"), 0);
    puppet.finish();
}
