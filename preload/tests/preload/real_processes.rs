//! Tests of the library in real copytool processes against a scripted server.

use crate::rig::*;
use serde_json::json;

/// Runs one request from registration to `done`. The C library 0.4 truncates the cookie in `done` to 32 bits,
/// so the request stays running forever, and its `get_fd` returns -EINVAL.
#[test]
fn an_archive_from_recv_to_done_keeps_all_bits_of_its_cookie() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[("COORDINATOOL_MAX_ARCHIVE", "3")]);
    puppet.send_command(&format!("register {} 0 1 2", puppet.mnt().display()));
    let (mut peer, ehlo) = server.accept_handshake();
    assert_eq!(puppet.line("register"), "register 0");
    assert_eq!((&ehlo["id"], &ehlo["fsname"]), (&json!("m0"), &json!("testfs0")));
    assert_eq!(ehlo["archive_ids"], json!([1, 2]));
    assert!(ehlo.get("hai_list").is_none(), "{ehlo}");
    puppet.send_command("recv");
    let recv = peer.expect("recv");
    assert_eq!(
        (&recv["max_archive"], &recv["max_restore"], &recv["max_bytes"]),
        (&json!(3), &json!(-1), &json!(1048576))
    );
    let cookie = 0x1_6b00_d4d5u64;
    peer.work(1, &[item(ARCHIVE, cookie, 29, "tag=a")]);
    let list = puppet.line("list");
    assert_eq!(
        list,
        "list fs=testfs0 archive=1 flags=0 count=1 size=120 [0 action=20 cookie=0x16b00d4d5 oid=0x1d len=80 \
         data=7461673d61000000] end=120"
    );
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("progress 0 4096"), 0);
    assert_eq!(puppet.call("end 0 0"), 0);
    let done = peer.expect("done");
    assert_eq!(
        (done["hai_cookie"].as_u64(), &done["hai_dfid"], &done["status"]),
        (Some(cookie), &fid(29), &json!(0))
    );
    let llapi_calls = puppet.llapi_calls();
    assert!(
        llapi_calls[0].starts_with("begin cookie=0x16b00d4d5 fid=0x200000402:0x1d action=20 error=0 mnt=/"),
        "{llapi_calls:?}"
    );
    assert!(llapi_calls[0].ends_with("fds=1"), "{llapi_calls:?}");
    assert_eq!(
        llapi_calls[1..],
        [
            "progress cookie=0x16b00d4d5 oid=0x1d length=4096",
            "end cookie=0x16b00d4d5 oid=0x1d flags=0 errval=0"
        ]
    );
    assert!(puppet.call("getfd") > 2);
    assert_eq!(puppet.call("unregister"), 0);
    assert_eq!(puppet.call("unregister"), -libc::EINVAL);
    puppet.finish();
}

/// The status in `done` is the copytool's error, or else the MDT's result for the completion. It is ENOENT if
/// the MDT rejected the copytool's error too.
#[test]
fn a_rejected_completion_is_reported_with_its_errno() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[1, 2, 3, 4].map(|number: u32| item(ARCHIVE, number.into(), number, "")));
    puppet.line("list");
    for (item, errval, real, want) in [(0, 0, -16, 16), (1, 5, 0, 5), (2, -1, 0, 1), (3, 5, -2, 2)] {
        assert_eq!(puppet.call(&format!("set PUPPET_END {real}")), 0);
        assert_eq!(puppet.call(&format!("begin {item}")), 0);
        assert_eq!(puppet.call(&format!("end {item} {errval}")), real);
        assert_eq!(peer.expect("done")["status"], want);
        peer.send(&json!({"command": "done"}));
    }
    puppet.finish();
}

