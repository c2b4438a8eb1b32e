use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::authority::Request;
use super::*;
use crate::mover::OUR_URIS;

const DAY: Duration = Duration::from_secs(86_400);

/// Creates a directory with an authority, and certificates for the agent oss1 and the manager mgs.
fn site() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::create(directory.path(), "lustre").unwrap();
    authority.issue(&Request::new("oss1", Role::Agent)).unwrap();
    authority.issue(&Request::new("mgs", Role::Manager)).unwrap();
    directory
}

fn issue(directory: &Path, request: Request) {
    Authority::open(directory).unwrap().issue(&request).unwrap();
}

fn endpoint(role: Role, directory: &Path, name: &str) -> Endpoint {
    Endpoint::open(role, Paths::in_directory(directory, name), Trust::default()).unwrap()
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Connects a manager to an agent, and exchanges one byte in each direction. Returns the agent's and the
/// manager's results.
fn talk(agent: &Endpoint, manager: &Endpoint, expected: &[&str]) -> (io::Result<Peer>, io::Result<()>) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let listen = async {
        let (mut stream, peer) = agent.accept(far).await?;
        stream.write_all(b"a").await?;
        assert_eq!(stream.read_u8().await?, b'm');
        Ok(peer)
    };
    let dial = async {
        let mut stream = manager.connect(expected, near).await?;
        stream.write_all(b"m").await?;
        assert_eq!(stream.read_u8().await?, b'a');
        Ok(())
    };
    run(async { tokio::join!(listen, dial) })
}

/// Asserts that both sides fail with a TLS error that contains the expected text.
fn assert_refused(talked: (io::Result<Peer>, io::Result<()>), agent_error: &str, manager_error: &str) {
    let at_agent = talked.0.unwrap_err();
    let at_manager = talked.1.unwrap_err();
    assert!(at_agent.to_string().contains(agent_error), "agent: {at_agent}");
    assert!(at_manager.to_string().contains(manager_error), "manager: {at_manager}");
    assert!(is_distrust(&at_agent) && is_distrust(&at_manager), "{at_agent:?} {at_manager:?}");
}

#[test]
fn a_manager_accepts_only_the_expected_agent() {
    let site = site();
    let agent = endpoint(Role::Agent, site.path(), "oss1");
    let manager = endpoint(Role::Manager, site.path(), "mgs");
    for expected in [&["oss1"][..], &["OSS1"], &["192.0.2.1", "oss1"]] {
        let (peer, talked) = talk(&agent, &manager, expected);
        assert_eq!((peer.unwrap().to_string(), talked.unwrap()), ("mgs".to_owned(), ()), "{expected:?}");
    }
    for expected in [&["oss2"][..], &["oss1.example.org", "oss"], &["192.0.2.1"], &["*"], &[""], &[]] {
        assert_refused(
            talk(&agent, &manager, expected),
            "CertificateUnknown",
            "the certificate is for oss1, not",
        );
    }
}

#[test]
fn more_names_and_addresses() {
    let site = site();
    let request = Request {
        other_names: vec!["oss2.example.org".to_owned(), "*.example.net".to_owned()],
        addresses: vec!["192.0.2.7".parse().unwrap(), "2001:db8::7".parse().unwrap()],
        ..Request::new("oss2", Role::Agent)
    };
    let wildcard = Authority::open(site.path()).unwrap().issue(&request);
    assert!(matches!(wildcard, Err(Error::Name(_))), "wildcard names must be rejected");
    let other_names = vec!["oss2.example.org".to_owned()];
    issue(site.path(), Request { other_names, ..request });
    let agent = endpoint(Role::Agent, site.path(), "oss2");
    let manager = endpoint(Role::Manager, site.path(), "mgs");
    for expected in ["oss2", "oss2.example.org", "192.0.2.7", "2001:db8:0::7"] {
        talk(&agent, &manager, &[expected]).1.unwrap();
    }
    let refused = talk(&agent, &manager, &["192.0.2.8"]);
    assert_refused(refused, "alert", "not for 192.0.2.8");
}

