//! TLS connections to redis, and URLs.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use harness::{Daemon, Redis, RedisCertificates, Settings, Testbed};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::wiring::fails;
use super::{queue, small_bed};

/// Creates a CA, and a certificate for the test's address.
pub fn certificates(bed: &Testbed, name: &str) -> RedisCertificates {
    let write = |suffix: &str, pem: String| {
        let path = bed.directory().join(format!("{name}.{suffix}"));
        std::fs::write(&path, pem).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        path
    };
    let ca_key = KeyPair::generate().unwrap();
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, name);
    let ca_file = write("ca", ca.self_signed(&ca_key).unwrap().pem());
    let key = KeyPair::generate().unwrap();
    let leaf = CertificateParams::new([bed.address().ip().to_string()]).unwrap();
    let certificate = leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap();
    RedisCertificates {
        ca: ca_file,
        certificate: write("crt", certificate.pem()),
        key: write("key", key.serialize_pem()),
    }
}

/// Starts a server with a plain port 6379, and a TLS port 6380 that requires a client certificate.
fn start_redis<'bed>(bed: &'bed Testbed, files: &RedisCertificates) -> Redis<'bed> {
    let [ca, certificate, key] =
        [&files.ca, &files.certificate, &files.key].map(|path| path.to_str().unwrap());
    let options = [
        "--tls-port",
        "6380",
        "--tls-ca-cert-file",
        ca,
        "--tls-cert-file",
        certificate,
        "--tls-key-file",
        key,
    ];
    Redis::start_with(bed, 6379, &options)
}

fn settings(ca: &RedisCertificates, client: &RedisCertificates) -> Settings {
    Settings::new()
        .line(format!("redis_tls_ca {}", ca.ca.display()))
        .line(format!("redis_tls_cert {}", client.certificate.display()))
        .line(format!("redis_tls_key {}", client.key.display()))
}

#[test]
fn writes_recovery_and_rewrites_use_tls_and_the_database_of_the_url() {
    let bed = small_bed("redis-tls");
    let files = certificates(&bed, "good");
    let redis = start_redis(&bed, &files);
    let url = format!("rediss://{}:6380/3", redis.host());
    let arguments = ["--lustre", "none", "--fsname", "testfs0", "--redis-host", &url];
    let mut daemon = Daemon::start_with(&bed, &settings(&files, &files), &arguments);
    // More requests than fit on one page of the recovery's scan.
    queue(&daemon, 0..6000);
    let keyspace = redis.ask::<String>(&["INFO", "keyspace"]);
    assert!(keyspace.contains("db3:") && !keyspace.contains("db0:"), "{keyspace}");
    redis.ask::<()>(&["FLUSHALL"]);
    bed.wait("redis is rewritten", || harness::log::has_event(&daemon.log(), "redis_caught_up"));
    daemon.crash_and_restart();
    daemon.wait_known(6000);
}

#[test]
fn tls_errors_name_the_key_to_set() {
    let bed = small_bed("redis-tls-errors");
    let good = certificates(&bed, "good");
    let other = certificates(&bed, "other");
    let redis = start_redis(&bed, &good);
    let cases = [
        (Settings::new(), "6380", "set `redis_tls on`"),
        (settings(&other, &good), "6380", "set `redis_tls_ca`"),
        (settings(&good, &other), "6380", "`redis_tls_cert` and `redis_tls_key`"),
        (Settings::new().line(format!("redis_tls_ca {}", good.ca.display())), "6380", "`redis_tls_cert`"),
        (settings(&good, &good), "6379", "if the port does not use TLS"),
    ];
    for (settings, port, want) in cases {
        let arguments = ["--fsname", "testfs0", "--redis-host", &redis.host(), "--redis-port", port];
        let (code, stderr) = fails(&bed, &settings, &arguments);
        assert!(code == Some(1) && stderr.contains(want), "{want}: {stderr}");
    }
}

#[test]
fn check_config_reads_the_tls_and_password_files() {
    let bed = small_bed("redis-tls-check");
    let good = certificates(&bed, "good");
    let other = certificates(&bed, "other");
    std::fs::set_permissions(&other.certificate, PermissionsExt::from_mode(0o644)).unwrap();
    let line = |key: &str, path: &std::path::Path| format!("{key} {}", path.display());
    let cases = [
        (String::new(), true, "redis master `hsm` of the Sentinels localhost:26379 with TLS"),
        (line("redis_tls_ca", &good.key), false, "does not contain certificates"),
        (line("redis_tls_key", &other.key), false, "does not work with the certificate"),
        (line("redis_tls_key", &other.certificate), false, "accessible to other users"),
        (
            "redis_sentinel_password_file /missing".to_owned(),
            false,
            "redis_sentinel_password_file: cannot use",
        ),
    ];
    for (line, is_valid, want) in cases {
        bed.configure(
            &settings(&good, &good).line("redis_sentinel localhost").line("redis_master hsm").line(line),
        );
        let mut command = Command::new(bed.programs().path("coordinatool"));
        let output = command.args(["--check-config", "--config"]).arg(bed.configuration()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == is_valid && text.contains(want), "{want}: {text}");
    }
}