/// lemur registers with O_NONBLOCK, polls the descriptor, calls recv until EAGAIN, and uses `hai_len - 72` as
/// the data length. It cannot run with the C library 0.4, which ignores `rfd_flags` and returns -EINVAL from
/// `get_fd`.
#[test]
fn a_non_blocking_copytool_polls_its_descriptor() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[]);
    puppet.send_command(&format!("register {} {}", puppet.mnt().display(), libc::O_NONBLOCK));
    let (mut peer, _) = server.accept_handshake();
    puppet.line("register");
    // The library requests work although no thread is in recv.
    peer.expect("recv");
    while puppet.call("poll 0") == 1 {
        assert_eq!(puppet.call("recv"), -libc::EAGAIN);
    }
    peer.work(1, &[item(ARCHIVE, 1, 1, "0123456789")]);
    assert_eq!(puppet.call("poll -1"), 1);
    puppet.send_command("recv");
    let list = puppet.line("list");
    assert!(list.contains("len=82 data=30313233343536373839] end=128"), "{list}");
    peer.expect("recv");
    assert_eq!(puppet.call("recv"), -libc::EAGAIN);
    peer.work(1, &[item(ARCHIVE, 2, 2, "")]);
    assert_eq!(puppet.call("poll -1"), 1);
    puppet.send_command("recv");
    puppet.line("list");
    puppet.finish();
}

/// The copytool acknowledges a cancel, as lhsmtool_cmd does, and then also completes the cancelled action.
/// The C library 0.4 aborts the copytool (SIGABRT) at the second completion.
#[test]
fn a_cancel_and_the_cancelled_action_are_both_acknowledged() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.send_command("loop");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 7, 7, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    peer.expect("recv");
    peer.work(1, &[item(CANCEL, 7, 7, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin-error 1"), 0);
    assert_eq!(puppet.call("end 1 0"), 0);
    peer.expect("recv");
    // The cancel is reported as ECANCELED, because the MDT would treat a success as the archive's success.
    assert_eq!(peer.expect("done")["status"], libc::ECANCELED);
    peer.send(&json!({"command": "done"}));
    assert_eq!(puppet.call("end 0 125"), 0);
    assert_eq!(peer.expect("done")["status"], libc::ECANCELED);
    peer.send(&json!({"command": "done"}));
    puppet.finish();
}

/// Returns a copytool that holds a REMOVE (item 0) and its cancel (item 1), and has begun neither.
fn with_remove_and_cancel(server: &Server) -> (Puppet, Peer) {
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.send_command("loop");
    for action in [REMOVE, CANCEL] {
        peer.expect("recv");
        peer.work(1, &[item(action, 7, 7, "")]);
        puppet.line("list");
    }
    peer.expect("recv");
    (puppet, peer)
}

#[test]
fn a_remove_does_not_begin_after_its_cancel_was_acknowledged() {
    let server = Server::start();
    let (mut puppet, mut peer) = with_remove_and_cancel(&server);
    assert_eq!(puppet.call("begin-error 1"), 0);
    assert_eq!(puppet.call("end 1 0"), 0);
    assert_eq!(puppet.call("begin 0"), -libc::ECANCELED);
    assert_eq!(peer.expect("done")["status"], libc::ECANCELED);
    puppet.finish();
}

#[test]
fn the_cancel_of_a_running_remove_is_not_acknowledged_to_the_mdt() {
    let server = Server::start();
    let (mut puppet, mut peer) = with_remove_and_cancel(&server);
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("begin-error 1"), 0);
    assert_eq!(puppet.call("end 1 0"), 0);
    assert_eq!(peer.expect("done")["goes_on"], 1);
    assert_eq!(puppet.call("end 0 0"), 0);
    assert_eq!(peer.expect("done")["status"], 0);
    let llapi_calls = puppet.llapi_calls();
    let ends: Vec<_> = llapi_calls.iter().filter(|line| line.starts_with("end cookie=0x7 ")).collect();
    assert_eq!(ends, ["end cookie=0x7 oid=0x7 flags=0 errval=0"]);
    puppet.finish();
}

/// The server disconnects before it acknowledges a completion. The C library 0.4 loses such a completion,
/// because it has already deleted the item, and the server then runs the request again.
#[test]
fn unacknowledged_completions_are_claimed_and_resent() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.send_command("loop");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "x"), item(ARCHIVE, 2, 2, ""), item(ARCHIVE, 3, 3, "")]);
    puppet.line("list");
    peer.expect("recv");
    for i in 0..3 {
        assert_eq!(puppet.call(&format!("begin {i}")), 0);
    }
    assert_eq!(puppet.call("end 0 0"), 0);
    assert_eq!(puppet.call("end 1 5"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
    assert_eq!(peer.expect("done")["hai_cookie"], 2);
    peer.send(&json!({"command": "done"}));
    peer.close();
    let (mut peer, ehlo) = server.accept_handshake();
    // The acknowledgement of the first completion may have been lost with the connection.
    let claims = claimed(&ehlo);
    assert!(claims == [2, 3] || claims == [1, 2, 3] || claims == [3, 1, 2] || claims == [3, 2], "{ehlo}");
    assert_eq!(ehlo["hai_list"][0]["hai_extent_length"], -1);
    let mut again = Vec::new();
    while again.last() != Some(&json!(2)) {
        let done = peer.expect("done");
        peer.send(&json!({"command": "done"}));
        again.push(done["hai_cookie"].clone());
    }
    assert_eq!(again.len(), claims.len() - 1);
    peer.expect("recv");
    assert_eq!(puppet.call("end 2 0"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 3);
    puppet.finish();
}

/// A forked child may complete an action that its parent began, or run a whole action itself.
#[test]
fn a_forked_child_may_begin_and_end() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, ""), item(REMOVE, 2, 2, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("fork-end 0 0"), 0);
    assert_eq!(puppet.call("fork-work 1 3"), 0);
    puppet.send_command("loop");
    assert_eq!((peer.expect("done")["hai_cookie"].as_u64()), Some(1));
    let second = peer.expect("done");
    assert_eq!((second["hai_cookie"].as_u64(), second["status"].as_i64()), (Some(2), Some(3)));
    // The parent has dropped its entry for the first request, so that request can begin again.
    peer.send(&json!({"command": "done"}));
    peer.send(&json!({"command": "done"}));
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 2"), 0);
    puppet.finish();
}