#[test]
fn agent_and_manager_certificates_are_not_interchangeable() {
    let site = site();
    issue(site.path(), Request::new("oss2", Role::Agent));
    let agent = endpoint(Role::Agent, site.path(), "oss1");
    // An endpoint cannot be opened with the wrong role, so the test below opens the certificate with its real
    // role.
    let open = |role, name| Endpoint::open(role, Paths::in_directory(site.path(), name), Trust::default());
    let error = open(Role::Manager, "oss2").unwrap_err().to_string();
    assert!(
        error.ends_with("oss2.crt: the certificate has the role agent, but the role manager is required"),
        "{error}"
    );
    assert!(open(Role::Agent, "mgs").is_err());
    let thief = open(Role::Agent, "oss2").unwrap();
    assert_refused(talk(&agent, &thief, &["oss1"]), "extended key usage", "alert");
    // A manager's certificate cannot be used as an agent's either.
    let poser = open(Role::Manager, "mgs").unwrap();
    let manager = open(Role::Manager, "mgs").unwrap();
    assert_refused(talk(&poser, &manager, &["mgs"]), "alert", "extended key usage");
}

#[test]
fn a_client_without_a_certificate_is_rejected() {
    let site = site();
    let agent = endpoint(Role::Agent, site.path(), "oss1");
    let paths = Paths::in_directory(site.path(), "mgs");
    let authority = fs::read(&paths.authority).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    for certificate in rustls::pki_types::pem::PemObject::pem_slice_iter(&authority) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = crate::mover::provider();
    for version in [&rustls::version::TLS13, &rustls::version::TLS12] {
        let config = rustls::ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let (near, far) = tokio::io::duplex(1 << 16);
        let dial = async {
            let name = rustls::pki_types::ServerName::try_from("oss1").unwrap();
            let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
            connector.connect(name, near).await?.read_u8().await
        };
        let (accepted, answer) = run(async { tokio::join!(agent.accept(far), dial) });
        assert!(is_distrust(&accepted.unwrap_err()) && is_distrust(&answer.unwrap_err()), "{version:?}");
    }
}

#[test]
fn non_tls_data_is_distrusted_but_a_closed_connection_is_not() {
    let site = site();
    let manager = endpoint(Role::Manager, site.path(), "mgs");
    for (says, distrust) in [(&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], true), (b"", false)] {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let speak = async {
            far.write_all(says).await.unwrap();
            (!says.is_empty()).then_some(far)
        };
        let (connected, _far) = run(async { tokio::join!(manager.connect(&["oss1"], near), speak) });
        assert_eq!(is_distrust(&connected.unwrap_err()), distrust, "{says:?}");
    }
}

#[test]
fn certificates_from_another_authority_are_rejected() {
    let ours = site();
    let theirs = site();
    let agent = endpoint(Role::Agent, ours.path(), "oss1");
    let manager = endpoint(Role::Manager, theirs.path(), "mgs");
    let trusted_by = |site: &tempfile::TempDir| site.path().join("ca.crt").display().to_string();
    assert_refused(talk(&agent, &manager, &["oss1"]), "certificate authority", &trusted_by(&theirs));
    // The agent also rejects the foreign manager if that manager trusts the agent's authority.
    let mixed = Paths { authority: ours.path().join("ca.crt"), ..Paths::in_directory(theirs.path(), "mgs") };
    let manager = Endpoint::open(Role::Manager, mixed, Trust::default()).unwrap();
    assert_refused(talk(&agent, &manager, &["oss1"]), &trusted_by(&ours), "alert");
}

#[test]
fn a_peer_without_tls_is_told_from_a_rejected_certificate() {
    let site = site();
    let agent = endpoint(Role::Agent, site.path(), "oss1");
    let manager = endpoint(Role::Manager, site.path(), "mgs");
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let error = run(async {
        far.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        manager.connect(&["oss1"], near).await.unwrap_err()
    });
    assert!(is_not_tls(&error) && is_distrust(&error), "{error}");
    assert!(!is_not_tls(&talk(&agent, &manager, &["oss2"]).1.unwrap_err()));
}

