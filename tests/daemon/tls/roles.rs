//! The permissions of each role over TLS, the plain port and the local socket.

use std::process::Command;

use coordinatool_tls::mover::Credentials;
use coordinatool_tls::pki::Role;
use harness::standalone::{EHLO, item};
use rustix::process::Signal;
use serde_json::Value;

use super::site::{Peer, Site, status, tcp_ports, tls_port, without_role};
use crate::observe::{reload, reload_results, stop_and_read_log};

const STATUS: &str = r#"{"command": "status"}"#;
const LOCK: &str = r#"{"command": "lock", "locked": 1}"#;
const UNLOCK: &str = r#"{"command": "lock", "locked": 0}"#;

fn ehlo(id: &str) -> String {
    format!(r#"{{"command": "ehlo", "fsname": "testfs0", "id": "{id}"}}"#)
}

fn queue() -> String {
    format!(r#"{{"command": "queue", "hsm_action_items": [{}]}}"#, item(20, 1, 1, ""))
}

/// Returns whether the peer may use each of these commands: status, ehlo as `id`, lock and queue.
fn permissions(mut peer: Peer, id: &str) -> [bool; 4] {
    [STATUS.to_owned(), ehlo(id), LOCK.to_owned(), queue()].map(|message| {
        let answer = peer.ask(&message).unwrap();
        let command: Value = serde_json::from_str(&message).unwrap();
        // The reply names the command, so a client can tell which message was refused.
        assert_eq!(answer["command"], command["command"], "{answer}");
        let refused = answer["status"].as_i64() == Some(if answer["command"] == "queue" { -1 } else { 1 });
        assert_eq!(refused, answer.get("error").is_some(), "{answer}");
        !refused
    })
}

#[test]
fn certificates_and_keys_have_roles() {
    let site = Site::new();
    let daemon = site.daemon("role boss admin\nrole stolen none\nrole mgs2 read_only\n");
    let port = tls_port(&daemon);
    let foreign = |name: &str| without_role(&site, name, &[name.to_owned()]);
    let [authority, certificate, key] = ["ca.crt", "mgmt.crt", "mgmt.key"].map(|name| site.path(name));
    let own = Credentials::Certificate { authority, certificate, key };
    let table: Vec<(&str, Credentials, &str, [bool; 4])> = vec![
        ("mover", site.certificate("m0", Role::Mover), "m0", [true, true, false, false]),
        (
            "mover, full name",
            site.certificate("m1.example.org", Role::Mover),
            "m1",
            [true, true, false, false],
        ),
        ("mover, another mover's id", site.certificate("m2", Role::Mover), "m0", [true, false, false, false]),
        ("admin", site.certificate("root", Role::Admin), "m3", [true, true, true, true]),
        ("the daemon's own", own, "m4", [true, true, true, true]),
        ("another service's", site.certificate("mgmt2", Role::Server), "m8", [true, false, false, false]),
        ("read-only", site.certificate("guest", Role::ReadOnly), "guest", [true, false, false, false]),
        ("role assigned by name", foreign("boss"), "m5", [true, true, true, true]),
        (
            "manager certificate, role assigned by name",
            site.certificate("mgs2", Role::Manager),
            "x",
            [true, false, false, false],
        ),
        ("mover's key", site.key("psk"), "m6", [true, true, false, false]),
        ("admin's key", site.key("admin.psk"), "m7", [true, true, true, true]),
    ];
    for (case, credentials, id, want) in table {
        let peer = Peer::connect(port, &credentials).unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_eq!(permissions(peer, id), want, "{case}");
    }
    // A C mover can use the plain port at the same time.
    let mut plain = daemon.peer();
    assert_eq!(plain.ask_text(&ehlo("c0")), EHLO);
    assert_eq!(plain.ask_text(UNLOCK), r#"{"command": "lock"}"#);

    // A certificate without a permitted role is rejected, with as much detail as a TLS alert can carry.
    for (case, credentials) in [
        ("manager", site.certificate("mgs", Role::Manager)),
        ("agent", site.certificate("oss1", Role::Agent)),
        ("no role", foreign("nobody")),
        ("barred", site.certificate("stolen", Role::Admin)),
    ] {
        let error = status(port, &credentials).unwrap_err();
        assert!(error.contains("the server rejected this client's certificate"), "{case}: {error}");
    }

    let log = stop_and_read_log(daemon);
    assert!(
        log.contains("ehlo as \"m0\" refused: the mover id does not match a name in the certificate"),
        "{log}"
    );
    assert!(log.contains("(certificate of m2)"), "{log}");
    // The first rejection is logged with its reason. Further ones are only counted for ten seconds.
    assert!(log.contains("refused: the certificate of mgs is for the role manager"), "{log}");
    assert!(log.contains("WARN TLS: 127.0.0.1:"), "{log}");
}

#[test]
fn any_id_is_allowed_with_bind_ids_off() {
    let site = Site::new();
    let daemon = site.daemon("bind_ids off\n");
    let peer = Peer::connect(tls_port(&daemon), &site.certificate("m2", Role::Mover)).unwrap();
    assert_eq!(permissions(peer, "m0"), [true, true, false, false]);
}

#[test]
fn the_plain_port_is_limited_or_closed() {
    let site = Site::new();
    let daemon = site.daemon("plain_role read_only\n");
    let mut plain = daemon.peer();
    assert_eq!(
        plain.ask_text(&ehlo("c0")),
        r#"{"command": "ehlo", "status": 1, "error": "not permitted for the role read_only"}"#
    );
    assert!(plain.ask_text(STATUS).contains("\"command\": \"status\""));
    assert!(plain.ask_text(r#"{"command": "recv", "max_bytes": 1048576}"#).contains("not permitted"));
    let mut mover = Peer::connect(tls_port(&daemon), &site.key("psk")).unwrap();
    assert_eq!(mover.ask(&ehlo("m0")).unwrap()["command"], "ehlo");
    drop(daemon);

    let socket = site.path("hsm.sock");
    let mut setup = harness::standalone::Setup::conf(&site.conf("plain off\n"));
    setup.env = vec![("COORDINATOOL_LOCAL_SOCKET".into(), socket.display().to_string())];
    let daemon = setup.start();
    assert_eq!(tcp_ports(&daemon).len(), 1, "only the TLS port is open");
    assert!(status(tls_port(&daemon), &site.key("psk")).is_ok());
    // The local administrator socket still works.
    let client = |args: &[&str]| {
        let mut command = Command::new(harness::program("coordinatool-client"));
        command.env_clear().args(["-c", "/dev/null", "-H"]).arg(&socket).args(args).output().unwrap()
    };
    let locked = client(&["--lock"]);
    assert_eq!(String::from_utf8_lossy(&locked.stdout), "ok\n", "{locked:?}");
    let shown = String::from_utf8_lossy(&client(&["-v", "-v"]).stdout).into_owned();
    assert!(shown.contains("\"client_id\": \"local:"), "{shown}");
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(std::fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o600);
    let mut daemon = daemon;
    daemon.signal(Signal::TERM);
    assert!(daemon.wait().success());
    assert!(!socket.exists(), "the daemon must remove its socket on exit");
}

#[test]
fn configuration_errors_name_their_file_and_line() {
    let site = Site::new();
    let end = |conf: String| {
        let (code, printed) =
            harness::standalone::Daemon::run_to_end(&harness::standalone::Setup::conf(&conf));
        assert_eq!(code, Some(1), "{printed}");
        printed
    };
    let printed = end("port 0\ntls on\n".to_owned());
    assert!(
        printed.contains(
            "coordinatool.conf:2: tls: `tls on` needs either tls_ca, tls_cert and tls_key, or psk_file"
        ),
        "{printed}"
    );
    let printed = end("plain off\n".to_owned());
    assert!(
        printed.contains("coordinatool.conf:1: plain: with `plain off`, movers cannot connect"),
        "{printed}"
    );
    let printed = end("role a b c\n".to_owned());
    assert!(
        printed.contains("coordinatool.conf:1: role: `a b c` is not valid; expected NAME ROLE"),
        "{printed}"
    );
    let printed = end(site.conf("psk_read_only_file /no/such\n"));
    assert!(printed.contains("TLS: /no/such: No such file"), "{printed}");
    std::fs::copy(site.path("psk"), site.path("again")).unwrap();
    let printed = end(site.conf(&format!("psk_read_only_file {}\n", site.path("again").display())));
    assert!(printed.contains("again: contains the same key as the file of another role"), "{printed}");
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(site.path("psk"), std::fs::Permissions::from_mode(0o640)).unwrap();
    let printed = end(site.conf(""));
    assert!(
        printed.contains("psk: other users can access this key (mode 0640); run chmod 600 "),
        "{printed}"
    );
    let secret = std::fs::read_to_string(site.path("psk")).unwrap();
    assert!(!printed.contains(secret.lines().last().unwrap()), "the key must not appear in the log");
}

#[test]
fn reload_applies_to_established_connections() {
    let site = Site::new();
    let daemon = site.daemon("");
    let port = tls_port(&daemon);
    let credentials = site.certificate("m0", Role::Mover);
    let mut mover = Peer::connect(port, &credentials).unwrap();
    let mut keyed = Peer::connect(port, &site.key("psk")).unwrap();
    let mut plain = daemon.peer();
    assert_eq!(mover.ask(&ehlo("m0")).unwrap()["command"], "ehlo");
    assert_eq!(keyed.ask(&ehlo("m1")).unwrap()["command"], "ehlo");
    assert_eq!(plain.ask_text(LOCK), r#"{"command": "lock"}"#);

    // Replace the key, bar a certificate and restrict the plain port.
    std::fs::remove_file(site.path("psk")).unwrap();
    let old = site.path("admin.psk");
    coordinatool_tls::mover::psk::create(&site.path("psk")).unwrap();
    std::fs::write(daemon.dir().join("coordinatool.conf"), site.conf("role m0 none\nplain_role read_only\n"))
        .unwrap();
    assert_eq!(reload(&daemon), "complete");
    assert_eq!(mover.receive().unwrap_err(), "closed");
    assert_eq!(keyed.receive().unwrap_err(), "closed");
    assert!(plain.ask_text(UNLOCK).contains("not permitted for the role read_only"));
    assert!(status(port, &credentials).is_err());
    assert!(status(port, &site.key("psk")).is_ok(), "the new key must be accepted");
    assert!(status(port, &Credentials::Key(old)).is_ok(), "the administrator key must still be accepted");

    // A reload that fails keeps the previous settings.
    std::fs::remove_file(site.path("psk")).unwrap();
    assert_eq!(reload(&daemon), "partial");
    assert!(status(port, &site.key("admin.psk")).is_ok());

    let log = stop_and_read_log(daemon);
    assert_eq!(reload_results(&log), ["complete", "partial"]);
    assert!(log.contains("m0 has the role none; closing the connection"), "{log}");
    assert!(log.contains("TLS: reload failed; keeping the previous roles, certificates and keys: "), "{log}");
}

#[test]
fn renewed_certificates_are_used_without_a_reload() {
    let site = Site::new();
    let daemon = site.daemon("");
    let port = tls_port(&daemon);
    let before = site.certificate("m0", Role::Mover);
    let mut inside = Peer::connect(port, &before).unwrap();
    assert!(inside.ask(STATUS).is_ok());
    // Switch to another authority and the certificates that it signed.
    let other = super::site::foreign();
    let theirs = other.certificate("m0", Role::Mover);
    assert!(status(port, &theirs).is_err());
    // The old files stay in use while the new set is incomplete.
    std::fs::copy(other.path("mgmt.key"), site.path("mgmt.key")).unwrap();
    assert!(status(port, &before).is_ok());
    std::fs::copy(other.path("mgmt.crt"), site.path("mgmt.crt")).unwrap();
    std::fs::copy(other.path("ca.crt"), site.path("ca.crt")).unwrap();
    assert!(status(port, &theirs).is_ok(), "{}", daemon.log());
    assert!(status(port, &before).is_err(), "a certificate from the old authority must be rejected");
    assert!(inside.ask(STATUS).is_ok(), "an established connection must stay open");

    let log = stop_and_read_log(daemon);
    assert!(
        log.contains("the changed certificate or key files are not usable; keeping the previous ones"),
        "{log}"
    );
    assert!(log.contains("reloaded the certificates and keys"), "{log}");
}

/// Runs the C-compatible client commands over TLS.
#[test]
fn command_line_connects_over_tls() {
    let site = Site::new();
    let daemon = site.daemon("");
    let port = tls_port(&daemon).to_string();
    let client = |credentials: &Credentials, args: &[&str]| {
        let mut command = Command::new(harness::program("coordinatool-client"));
        command.env_clear().args(["-c", "/dev/null", "-H", "127.0.0.1"]).args(args);
        command.env("COORDINATOOL_TLS", "on").env("COORDINATOOL_TLS_PORT", &port);
        match credentials {
            Credentials::Key(path) => {
                command.env("COORDINATOOL_PSK_FILE", path);
            }
            Credentials::Certificate { authority, certificate, key } => {
                command.env("COORDINATOOL_TLS_CA", authority);
                command.env("COORDINATOOL_TLS_CERT", certificate).env("COORDINATOOL_TLS_KEY", key);
            }
        }
        let output = command.output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let admin = site.certificate("root", Role::Admin);
    let guest = site.certificate("guest", Role::ReadOnly);
    assert_eq!(client(&admin, &["--lock"]), (Some(0), "ok\n".to_owned(), String::new()));
    let (code, shown, _) = client(&guest, &[]);
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.ends_with("Got status reply:\n\n"), "{shown}");
    let refused = "error locking: not permitted for the role read_only\n";
    assert_eq!(client(&guest, &["--unlock"]), (Some(0), refused.to_owned(), String::new()));
    assert_eq!(client(&site.key("admin.psk"), &["--unlock"]).1, "ok\n");

    // If either side does not trust the other, the client exits immediately and prints the reason.
    let foreign = super::site::foreign();
    for (case, credentials, want) in [
        (
            "a certificate from another authority",
            foreign.certificate("root", Role::Admin),
            "the server's certificate is not valid: ",
        ),
        ("an agent", site.certificate("oss1", Role::Agent), "rejected this client's certificate or key"),
        ("an unknown key", foreign.key("psk"), "does not have this client's pre-shared key"),
    ] {
        let (code, out, printed) = client(&credentials, &[]);
        assert_eq!((code, out.as_str()), (Some(1), ""), "{case}: {printed}");
        assert!(printed.contains(want), "{case}: {printed}");
    }
    // On the plain port the handshake fails as if the daemon were restarting, so the client retries and then
    // suggests the likely cause.
    let (code, _, printed) = client(&admin, &["-p", &daemon.port().to_string(), "--timeout", "1"]);
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("check that the port is the daemon's TLS port"), "{printed}");

    let log = stop_and_read_log(daemon);
    assert!(log.contains("the peer is using TLS on the plain port"), "{log}");
}
