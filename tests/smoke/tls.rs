//! Unmodified copytools that connect over TLS through the preload library, next to plaintext movers, on the
//! embedded Lustre.

use std::path::{Path, PathBuf};

use coordinatool_tls::mover::psk;
use coordinatool_tls::pki::authority::Request as CertificateRequest;
use coordinatool_tls::pki::{Authority, Role};
use harness::log::{has_any_warning, has_event, has_warning};
use harness::{Daemon, FileSet, Gate, MoverSettings, Request, Settings, Testbed, copies};
use serde_json::json;

const MOVER_1: usize = 1;
const MOVER_2: usize = 2;

/// Creates an authority and a daemon certificate for the test bed's address. Returns their directory.
fn site(bed: &Testbed) -> PathBuf {
    let dir = bed.directory().join("tls");
    let authority = Authority::create(&dir, "lustre").unwrap();
    let addresses = vec![bed.address().ip()];
    authority
        .issue(&CertificateRequest { addresses, ..CertificateRequest::new("mgmt", Role::Server) })
        .unwrap();
    dir
}

/// Adds the daemon's certificate to the settings. Movers and clients read the same file and override it with
/// environment variables.
fn with_certificate(settings: Settings, dir: &Path) -> Settings {
    let at = |name: &str| dir.join(name).display().to_string();
    settings
        .line("tls on")
        .line(format!("tls_ca {}", at("ca.crt")))
        .line(format!("tls_cert {}", at("mgmt.crt")))
        .line(format!("tls_key {}", at("mgmt.key")))
}

/// Returns settings for a mover with a certificate for its id.
fn certified(bed: &Testbed, dir: &Path, id: &str, mount: usize) -> MoverSettings {
    let request = CertificateRequest::new(id, Role::Mover);
    let paths = Authority::open(dir).unwrap().issue(&request).unwrap();
    MoverSettings::new(bed, id, mount)
        .variable("COORDINATOOL_TLS_CERT", paths.certificate)
        .variable("COORDINATOOL_TLS_KEY", paths.key)
}

/// Archives, restores and removes the files, and checks that each request succeeded once.
fn check_all_actions(files: &FileSet<'_>, request: &Request) {
    files.archive(request);
    files.wait_archived();
    files.release();
    files.restore(request);
    files.wait_restored();
    files.remove(request);
    files.wait_removed();
    files.wait_ended();
    for action in ["ARCHIVE", "RESTORE", "REMOVE"] {
        files.check_each_done_once(action);
    }
}

/// During a migration, a TLS mover, a plaintext mover and a C mover are all served.
#[test]
fn movers_with_tls_and_without_work_side_by_side() {
    let bed = Testbed::start("tls-both");
    let dir = site(&bed);
    let mut daemon = Daemon::start(&bed, &with_certificate(Settings::new(), &dir));
    let secure = certified(&bed, &dir, "agent_1", MOVER_1).archives(&[1]).own_archive(&bed).start(&bed);
    let plain = MoverSettings::new(&bed, "agent_2", MOVER_2).archives(&[2]).own_archive(&bed);
    let plain = plain.variable("COORDINATOOL_TLS", "off").start(&bed);
    let mut c = daemon.connect();
    c.send(&json!({"command": "ehlo", "fsname": "testfs0", "id": "c_mover", "archive_ids": [3]}));
    assert_eq!(c.receive(), json!({"command": "ehlo"}), "the reply must be C-compatible");

    let files = FileSet::create(&bed, 0..30);
    let first = files.part(0..20);
    let second = files.part(20..30);
    first.archive(&Request::archive(1));
    second.archive(&Request::archive(2));
    files.wait_archived();
    assert_eq!((copies(secure.archive()), copies(plain.archive())), (20, 10));
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    files.wait_ended();
    files.check_contents();
    bed.wait("the daemon logs the mover's certificate", || has_event(&daemon.log(), "peer_authenticated"));
    assert!(daemon.log().contains("authenticated as certificate of agent_1"), "{}", daemon.log());
    assert!(!daemon.log().contains("certificate of agent_2"));
    daemon.stop();
}

/// The plain port is read-only, so all work goes through TLS. This also holds after a daemon crash, and for
/// copytools that fork a child per action.
#[test]
fn a_pre_shared_key_is_enough() {
    let bed = Testbed::start("tls-psk");
    let key = bed.directory().join("psk");
    psk::create(&key).unwrap();
    let settings = Settings::three_at_a_time()
        .line("tls on")
        .line(format!("psk_file {}", key.display()))
        .line("plain_role read_only");
    let mut daemon = Daemon::start(&bed, &settings);
    let gate = Gate::closed_for_all(&bed, "work");
    let mut first = MoverSettings::new(&bed, "agent_1", MOVER_1).behind(&gate).start(&bed);
    let forking = MoverSettings::new(&bed, "agent_2", MOVER_2).argument("--fork-per-action").behind(&gate);
    let mut second = forking.start(&bed);
    let files = FileSet::create(&bed, 0..12);
    files.archive(&Request::default());
    bed.wait("both movers have running requests", || daemon.status()["running_archive"].as_u64() == Some(6));
    // Requests that are still in the kernel pipe would be lost in a crash.
    daemon.wait_known(12);
    daemon.crash_and_restart();
    // Some requests complete while the daemon is down; others are claimed over a new connection.
    gate.open();
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    check_all_actions(&FileSet::create(&bed, 12..20), &Request::default());
    assert!(first.is_running() && second.is_running());

    // A mover without the key logs why it was refused, and keeps retrying without flooding its log.
    let refused = MoverSettings::new(&bed, "agent_3", 3).variable("COORDINATOOL_TLS", "off").start(&bed);
    bed.wait("the refusal is in both logs", || {
        has_warning(&refused.log(), "read_only") && has_warning(&daemon.log(), "agent_3")
    });
    let log = refused.log();
    assert!(
        log.contains("WARN: cannot connect to the coordinator: the coordinator rejected this mover's"),
        "{log}"
    );
    assert!(log.contains("handshake: not permitted for the role read_only"), "{log}");
    let log = daemon.log();
    assert!(log.contains("ehlo as \"agent_3\" refused: not permitted for the role read_only"), "{log}");
    daemon.stop();
}