#[test]
fn validity_periods_are_enforced_and_reported() {
    let site = site();
    let past = |name: &str, role, ago: u32, valid: u32| {
        let request =
            Request { from: SystemTime::now() - ago * DAY, valid: valid * DAY, ..Request::new(name, role) };
        issue(site.path(), request);
    };
    past("old", Role::Agent, 3, 2);
    past("oldm", Role::Manager, 3, 2);
    past("soon", Role::Agent, 3, 32);
    let future = Request { from: SystemTime::now() + DAY, ..Request::new("early", Role::Agent) };
    issue(site.path(), future);
    let agent = |name| endpoint(Role::Agent, site.path(), name);
    let manager = endpoint(Role::Manager, site.path(), "mgs");
    assert_refused(talk(&agent("old"), &manager, &["old"]), "alert", "expired");
    assert_refused(talk(&agent("early"), &manager, &["early"]), "alert", "not valid yet");
    let old_manager = endpoint(Role::Manager, site.path(), "oldm");
    assert_refused(talk(&agent("oss1"), &old_manager, &["oss1"]), "expired", "alert");
    talk(&agent("soon"), &manager, &["soon"]).1.unwrap();
    for (name, warning) in [("old", "old.crt expired on 2"), ("soon", "soon.crt expires on 2"), ("oss1", "")]
    {
        let warnings = agent(name).warnings().join("; ");
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{name}: {warnings}"
        );
    }
    let late = SystemTime::now() + 3651 * DAY;
    let warnings = agent("oss1").identity().warnings(late).join("; ");
    assert!(warnings.contains("ca.crt expires") && warnings.contains("oss1.crt expired"), "{warnings}");
}