/// After the parent exits, no process reports the child's requests, and the parent's successor does not claim
/// them. The server reassigns them, so the child must stop regardless of the remaining lease. A successful
/// completion still reaches the MDT.
#[test]
fn a_child_stops_when_its_parent_is_gone() {
    for (lease_ms, progress, withheld) in [(600_000, -libc::ECANCELED, "0xffffffffffffffff"), (0, 0, "0x1")] {
        let server = Server::start();
        let mut puppet = Puppet::start(&server.host(), &[]);
        puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
        let (mut peer, _) = server.accept_handshake_with_lease(lease_ms, &[]);
        puppet.send_command("recv");
        peer.expect("recv");
        peer.work(1, &[item(ARCHIVE, 1, 1, ""), item(ARCHIVE, 2, 2, "")]);
        puppet.line("list");
        assert_eq!(puppet.call("begin 0"), 0);
        assert_eq!(puppet.call("begin 1"), 0);
        // The parent exits, and the child reads the following commands.
        puppet.send_command("daemon");
        assert_eq!(puppet.exit(), Some(0));
        puppet.llapi_calls();
        assert_eq!(puppet.call("progress 0 10"), progress, "lease of {lease_ms} ms");
        puppet.llapi_calls();
        assert_eq!(puppet.call("end 0 125"), 0);
        assert_eq!(puppet.llapi_calls(), [format!("end cookie={withheld} oid=0x1 flags=0 errval=125")]);
        assert_eq!(puppet.call("end 1 0"), 0);
        assert_eq!(puppet.llapi_calls(), ["end cookie=0x2 oid=0x2 flags=0 errval=0"]);
    }
}

