//! Tests that a copytool survives misbehaving servers and exhausted resources.

use std::collections::BTreeSet;

use crate::rig::{ARCHIVE, Puppet, Server, fid, item};
use serde_json::{Value, json};

const QUIET: (&str, &str) = ("COORDINATOOL_VERBOSE", "off");

fn list(items: Value) -> Value {
    json!({
        "hsm_action_list": {"hal_version": 1, "hal_archive_id": 1, "hal_fsname": "testfs0", "list": items},
        "command": "recv",
    })
}

fn without(field: &str) -> Value {
    let mut item = item(ARCHIVE, 1, 1, "");
    item.as_object_mut().unwrap().remove(field);
    item
}

fn with(field: &str, value: Value) -> Value {
    let mut item = item(ARCHIVE, 1, 1, "");
    item[field] = value;
    item
}

/// Returns invalid server replies.
fn invalid_replies() -> Vec<String> {
    let deep = format!("{}{}", "{\"a\":".repeat(200), "1");
    vec![
        // Replies that are too large or too deeply nested.
        format!("{{\"command\": \"recv\", \"x\": \"{}", "x".repeat(9 << 20)),
        deep,
        // Values of the wrong type.
        json!({"command": ["recv"]}).to_string(),
        json!({"command": "recv", "hsm_action_list": []}).to_string(),
        json!({"command": "recv", "hsm_action_list": {"hal_version": 1, "hal_fsname": 3, "list": []}})
            .to_string(),
        list(json!({"0": 1})).to_string(),
        list(json!([[], "x", 3])).to_string(),
        // Invalid items.
        list(json!([{}])).to_string(),
        list(json!([without("hai_fid")])).to_string(),
        list(json!([without("hai_action")])).to_string(),
        list(json!([with("hai_action", json!(77))])).to_string(),
        list(json!([with("hai_fid", json!({"f_seq": "x", "f_oid": -1, "f_ver": []}))])).to_string(),
        list(json!([item(ARCHIVE, 1, 1, ""), with("hai_cookie", json!("x"))])).to_string(),
        // Replies to messages that were not sent.
        json!({"command": "ehlo"}).to_string(),
        json!({"command": "queue", "enqueued": 3}).to_string(),
        json!({"command": "lock"}).to_string(),
    ]
}

/// An invalid reply only closes the connection. The mover claims its requests again, no part of the reply
/// reaches the copytool, and recv returns no error.
#[test]
fn an_invalid_reply_closes_the_connection() {
    let texts = invalid_replies();
    // Reconnect delays dominate the run time, so run four groups in parallel.
    std::thread::scope(|scope| {
        for part in texts.chunks(texts.len().div_ceil(4)) {
            scope.spawn(move || check_each_closes_the_connection(part));
        }
    });
}