/// A certificate is valid for one mover id. The daemon refuses another id and accepts the correct one. Both
/// sides log certificate problems.
#[test]
fn mover_id_must_match_its_certificate() {
    let bed = Testbed::start("tls-ids");
    let dir = site(&bed);
    let mut daemon = Daemon::start(&bed, &with_certificate(Settings::new(), &dir));
    let mover = certified(&bed, &dir, "agent_1", MOVER_1);
    let posing = mover.clone().variable("COORDINATOOL_CLIENT_ID", "agent_2").start(&bed);
    bed.wait("the id is refused in both logs", || {
        has_any_warning(&posing.log()) && has_warning(&daemon.log(), "agent_2")
    });
    let log = posing.log();
    assert!(log.contains("rejected this mover's handshake: the mover id does not match"), "{log}");
    let log = daemon.log();
    assert!(log.contains("ehlo as \"agent_2\" refused: the mover id does not match"), "{log}");
    assert!(daemon.mover_status("agent_2").is_none());
    drop(posing);

    // With an expired certificate, the copytool starts and is refused. It works once the file is renewed.
    let day = std::time::Duration::from_secs(86_400);
    let old = CertificateRequest {
        from: std::time::SystemTime::now() - 3 * day,
        valid: day,
        renew: true,
        ..CertificateRequest::new("agent_1", Role::Mover)
    };
    let authority = Authority::open(&dir).unwrap();
    authority.issue(&old).unwrap();
    let mut running = mover.start(&bed);
    // The log still has the warning of the first mover.
    bed.wait("the certificate is refused in both logs", || {
        has_warning(&running.log(), "CertificateExpired") && has_event(&daemon.log(), "tls_refused")
    });
    assert!(
        running.log().contains("the server rejected this client's certificate or key"),
        "{}",
        running.log()
    );
    assert!(daemon.log().contains("refused: invalid peer certificate: "), "{}", daemon.log());
    let files = FileSet::create(&bed, 0..3);
    files.archive(&Request::default());
    authority
        .issue(&CertificateRequest { renew: true, ..CertificateRequest::new("agent_1", Role::Mover) })
        .unwrap();
    files.wait_archived();
    assert!(running.is_running());
    daemon.stop();
}

/// An unusable TLS configuration fails the copytool's start with an error that names the setting.
#[test]
fn a_copytool_does_not_start_without_its_files() {
    let bed = Testbed::start("tls-files");
    let _daemon = Daemon::start(&bed, &Settings::new());
    for (variables, want) in [
        (&[("COORDINATOOL_TLS", "on")][..], "tls: `tls on` needs tls_ca, tls_cert and tls_key, or psk_file"),
        (
            &[("COORDINATOOL_TLS", "on"), ("COORDINATOOL_PSK_FILE", "/no/such")],
            "ERROR: invalid TLS configuration: /no/such: No such file",
        ),
        (&[("COORDINATOOL_TLS", "maybe")], "COORDINATOOL_TLS: `maybe` is neither `on` nor `off`"),
    ] {
        let mut mover = MoverSettings::new(&bed, "agent_1", MOVER_1);
        for (name, value) in variables {
            mover = mover.variable(name, *value);
        }
        let mut mover = mover.start(&bed);
        assert!(!mover.wait_end().success());
        assert!(mover.log().contains(want), "{}", mover.log());
    }
}

#[test]
fn our_mover_needs_a_certificate_from_the_same_authority() {
    let bed = Testbed::start("tls-native");
    let dir = site(&bed);
    let _daemon = Daemon::start(&bed, &with_certificate(Settings::new(), &dir));
    let other = bed.directory().join("other");
    Authority::create(&other, "other").unwrap();
    let stranger = certified(&bed, &other, "stranger", MOVER_2).native().own_archive(&bed).start(&bed);
    let _mover = certified(&bed, &dir, "agent_1", MOVER_1).native().start(&bed);
    check_all_actions(&FileSet::create(&bed, 0..10), &Request::default());
    bed.wait("the stranger is rejected", || has_any_warning(&stranger.log()));
    assert!(stranger.log().contains("cannot connect to the coordinator"), "{}", stranger.log());
    assert!(!stranger.log().contains("accepted the handshake"));
}