/// Progress must use the file's own FID. A report with the volatile file's FID would bind the restore to this
/// mover.
#[test]
fn progress_of_a_restore_does_not_bind_it() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[item(RESTORE, 9, 5, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    puppet.llapi_calls();
    assert_eq!(puppet.call("progress 0 4096"), 0);
    assert_eq!(puppet.llapi_calls(), ["ioctl progress cookie=0x9 fid=0x200000402:0x5 length=4096"]);
    for errno in [libc::ECANCELED, libc::ENOENT] {
        puppet.call(&format!("set PUPPET_PROGRESS {}", -errno));
        assert_eq!(puppet.call("progress 0 0"), -errno);
    }
    assert_eq!(puppet.call("end 0 0"), 0);
    // The `done` uses the data FID that the daemon originally sent.
    assert_eq!(peer.expect("done")["hai_dfid"], fid(5));
    puppet.finish();
}

/// After a reconnect, the request belongs to another mover. This mover stops it, and its result does not
/// reach the MDT.
#[test]
fn a_refused_request_is_stopped_without_a_report_to_the_mdt() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut peer, _) = server.accept_handshake_with_lease(600_000, &[]);
    puppet.send_command("loop");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, ""), item(ARCHIVE, 2, 2, ""), item(ARCHIVE, 3, 3, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("begin 1"), 0);
    peer.expect("recv");
    peer.close();
    let refused = [1, 3].map(|n| json!({"hai_cookie": n, "hai_fid": fid(n)}));
    let (mut peer, ehlo) = server.accept_handshake_with_lease(600_000, &refused);
    assert_eq!(claimed(&ehlo), [1, 2, 3]);
    // This `recv` proves that the library has processed the `ehlo` reply.
    peer.expect("recv");
    puppet.llapi_calls();
    assert_eq!(puppet.call("progress 0 10"), -libc::ECANCELED);
    assert_eq!(puppet.call("end 0 125"), 0);
    assert_eq!(puppet.call("begin 2"), -libc::ECANCELED);
    assert_eq!(puppet.call("begin-error 2"), -libc::ECANCELED);
    assert_eq!(puppet.llapi_calls(), ["end cookie=0xffffffffffffffff oid=0x1 flags=0 errval=125"]);
    assert_eq!(puppet.call("progress 1 10"), 0);
    assert_eq!(puppet.call("end 1 0"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 2);
    // The other mover failed, so the server dispatches the request to this mover again.
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 3"), 0);
    assert_eq!(puppet.call("end 3 0"), 0);
    peer.expect("recv");
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
    puppet.finish();
}

/// Once the lease of a disconnected mover expires, it begins no request, stops running ones at their next
/// progress report, and returns them.
#[test]
fn an_expired_lease_stops_the_mover() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut peer, _) = server.accept_handshake_with_lease(1500, &[]);
    puppet.send_command("loop");
    peer.expect_renewing("recv", 1500);
    peer.work(1, &[item(ARCHIVE, 1, 1, ""), item(ARCHIVE, 2, 2, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("progress 0 10"), 0);
    peer.expect_renewing("recv", 1500);
    peer.close();
    // The server no longer replies. Progress succeeds until the lease expires, and always fails afterwards.
    while puppet.call("progress 0 10") == 0 {}
    assert_eq!(puppet.call("progress 0 10"), -libc::ECANCELED);
    assert_eq!(puppet.call("begin 1"), -libc::ECANCELED);
    puppet.llapi_calls();
    assert_eq!(puppet.call("end 0 125"), 0);
    assert_eq!(puppet.llapi_calls(), ["end cookie=0xffffffffffffffff oid=0x1 flags=0 errval=125"]);
    // After reconnecting, the mover claims neither request, so the server can reassign them.
    loop {
        let mut peer = server.accept();
        let ehlo = peer.expect("ehlo");
        if claimed(&ehlo).is_empty() {
            break;
        }
        // This `ehlo` was sent before the requests were abandoned.
        peer.close();
    }
    puppet.finish();
}

/// In a single-threaded copytool, progress reports renew the lease during a long copy.
#[test]
fn progress_renews_the_lease() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut peer, _) = server.accept_handshake_with_lease(3000, &[]);
    puppet.send_command("recv");
    peer.expect_renewing("recv", 3000);
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    let mut renewed = 0;
    peer.nonblocking(true);
    while renewed < 4 {
        assert_eq!(puppet.call("progress 0 10"), 0);
        while let Some(message) = peer.try_receive() {
            assert_eq!(message["command"], "lease");
            renewed += 1;
            peer.send(&json!({"command": "lease", "serial": message["serial"], "lease_ms": 3000}));
        }
    }
    puppet.finish();
}

/// The first of two configured servers is down.
#[test]
fn servers_are_tried_in_turn() {
    let gone = Server::start().host();
    let server = Server::start();
    let mut puppet = Puppet::start(&format!("{gone},{}", server.host()), &[]);
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (peer, _) = server.accept_handshake();
    assert_eq!(puppet.line("register"), "register 0");
    puppet.send_command("loop");
    peer.close();
    server.accept_handshake();
    puppet.finish();
}

