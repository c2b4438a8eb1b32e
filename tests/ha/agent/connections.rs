//! Tests connections from peers that are not managers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use coordinatool_ha_model::protocol::Action;
use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::{Programs, TestDirectory, poll, wait_limit};

use super::support::{Agent, DONE, host};

fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_read_timeout(Some(wait_limit())).unwrap();
    let mut bytes = [0; 64];
    loop {
        match stream.read(&mut bytes) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) => return error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

#[test]
fn garbage_closes_only_its_own_connection() {
    let agent = Agent::start("garbage");
    let mut manager = agent.manager(1);
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 64],
        b"\0\0\0\x02{}",
        b"\0\0\0\x16{\"type\":\"acknowledge\"}}",
        // A valid message, but sent before `hello`.
        b"\0\0\0\x1d{\"type\":\"forget\",\"orders\":[]}",
    ] {
        let mut stream = agent.connect();
        stream.write_all(garbage).unwrap();
        assert!(is_closed(&mut stream), "{garbage:?}");
    }
    assert_eq!(manager.execute("a", Action::Probe, "exit 0").outcome, DONE);
}

#[test]
fn silent_connections_are_limited() {
    let agent = Agent::start("flood");
    let mut manager = agent.manager(1);
    let held: Vec<TcpStream> = (0..40).map(|_| agent.connect()).collect();
    assert_eq!(manager.execute("a", Action::Probe, "exit 0").outcome, DONE);
    drop(held);
    // New connections are accepted again.
    poll(wait_limit(), || {
        let mut stream = agent.connect();
        stream.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let mut bytes = [0; 1];
        // The agent closes a connection immediately if it is over the limit, and otherwise leaves it open.
        stream
            .read(&mut bytes)
            .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
            .then_some(())
    })
    .unwrap();
}

#[test]
fn without_certificates_only_loopback_is_served() {
    let directory = TestDirectory::new("options");
    let run = |options: &[&str]| {
        let mut command = Command::new(Programs::find_ha().path("coordinatool-agent"));
        command.arg("--state-dir").arg(directory.join("state")).args(["--port", "0"]).args(options);
        command.env_remove("HALO_NET").env_remove("HALO_PORT");
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    for (options, error) in [
        (&["--insecure-loopback"][..], "not a loopback address"),
        (&["--insecure-loopback", "--listen", "0.0.0.0"][..], "not a loopback address"),
        (&["--listen", "127.0.0.1", "--tls-dir", "/nonexistent"][..], "ctool cert issue"),
        (&["--network", "everything"][..], "invalid network"),
        (&["--bogus"][..], "--bogus"),
        (
            &["--insecure-loopback", "--listen", "127.0.0.1", "--watchdog", "/dev/none"][..],
            "/sys/class/watchdog/none",
        ),
    ] {
        let (code, stderr) = run(options);
        assert_eq!(code, Some(64), "{options:?}: {stderr}");
        assert!(stderr.contains(error), "{options:?}: {stderr}");
    }
}

#[test]
fn with_tls_a_peer_without_a_certificate_is_refused() {
    let certificates = TestDirectory::new("tls");
    let authority = Authority::create(certificates.path(), "test").unwrap();
    // The agent's host name is that of a directory that does not exist yet, so pass the certificate
    // explicitly.
    authority.issue(&Request::new("h0", Role::Agent)).unwrap();
    let file = |name: &str| certificates.path().join(name).display().to_string();
    let directory = certificates.path().display().to_string();
    let agent = Agent::with(
        "secure",
        &[
            "--tls-dir",
            &directory,
            "--listen",
            "127.0.0.1",
            "--cert",
            &file("h0.crt"),
            "--key",
            &file("h0.key"),
        ],
    );
    let mut stream = agent.connect();
    let hello = format!("{{\"type\":\"hello\",\"host\":\"{}\"}}", host(&agent.directory));
    stream.write_all(&(hello.len() as u32).to_be_bytes()).unwrap();
    stream.write_all(hello.as_bytes()).unwrap();
    assert!(is_closed(&mut stream));
    poll(wait_limit(), || harness::log::has_event(&agent.process.log(), "handshake_failed").then_some(()))
        .unwrap();
}

#[test]
fn excess_connections_from_one_address_are_refused() {
    let certificates = TestDirectory::new("knocks-tls");
    Authority::create(certificates.path(), "test").unwrap().issue(&Request::new("h0", Role::Agent)).unwrap();
    let file = |name: &str| certificates.path().join(name).display().to_string();
    let directory = file("");
    let certificate = file("h0.crt");
    let key = file("h0.key");
    let options = ["--tls-dir", &directory, "--listen", "127.0.0.1", "--cert", &certificate, "--key", &key];
    let agent = Agent::with("knocks", &options);
    let mut connections: Vec<TcpStream> = (0..30).map(|_| agent.connect()).collect();
    assert!(is_closed(connections.last_mut().unwrap()));
    // The first connection stays open and can still authenticate.
    connections[0].set_nonblocking(true).unwrap();
    let still = connections[0].read(&mut [0; 1]);
    assert!(still.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock), "{still:?}");
}
