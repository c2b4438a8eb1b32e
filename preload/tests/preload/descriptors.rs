//! Tests of the library's descriptors in copytools that close them, run out of descriptors, or shut down.

use crate::rig::{ARCHIVE, Puppet, Server, item};

const QUIET: (&str, &str) = ("COORDINATOOL_VERBOSE", "off");

/// Unregistering must wake threads that are blocked in recv, because the copytool may join them next.
#[test]
fn unregister_wakes_all_threads_in_recv() {
    let server = Server::start();
    for round in 0..50 {
        let mut puppet = Puppet::start(&server.host(), &[QUIET]);
        puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
        let (mut peer, _) = server.accept_handshake();
        puppet.line("register");
        // Start two threads, because both must be woken.
        for _ in 0..2 {
            puppet.send_command("loop");
        }
        if round % 2 == 0 {
            peer.expect("recv");
        }
        assert_eq!(puppet.call("unregister"), 0);
        for _ in 0..2 {
            let mut line = puppet.line("loop");
            while line == "loop 0" {
                line = puppet.line("loop");
            }
            assert_eq!(line, format!("loop {}", -libc::ESHUTDOWN));
        }
        puppet.finish();
    }
}

/// A process can register only one copytool per file system at a time.
#[test]
fn a_file_system_has_one_copytool() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[QUIET]);
    let register = format!("register {} 0", puppet.mnt().display());
    puppet.send_command(&register);
    let (mut peer, _) = server.accept_handshake();
    assert_eq!(puppet.line("register"), "register 0");
    // The second registration fails without contacting the server.
    assert_eq!(puppet.call(&format!("register {}/../mnt 0", puppet.mnt().display())), -libc::EEXIST);
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("unregister"), 0);
    peer.wait_closed();
    puppet.send_command(&register);
    let (_peer, _) = server.accept_handshake();
    assert_eq!(puppet.line("register"), "register 0");
    puppet.finish();
}

/// If the copytool closes the descriptor from `llapi_hsm_copytool_get_fd`, recv must neither spin nor hang.
#[test]
fn a_closed_descriptor_is_replaced() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.line("register");
    assert_eq!(puppet.call("close-fd"), 0);
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    // Close the descriptor again while a thread is blocked in recv.
    puppet.send_command("loop");
    peer.expect("recv");
    assert_eq!(puppet.call("close-fd"), 0);
    assert_eq!(puppet.call("end 0 0"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
    peer.send(&serde_json::json!({"command": "done"}));
    // Start a second thread, so that a recv call is certain to use the new descriptor.
    puppet.send_command("loop");
    peer.work(1, &[item(ARCHIVE, 2, 2, "")]);
    puppet.line("list");
    puppet.finish();
}

/// The copytool closes all descriptors and opens its own files, which reuse the library's numbers. The
/// library must not write to those files or lose any request.
#[test]
fn reused_descriptor_numbers_are_not_written_to() {
    for ends_first in [true, false] {
        let server = Server::start();
        let mut puppet = Puppet::start(&server.host(), &[QUIET]);
        puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
        let (mut before, _) = server.accept_handshake();
        puppet.send_command("recv");
        before.expect("recv");
        before.work(1, &[item(ARCHIVE, 1, 1, ""), item(ARCHIVE, 2, 2, "")]);
        puppet.line("list");
        assert_eq!(puppet.call("begin 0"), 0);
        let witness = puppet.mnt().join("witness");
        puppet.call(&format!("close-all {}", witness.display()));
        before.wait_closed();
        if ends_first {
            assert_eq!(puppet.call("end 0 0"), 0);
        }
        puppet.send_command("loop");
        let (mut peer, ehlo) = server.accept_handshake();
        let mut claims = crate::rig::claimed(&ehlo);
        claims.sort_unstable();
        assert_eq!(claims, [1, 2]);
        if !ends_first {
            peer.expect("recv");
            assert_eq!(puppet.call("end 0 0"), 0);
        }
        assert_eq!(peer.expect("done")["hai_cookie"], 1);
        puppet.llapi_calls();
        assert_eq!(puppet.call("begin 1"), 0);
        let llapi_calls = puppet.llapi_calls();
        assert!(
            llapi_calls[0].ends_with("fds=1"),
            "the mount's descriptors were not reopened: {llapi_calls:?}"
        );
        assert_eq!(puppet.call("unregister"), 0);
        assert_eq!(std::fs::read(&witness).unwrap(), b"", "the library wrote to one of the copytool's files");
        puppet.finish();
    }
}

/// If no descriptor is available for reconnecting, the library retries and recv returns no error.
#[test]
fn running_out_of_descriptors_only_delays() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.line("register");
    puppet.send_command("loop");
    peer.expect("recv");
    let last = puppet.call("exhaust");
    assert!(last > 3);
    peer.close();
    assert!(puppet.call("register / 0") < 0, "registering must fail while no descriptor is available");
    puppet.call(&format!("relax {last}"));
    let (mut peer, _) = server.accept_handshake();
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    puppet.finish();
}

/// The copytool forks a child per request and waits for all of them without calling recv. All their records
/// must fit in the pipe. A default-size pipe holds about 900 records, which would cause a deadlock.
#[test]
fn many_children_can_complete_before_their_parent_reads() {
    const CHILDREN: u64 = 600;
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.send_command("recv");
    peer.expect("recv");
    let items: Vec<_> = (1..=CHILDREN).map(|n| item(ARCHIVE, n, n as u32, "")).collect();
    peer.work(1, &items);
    puppet.line("list");
    assert_eq!(puppet.call(&format!("fork-all {CHILDREN}")), 0);
    puppet.send_command("loop");
    let mut ended = std::collections::BTreeSet::new();
    while ended.len() < CHILDREN as usize {
        ended.insert(peer.expect("done")["hai_cookie"].as_u64());
    }
    puppet.finish();
}