/// The mover starts without a server and gets work later, whereas the C library 0.4 blocks in register. A
/// name that does not exist is a configuration error in both.
#[test]
fn register_succeeds_without_a_server() {
    let late = Server::start();
    let host = late.host();
    drop(late);
    let mut puppet = Puppet::start(&host, &[("COORDINATOOL_VERBOSE", "off")]);
    puppet.register(0, "");
    puppet.send_command("loop");
    let server = Server::at(&host);
    let (mut peer, _) = server.accept_handshake();
    peer.expect("recv");
    puppet.finish();
    let mut puppet = Puppet::start("127.0.0.1:no-such-service", &[("COORDINATOOL_VERBOSE", "off")]);
    let line = format!("register {} 0", puppet.mnt().display());
    assert_eq!(puppet.call(&line), -libc::EIO);
    assert_eq!(puppet.call("register /nowhere 0"), -libc::ENOENT);
    let line = format!("register {} 0 1 -1", puppet.mnt().display());
    assert_eq!(puppet.call(&line), -libc::EINVAL);
    puppet.finish();
}

/// Copytools unregister and call `_exit` in their SIGTERM handler, regardless of what their other threads are
/// doing.
#[test]
fn unregister_in_a_signal_handler_stops_a_busy_copytool() {
    for round in 0..20 {
        let server = Server::start();
        let mut puppet = Puppet::start(&server.host(), &[("COORDINATOOL_VERBOSE", "off")]);
        puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
        let (mut peer, _) = server.accept_handshake();
        puppet.line("register");
        assert_eq!(puppet.call("handle"), 0);
        puppet.send_command("loop");
        peer.expect("recv");
        let items: Vec<_> = (1..=2000).map(|n| item(ARCHIVE, n, n as u32, "")).collect();
        peer.work(1, &items);
        puppet.line("list");
        if round > 0 {
            assert_eq!(puppet.call("work 0"), 0);
            assert_eq!(puppet.call("work 1000"), 0);
            peer.expect("recv");
            for _ in 0..round {
                peer.expect("done");
                peer.send(&json!({"command": "done"}));
            }
        }
        // SAFETY: the process is our child and has not been reaped.
        unsafe { libc::kill(puppet.pid(), libc::SIGTERM) };
        assert_eq!(puppet.exit(), Some(7), "round {round}");
    }
}

/// The server repeatedly dies while threads report completions. There must be no SIGPIPE, and every
/// completion must arrive eventually. The C library 0.4 uses plain `write`, so a server restart can kill the
/// mover.
#[test]
fn repeated_server_failures_lose_no_completion() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[("COORDINATOOL_VERBOSE", "off")]);
    puppet.send_command("loop");
    peer.expect("recv");
    let items: Vec<_> = (1..=1000).map(|n| item(ARCHIVE, n, n as u32, "")).collect();
    peer.work(1, &items);
    puppet.line("list");
    puppet.send_command("work 0");
    let mut known = std::collections::BTreeSet::new();
    let mut rounds = 0;
    while known.len() < 1000 {
        // The server reads some completions, acknowledges half of them, and dies without reading the rest.
        for n in 0..400 {
            let message = peer.receive();
            if message["command"] == "done" {
                known.insert(message["hai_cookie"].as_u64().unwrap());
                if n % 2 == 0 {
                    peer.send(&json!({"command": "done"}));
                }
            }
            if known.len() == 1000 {
                break;
            }
        }
        if known.len() == 1000 {
            break;
        }
        drop(peer);
        rounds += 1;
        let (next, ehlo) = server.accept_handshake();
        peer = next;
        // The mover must claim every unreported request, so that it is not run again.
        for cookie in (1..=1000u64).filter(|cookie| !known.contains(cookie)) {
            assert!(claimed(&ehlo).contains(&cookie), "cookie {cookie} was not claimed");
        }
    }
    assert!(rounds > 0);
    puppet.finish();
}

