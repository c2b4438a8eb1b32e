//! Tests how the C-compatible client connects to a server and reports connection errors.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::process::Stdio;
use std::thread;

use crate::support::{Act, Run, Server, client, finish, reply, run};
use serde_json::json;
use socket2::{Domain, Socket, Type};

fn failed(got: &Run, reason: &str) {
    assert_eq!((got.code, got.stdout.as_str()), (Some(1), ""), "{got:?}");
    assert!(
        got.stderr.lines().any(|line| line.starts_with("coordinatool-client: ") && line.contains(reason)),
        "{}",
        got.stderr
    );
}

/// Returns a socket that is bound to a free port but not listening yet.
fn silent_socket() -> (Socket, u16) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let port = socket.local_addr().unwrap().as_socket().unwrap().port();
    (socket, port)
}

#[test]
fn the_error_names_an_unreachable_server() {
    let (_socket, port) = silent_socket();
    let got = run(port, &["--timeout", "0"], b"");
    failed(
        &got,
        &format!("gave up after 0 s: cannot connect to `127.0.0.1` port `{port}` (127.0.0.1:{port}: "),
    );
    assert!(
        got.stderr.contains("systemctl status 'coordinatool*'") && got.stderr.contains("-H HOST"),
        "{got:?}"
    );
    let got = run(port, &["-H", "no.such.host.invalid", "--timeout", "0"], b"");
    failed(&got, "cannot resolve host `no.such.host.invalid` port");
    let got = run(port, &["-p", "no-such-service"], b"");
    failed(&got, "cannot resolve host `127.0.0.1` port `no-such-service`");
}

/// As with the C client, a command that is run during a server restart is not lost.
#[test]
fn a_server_that_starts_later_is_waited_for() {
    let (socket, port) = silent_socket();
    let mut command = client(port, &["--lock"]);
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stderr = std::io::BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    std::io::BufRead::read_line(&mut stderr, &mut line).unwrap();
    assert!(line.contains("cannot connect to") && line.contains("--timeout SECONDS"), "{line}");
    socket.listen(1).unwrap();
    let listener = TcpListener::from(socket);
    let server = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"{\"command\": \"ehlo\"}{\"command\": \"lock\"}").unwrap();
        stream
    });
    let got = finish(child);
    assert_eq!((got.code, got.stdout.as_str()), (Some(0), "ok\n"));
    server.join().unwrap();
}

/// Each cause is logged once, not once for each attempt.
#[test]
fn a_connection_failure_is_logged_once() {
    let (_socket, port) = silent_socket();
    let got = run(port, &["--timeout", "3"], b"");
    failed(&got, "gave up after 3 s");
    assert!(got.stderr.contains("retrying for up to 3 s"), "{}", got.stderr);
    // The address appears in one warning, and in the final error.
    assert_eq!(got.stderr.matches(&format!("127.0.0.1:{port}")).count(), 2, "{}", got.stderr);
}

/// `localhost` may have several addresses, and the server listens on only one.
#[test]
fn names_are_looked_up_and_all_addresses_tried() {
    let server = Server::answering(json!({"lock": {"command": "lock"}}));
    let got = run(server.port, &["-H", "localhost", "--unlock", "--timeout", "5"], b"");
    assert_eq!(got, Run { code: Some(0), stdout: "ok\n".into(), stderr: String::new() });
}

/// The C client retries forever here, because it takes the `done` reply for a broken connection.
#[test]
fn archive_ids_that_the_server_refuses_end_the_client() {
    let refusal = json!({"command": "done", "status": 22, "error": "Bad archive id in list"});
    let server = Server::answering(json!({"ehlo": refusal}));
    failed(&run(server.port, &["-R", "-A", "0"], b""), "Bad archive id in list");
    assert_eq!(server.received(), [json!({"command": "ehlo", "archive_ids": [0]})]);
}

#[test]
fn an_id_in_use_is_tried_again_until_the_timeout() {
    let refusal = json!({"command": "ehlo", "status": 17, "error": "id already used by another client"});
    let server = Server::answering(json!({"ehlo": refusal}));
    let got = run(server.port, &["-R", "-I", "m1", "--timeout", "0"], b"");
    failed(&got, "id already used by another client");
}

/// The C client waits forever for a hung server, and one slow peer is enough to hang the C server.
#[test]
fn a_silent_server_causes_a_timeout() {
    let server = Server::answering(json!({}));
    failed(&run(server.port, &["--timeout", "1"], b""), "no reply from 127.0.0.1");
}

#[test]
fn a_server_that_stops_in_the_middle_of_an_answer_is_reported() {
    for (answer, reason) in [
        ((|| Act::Close) as fn() -> Act, "closed the connection"),
        (|| Act::Reply("{\"command\": \"stat".into()), "no reply from"),
        (|| Act::Reply("{\"command\": \"status\", }".into()), "invalid JSON"),
        (|| Act::Reply("3".into()), "does not use the coordinatool protocol"),
        (|| reply(&json!({"command": "queue"})), "unexpected reply to `status`"),
        (|| reply(&json!({"clients": []})), "unknown command"),
    ] {
        let server = Server::start(move |message, _| match message["command"].as_str() {
            Some("ehlo") => reply(&json!({"command": "ehlo"})),
            _ => answer(),
        });
        failed(&run(server.port, &["--timeout", "1"], b""), reason);
    }
}

#[test]
fn another_protocol_on_the_port_is_detected() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"SSH-2.0-OpenSSH_9.2\r\n").unwrap();
        stream
    });
    failed(&run(port, &[], b""), "does not use the coordinatool protocol");
}

/// White space between replies blocks the C client.
#[test]
fn white_space_between_answers_does_no_harm() {
    let server = Server::start(|message, _| match message["command"].as_str() {
        Some("ehlo") => Act::Reply(" {\"command\": \"ehlo\"}\n".into()),
        _ => Act::Reply("\r\n {\"command\": \"lock\"}\n".into()),
    });
    let got = run(server.port, &["--lock"], b"");
    assert_eq!(got, Run { code: Some(0), stdout: "ok\n".into(), stderr: String::new() });
}