/// Tests with certificates from a site's own authority.
mod foreign {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair};

    use super::*;

    fn issue_foreign(directory: &Path, file: &str, common: &str, names: &[&str], uri: Option<&str>) {
        let key = KeyPair::from_pem(&fs::read_to_string(directory.join("ca.key")).unwrap()).unwrap();
        let authority = fs::read_to_string(directory.join("ca.crt")).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&authority, key).unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name.push(DnType::CommonName, common);
        if let Some(uri) = uri {
            params.subject_alt_names.push(rcgen::SanType::URI(uri.try_into().unwrap()));
        }
        let key = KeyPair::generate().unwrap();
        let paths = Paths::in_directory(directory, file);
        fs::write(&paths.certificate, params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        fs::write(&paths.key, key.serialize_pem()).unwrap();
        fs::set_permissions(&paths.key, fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn trusting(role: Role, directory: &Path, file: &str, names: &[&str], server: Option<&str>) -> Endpoint {
        let trust = Trust {
            allowed_names: names.iter().map(|name| (*name).to_owned()).collect(),
            server_name: server.map(str::to_owned),
        };
        Endpoint::open(role, Paths::in_directory(directory, file), trust).unwrap()
    }

    #[test]
    fn are_accepted_where_they_are_named() {
        let site = site();
        issue_foreign(site.path(), "fagent", "x", &["oss7.example.org"], None);
        issue_foreign(site.path(), "fmanager", "mgs7", &["mgs7.example.org"], None);
        issue_foreign(site.path(), "strange", "mgs7", &["mgs7.example.org"], Some("urn:coordinatool:other"));
        let agent = |names: &[&str]| trusting(Role::Agent, site.path(), "oss1", names, None);
        let manager = trusting(Role::Manager, site.path(), "fmanager", &[], None);
        assert_refused(talk(&agent(&[]), &manager, &["oss1"]), "does not have the role manager", "alert");
        assert_refused(talk(&agent(&["mgs8"]), &manager, &["oss1"]), "does not have the role", "alert");
        talk(&agent(&["mgs7"]), &manager, &["oss1"]).1.unwrap();
        talk(&agent(&["mgs7.example.org"]), &manager, &["oss1"]).1.unwrap();
        let strange = trusting(Role::Manager, site.path(), "strange", &[], None);
        assert_refused(talk(&agent(&["mgs7"]), &strange, &["oss1"]), "does not have the role", "alert");
        // Listing an agent's name as allowed does not make its certificate valid for a manager.
        issue(site.path(), Request::new("oss2", Role::Agent));
        let thief = endpoint(Role::Agent, site.path(), "oss2");
        assert_refused(talk(&agent(&["oss2"]), &thief, &["oss1"]), "extended key usage", "alert");

        let agent = trusting(Role::Agent, site.path(), "fagent", &["mgs"], None);
        let manager = |names: &[&str]| trusting(Role::Manager, site.path(), "mgs", names, None);
        let name = "oss7.example.org";
        assert_refused(talk(&agent, &manager(&[]), &[name]), "alert", "does not have the role agent");
        talk(&agent, &manager(&[name]), &[name]).1.unwrap();
        assert_refused(talk(&agent, &manager(&[name]), &["oss1"]), "alert", "not for oss1");
        assert_refused(talk(&agent, &manager(&["x"]), &["x"]), "alert", "does not have the role");
    }

    #[test]
    fn roles_are_kept_apart_without_extended_key_usage() {
        let site = site();
        issue_foreign(site.path(), "fagent", "oss7", &["oss7"], Some(Role::Agent.uri()));
        issue_foreign(site.path(), "fmanager", "mgs7", &["mgs7"], Some(Role::Manager.uri()));
        let all = &["oss7", "mgs7"];
        let thief = trusting(Role::Agent, site.path(), "fagent", all, None);
        let agent = trusting(Role::Agent, site.path(), "oss1", all, None);
        assert_refused(talk(&agent, &thief, &["oss1"]), "has the role agent, not manager", "alert");
        let manager = trusting(Role::Manager, site.path(), "fmanager", all, Some("mgs7"));
        let poser = trusting(Role::Manager, site.path(), "fmanager", all, None);
        assert_refused(talk(&poser, &manager, &["mgs7"]), "alert", "has the role manager, not agent");
        talk(&thief, &manager, &["oss7"]).1.unwrap();
    }

    #[test]
    fn halos_agents_share_one_name() {
        let site = site();
        issue_foreign(site.path(), "server", "halo", &["halo.example.org"], None);
        issue_foreign(site.path(), "client", "halo-manager", &[], None);
        let agent = trusting(Role::Agent, site.path(), "server", &["halo-manager"], None);
        let manager = |server| trusting(Role::Manager, site.path(), "client", &[], server);
        talk(&agent, &manager(Some("halo.example.org")), &["oss1"]).1.unwrap();
        assert_refused(talk(&agent, &manager(Some("other")), &["oss1"]), "alert", "does not have the role");
        assert_refused(talk(&agent, &manager(None), &["oss1"]), "alert", "does not have the role");
        // A certificate with a role must still match the expected host name.
        let ours = endpoint(Role::Agent, site.path(), "oss1");
        let manager = trusting(Role::Manager, site.path(), "mgs", &[], Some("oss1"));
        assert_refused(talk(&ours, &manager, &["oss2"]), "alert", "not for oss2");
    }
}

#[test]
fn files_are_read_again_when_they_change() {
    let site = site();
    let agent = endpoint(Role::Agent, site.path(), "oss1");
    let manager = endpoint(Role::Manager, site.path(), "mgs");
    let begin = agent.identity().expires();
    let renew = |name: &str, days: u32| {
        let request = Request { renew: true, valid: days * DAY, ..Request::new(name, Role::Agent) };
        issue(site.path(), request);
    };
    renew("oss1", 300);
    talk(&agent, &manager, &["oss1"]).1.unwrap();
    assert!(agent.identity().expires() < begin, "the renewed certificate is in use");
    assert_eq!(agent.warnings(), Vec::<String>::new());

    // Simulate the middle of a renewal: the key has been replaced, but the certificate has not.
    let paths = Paths::in_directory(site.path(), "oss1");
    issue(site.path(), Request::new("oss2", Role::Agent));
    let other = Paths::in_directory(site.path(), "oss2");
    let good = fs::read(&paths.key).unwrap();
    fs::copy(&other.key, &paths.key).unwrap();
    talk(&agent, &manager, &["oss1"]).1.unwrap();
    let warnings = agent.warnings().join("; ");
    assert!(warnings.contains("oss1.key: the key does not match the certificate"), "{warnings}");
    fs::remove_file(&paths.certificate).unwrap();
    talk(&agent, &manager, &["oss1"]).1.unwrap();
    assert!(agent.warnings().join("; ").contains("oss1.crt: No such file"), "{:?}", agent.warnings());
    fs::copy(&other.certificate, &paths.certificate).unwrap();
    assert_refused(talk(&agent, &manager, &["oss1"]), "alert", "the certificate is for oss2, not for oss1");
    assert_eq!(agent.warnings(), Vec::<String>::new());

    // Replace the trusted authority with one that signed neither certificate.
    fs::write(&paths.key, good).unwrap();
    renew("oss1", 300);
    talk(&agent, &manager, &["oss1"]).1.unwrap();
    let stranger = self::site();
    fs::copy(stranger.path().join("ca.crt"), site.path().join("new")).unwrap();
    fs::rename(site.path().join("new"), site.path().join("ca.crt")).unwrap();
    assert!(talk(&agent, &manager, &["oss1"]).1.is_err());
}

#[test]
fn errors_name_the_invalid_file() {
    let site = site();
    let paths = Paths::in_directory(site.path(), "oss1");
    let error = |paths: &Paths| Identity::load(paths).unwrap_err().to_string();
    let file = |name: &str, content: &str, mode| {
        let path = site.path().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path
    };
    let key = fs::read_to_string(&paths.key).unwrap();
    for (paths, expected) in [
        (Paths::in_directory(site.path(), "none"), "none.crt: No such file"),
        (Paths { key: file("e", "", 0o600), ..paths.clone() }, "e: not a private key"),
        (
            Paths { key: file("k", &key, 0o644), ..paths.clone() },
            "k: other users can access this key (mode 0644); run chmod 600 /",
        ),
        (
            Paths { key: file("w", &key, 0o660), ..paths.clone() },
            "w: other users can access this key (mode 0660)",
        ),
        (
            Paths { key: site.path().join("mgs.key"), ..paths.clone() },
            "mgs.key: the key does not match the certificate /",
        ),
        (
            Paths { certificate: file("c", "x", 0o644), ..paths.clone() },
            "c: the file contains no certificate",
        ),
        (
            Paths { certificate: paths.key.clone(), ..paths.clone() },
            "oss1.key: the file contains no certificate",
        ),
        (Paths { authority: site.path().to_owned(), ..paths.clone() }, "directory"),
        (
            Paths {
                authority: file("b", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", 0o644),
                ..paths.clone()
            },
            "b: ",
        ),
        (
            Paths { authority: file("l", &"x".repeat(2 << 20), 0o644), ..paths.clone() },
            "l: the file is longer than",
        ),
    ] {
        let error = error(&paths);
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains(key.lines().nth(1).unwrap()), "{error}");
    }
    // A key may be readable by its group.
    Identity::load(&Paths { key: file("g", &key, 0o640), ..paths }).unwrap();
}

#[test]
fn an_authority_overwrites_nothing() {
    let site = site();
    let mode = |name: &str| fs::metadata(site.path().join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("ca.key"), mode("oss1.key"), mode("oss1.crt")), (0o600, 0o600, 0o644));
    let before = fs::read(site.path().join("ca.key")).unwrap();
    assert!(matches!(Authority::create(site.path(), "lustre"), Err(Error::Exists(_))));
    assert_eq!(fs::read(site.path().join("ca.key")).unwrap(), before);
    let authority = Authority::open(site.path()).unwrap();
    assert!(matches!(authority.issue(&Request::new("oss1", Role::Agent)), Err(Error::Exists(_))));
    let mut files: Vec<_> =
        fs::read_dir(site.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    files.sort();
    assert_eq!(files, ["ca.crt", "ca.key", "mgs.crt", "mgs.key", "oss1.crt", "oss1.key"]);
    for name in ["", "ca", ".", "..", "../oss3", "a/b", "-x", "a b", "*", "x\0", "oss.", &"x".repeat(300)] {
        assert!(matches!(authority.issue(&Request::new(name, Role::Agent)), Err(Error::Name(_))), "{name:?}");
    }
    fs::copy(site.path().join("oss1.key"), site.path().join("ca.key")).unwrap();
    assert!(Authority::open(site.path()).unwrap_err().to_string().contains("does not match the certificate"));
}

#[test]
fn roles_have_names() {
    for role in Role::ALL {
        assert_eq!(role.to_string().parse(), Ok(role));
        assert_eq!(role.label().parse(), Ok(role));
        assert!(role.uri().starts_with(OUR_URIS));
    }
    for unknown in ["root", "operator", ""] {
        assert!(unknown.parse::<Role>().is_err(), "{unknown}");
    }
}

/// Earlier releases recognize a viewer only by this URI, and scripts read `read_only` from JSON output.
#[test]
fn a_viewer_certificate_is_the_read_only_certificate_of_earlier_releases() {
    let site = site();
    for name in ["viewer", "read_only"] {
        issue(site.path(), Request::new("monitor", name.parse().unwrap()));
        let paths = Paths::in_directory(site.path(), "monitor");
        let certificate = crate::mover::files::certificates(&paths.certificate).unwrap().remove(0);
        let uri = b"urn:coordinatool:read-only";
        assert!(certificate.windows(uri.len()).any(|bytes| bytes == uri), "{name}");

        let role = Peer::of(&certificate).unwrap().role.unwrap();
        assert_eq!(role, Role::ReadOnly);
        assert_eq!(role.label(), "viewer");
        assert_eq!(role.to_string(), "read_only");
        fs::remove_file(&paths.certificate).unwrap();
        fs::remove_file(&paths.key).unwrap();
    }
}