/// lhsmtool_posix calls neither begin nor end if the file to restore no longer exists. With the C library
/// 0.4, the `max_restore` slot then leaks until the mover reconnects.
#[test]
fn a_request_dropped_for_a_missing_file_fails() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[("COORDINATOOL_BEGIN_TIMEOUT", "50")]);
    std::fs::write(puppet.mnt().join(".lustre/fid/0x200000402:0x2:0x0"), "").unwrap();
    puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
    let (mut peer, _) = server.accept_handshake();
    puppet.send_command("loop");
    peer.expect("recv");
    peer.work(1, &[item(RESTORE, 1, 1, ""), item(RESTORE, 2, 2, ""), item(REMOVE, 3, 3, "")]);
    puppet.line("list");
    peer.expect("recv");
    let done = peer.expect("done");
    assert_eq!((done["hai_cookie"].as_u64(), done["status"].as_i64()), (Some(1), Some(2)));
    peer.send(&json!({"command": "done"}));
    // A late begin of the dropped request is rejected, but the other requests can still begin.
    assert_eq!(puppet.call("begin 0"), -libc::ECANCELED);
    assert_eq!(puppet.call("begin 1"), 0);
    assert_eq!(puppet.call("begin 2"), 0);
    let mut llapi_calls = puppet.llapi_calls();
    while llapi_calls.len() < 3 {
        llapi_calls.extend(puppet.llapi_calls());
    }
    llapi_calls.sort();
    assert_eq!(llapi_calls.len(), 3, "{llapi_calls:?}");
    assert_eq!(llapi_calls[2], "ioctl end cookie=0x1 oid=0x1 errval=2");
    puppet.finish();
}

/// The copytool daemonizes after it has registered.
#[test]
fn a_copytool_may_become_a_daemon() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[]);
    puppet.line("register");
    assert_eq!(puppet.call("daemon"), 0);
    puppet.send_command("recv");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("end 0 0"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
}

/// Calls without a registration, and calls with another library's handle, pass through to liblustreapi.
#[test]
fn foreign_handles_pass_through() {
    let mut puppet = Puppet::start("127.0.0.1", &[]);
    puppet.send_command("misuse");
    assert_eq!(puppet.line("misuse"), "misuse -22 -22 -22 -22 -22 -22 -22 0 -22 0 -22 -22 0");
    let llapi_calls = puppet.llapi_calls();
    assert_eq!(llapi_calls[..2], ["real unregister", "real recv"]);
    assert!(llapi_calls[2].starts_with("begin cookie=0x4d"), "{llapi_calls:?}");
    assert_eq!(
        llapi_calls[3..],
        ["progress cookie=0x4d oid=0 length=0", "end cookie=0x4d oid=0 flags=0 errval=0"]
    );
    puppet.finish();
}

/// After an invalid reply the library reconnects, and recv never returns an error.
#[test]
fn recv_survives_any_server() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[("COORDINATOOL_VERBOSE", "off")]);
    puppet.line("register");
    puppet.send_command("recv");
    peer.expect("recv");
    let invalid_replies: [&[u8]; 6] = [
        b"HTTP/1.1 400 Bad Request\r\n",
        b"3",
        b"{\"command\": \"recv\"}",
        b"{\"command\": \"recv\", \"status\": 22, \"error\": \"Buffer too small\"}",
        b"{\"hsm_action_list\": {\"hal_version\": 2, \"hal_fsname\": \"x\", \"list\": []}, \"command\": \"recv\"}",
        b"",
    ];
    for bytes in invalid_replies {
        peer.send_raw(bytes);
        if bytes.is_empty() {
            peer.close();
        } else {
            peer.wait_closed();
        }
        if bytes == b"3" {
            // The server rejects the first reconnect because the id is still in use. The next attempt
            // succeeds.
            let mut refusing = server.accept();
            refusing.expect("ehlo");
            let error = "id already used by another client";
            refusing.send(&json!({"command": "ehlo", "status": 17, "error": error}));
            refusing.wait_closed();
        }
        (peer, _) = server.accept_handshake();
        peer.expect("recv");
    }
    // Whitespace between objects is allowed, and an object may arrive in pieces.
    peer.send_raw(
        b" \n{\"hsm_action_list\": {\"hal_version\": 1, \"hal_archive_id\": 1, \"hal_fsname\": \"testfs0\", ",
    );
    peer.send_raw(format!("\"list\": [{}]}}, \"command\": \"recv\"}}\n", item(REMOVE, 1, 1, "")).as_bytes());
    puppet.line("list");
    puppet.finish();
}
