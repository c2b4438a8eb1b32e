//! Tests API clients that are numerous, slow or idle.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use harness::ha::{Cluster, Shape};
use harness::{poll, wait_limit};

fn connect(cluster: &Cluster, request: &str) -> UnixStream {
    let mut stream = UnixStream::connect(cluster.socket()).unwrap();
    stream.set_read_timeout(Some(wait_limit())).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn assert_manager_responds(cluster: &Cluster) {
    cluster.command("groups/g0/unmanage").unwrap();
    let events = cluster.events();
    let lost: Vec<_> = events.iter().filter(|event| event.event == "lost").collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert!(cluster.status().runs_on("g0", "h0"));
}

#[test]
fn a_thousand_clients_are_answered() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let ask = "GET /api/v1/ha/status HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let clients: Vec<UnixStream> = (0..1000).map(|_| connect(&cluster, ask)).collect();
    for mut client in clients {
        let mut answer = String::new();
        client.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with('}'), "{answer}");
    }
    assert_manager_responds(&cluster);
}

#[test]
fn idle_clients_are_disconnected() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let mut clients: Vec<UnixStream> = Vec::new();
    for _ in 0..100 {
        clients.push(connect(&cluster, ""));
        clients.push(connect(&cluster, "GET /api/v1/ha/st"));
        clients.push(connect(
            &cluster,
            "POST /api/v1/ha/takeover HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\n{",
        ));
    }
    // This request is served only after the manager has closed some idle connections.
    assert_manager_responds(&cluster);
    for mut client in clients {
        let mut rest = Vec::new();
        // The read fails with a reset if the manager closed the connection with unread data.
        let _ = client.read_to_end(&mut rest);
        assert!(rest.is_empty() || rest.starts_with(b"HTTP/1.1 408 "), "{}", String::from_utf8_lossy(&rest));
    }
}

#[test]
fn event_streams_that_are_never_read_block_nothing() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let ask = "GET /api/v1/ha/events/stream HTTP/1.1\r\nhost: x\r\n\r\n";
    let _listeners: Vec<UnixStream> = (0..100).map(|_| connect(&cluster, ask)).collect();
    assert_manager_responds(&cluster);
}

#[test]
fn control_characters_in_reasons_are_removed() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let long = "x".repeat(5000);
    for (path, method, body) in [
        ("/api/v1/ha/groups/g0/unmanage", "POST", r#"{"reason":"one\ntwo\u001b[31m"}"#.to_owned()),
        ("/resources/g1", "PATCH", format!(r#"{{"managed":false,"comment":"one\ntwo {long}"}}"#)),
    ] {
        let answer = cluster.ask(method, path, &body);
        assert!(matches!(answer.code, 200 | 202), "{}", answer.body);
    }
    let found = poll(wait_limit(), || {
        let events = cluster.events();
        let comments: Vec<String> = events.iter().filter_map(|event| event.comment.clone()).collect();
        let comments: Vec<String> =
            comments.into_iter().filter(|comment| comment.contains("one two")).collect();
        (comments.len() == 2).then_some(comments)
    });
    let found = found.unwrap_or_else(|| panic!("{:?}", cluster.events()));
    assert!(
        found.iter().all(|comment| !comment.contains(char::is_control) && comment.len() < 1100),
        "{found:?}"
    );
}