fn check_each_closes_the_connection(texts: &[String]) {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.line("register");
    puppet.send_command("loop");
    peer.expect("recv");
    peer.work(1, &[item(ARCHIVE, 9, 9, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    peer.expect("recv");
    for text in texts {
        println!("{:.200}", text);
        // The mover may disconnect before the whole reply is written.
        peer.try_send_raw(text.as_bytes());
        peer.wait_closed();
        let ehlo;
        (peer, ehlo) = server.accept_handshake();
        assert_eq!(crate::rig::claimed(&ehlo), [9], "after {:.200}", text);
        peer.expect("recv");
    }
    // Send two lists for one `recv`. The mover accepts the first and then disconnects.
    peer.send_raw(format!("{}{}", list(json!([item(ARCHIVE, 10, 10, "")])), list(json!([]))).as_bytes());
    peer.wait_closed();
    puppet.line("list");
    let (_peer, ehlo) = server.accept_handshake();
    assert_eq!(crate::rig::claimed(&ehlo).len(), 2);
    puppet.finish();
}

/// Unsolicited acknowledgements must not count for later completions.
#[test]
fn unsolicited_acknowledgements_are_ignored() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.line("register");
    puppet.send_command("recv");
    peer.expect("recv");
    for _ in 0..100 {
        peer.send(&json!({"command": "done"}));
    }
    peer.work(1, &[item(ARCHIVE, 1, 1, "")]);
    puppet.line("list");
    assert_eq!(puppet.call("begin 0"), 0);
    assert_eq!(puppet.call("end 0 0"), 0);
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
    peer.close();
    puppet.send_command("loop");
    let (mut peer, ehlo) = server.accept_handshake();
    assert_eq!(crate::rig::claimed(&ehlo), [1]);
    assert_eq!(peer.expect("done")["hai_cookie"], 1);
    puppet.finish();
}

/// A server that accepts the connection but never replies must not block registering, unregistering or
/// process exit.
#[test]
fn a_silent_server_does_not_block_the_copytool() {
    let server = Server::start();
    let mut puppet = Puppet::start(&server.host(), &[QUIET]);
    puppet.register(0, "");
    let mut peer = server.accept();
    peer.expect("ehlo");
    puppet.send_command("loop");
    // A partial reply must not block registering, unregistering or process exit either.
    peer.send_raw(b"{\"command\": \"eh");
    assert_eq!(puppet.call("unregister"), 0);
    assert_eq!(puppet.line("loop"), "loop 0");
    assert_eq!(puppet.line("loop"), format!("loop {}", -libc::ESHUTDOWN));
    peer.wait_closed();
    puppet.finish();
}

/// A thousand threads complete simultaneously. Each completion is sent at most once per connection, and none
/// is lost in a reconnect.
#[test]
fn a_thousand_threads_complete_simultaneously() {
    const THREADS: u64 = 1000;
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.send_command("loop");
    peer.expect("recv");
    let items: Vec<_> = (1..=THREADS).map(|n| item(ARCHIVE, n, n as u32, "")).collect();
    peer.work(1, &items);
    puppet.line("list");
    puppet.send_command(&format!("burst {THREADS}"));
    let mut reported = BTreeSet::new();
    for _ in 0..THREADS / 2 {
        let done = peer.expect("done");
        assert!(reported.insert(done["hai_cookie"].as_u64().unwrap()), "completion sent twice: {done}");
        peer.send(&json!({"command": "done"}));
    }
    assert_eq!(puppet.line("burst"), "burst 0");
    peer.close();
    let (mut peer, ehlo) = server.accept_handshake();
    let claimed: BTreeSet<u64> = crate::rig::claimed(&ehlo).into_iter().collect();
    assert_eq!(claimed.union(&reported).count() as u64, THREADS);
    let mut again = BTreeSet::new();
    while again.union(&reported).count() < THREADS as usize {
        let done = peer.expect("done");
        assert!(again.insert(done["hai_cookie"].as_u64().unwrap()), "completion sent twice: {done}");
        peer.send(&json!({"command": "done"}));
    }
    let ends = puppet.llapi_calls().iter().filter(|line| line.starts_with("end ")).count();
    assert_eq!(ends as u64, THREADS, "each completion must reach the MDT exactly once");
    puppet.finish();
}

/// During a temporary memory shortage the copytool waits. It must neither abort (Rust's default) nor spin.
#[test]
fn a_lack_of_memory_only_delays() {
    let server = Server::start();
    let (mut puppet, mut peer) = server.puppet(&[QUIET]);
    puppet.line("register");
    puppet.send_command("loop");
    peer.expect("recv");
    assert_eq!(puppet.call("starve"), 0);
    let items: Vec<_> = (1..=15_000)
        .map(|n| {
            json!({
                "hai_action": ARCHIVE, "hai_fid": fid(n), "hai_dfid": fid(n), "hai_extent_offset": 0,
                "hai_extent_length": -1, "hai_cookie": n, "hai_gid": 0, "hai_data": "0123456789012345",
            })
        })
        .collect();
    peer.work(1, &items);
    puppet.wait_warning();
    assert!(puppet.errors().contains("out of memory"), "{}", puppet.errors());
    assert_eq!(puppet.call("feed"), 0);
    let list = puppet.line("list");
    assert!(list.contains("count=15000"), "{:.200}", list);
    puppet.finish();
}

/// If standard error is an unread or closed pipe, the copytool must neither block nor die of SIGPIPE.
#[test]
fn an_unread_standard_error_does_not_stop_the_copytool() {
    for keep_reader in [true, false] {
        let server = Server::start();
        let mut puppet = Puppet::start_with_unread_stderr(
            &server.host(),
            &[("COORDINATOOL_VERBOSE", "debug")],
            keep_reader,
        );
        puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
        let (mut peer, _) = server.accept_handshake();
        puppet.line("register");
        puppet.send_command("loop");
        peer.expect("recv");
        let items: Vec<_> = (1..=1000).map(|n| item(ARCHIVE, n, n as u32, "")).collect();
        peer.work(1, &items);
        puppet.line("list");
        puppet.send_command("work 0");
        // The debug log for these completions far exceeds the pipe's capacity.
        for _ in 0..1000 {
            peer.expect("done");
            peer.send(&json!({"command": "done"}));
        }
        puppet.finish();
    }
}
