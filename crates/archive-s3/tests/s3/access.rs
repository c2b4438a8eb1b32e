//! Credentials, and the errors that an administrator has to fix.

use std::fs;

use coordinatool_archive::Error;
use harness::s3::{ACCESS_KEY, DOMAIN, Fault, SECRET_KEY};
use harness::{poll, wait_limit};

use super::*;

/// Only for tests of our messages, and for the messages of the TLS library.
fn assert_error<T>(result: Result<T>, expected: &str) {
    let error = result.err().unwrap_or_else(|| panic!("expected: {expected}"));
    let text = error.to_string();
    assert!(
        !error.is_missing_or_damaged() && text.contains(expected) && !text.contains(SECRET_KEY),
        "{error:?}"
    );
}

#[test]
fn errors_name_their_cause_and_are_not_data_loss() {
    let Some(site) = Site::start() else { return };
    let stat = |url: &str| coordinatool_archive_s3::open(url, "fs").unwrap().stat(FID);
    assert_error(stat(&site.server.url("typo")), "check the bucket and the prefix");
    let no_bucket = site.server.url("").replace("s3://archive", "s3://typo");
    assert_error(stat(&no_bucket), "the bucket does not exist");
    assert_error(open(&no_bucket).probe(Adopt::EvenIfEmpty), "the bucket does not exist");

    site.proxy.inject("PUT", 1, Fault::error(507, "XMinioStorageFull"));
    assert!(matches!(site.store(FID, b"data"), Err(Error::Full(_))));
    site.store(FID, b"data").unwrap();
    site.proxy.inject("GET /fs/0x", 2, Fault::error(403, "InvalidObjectState"));
    assert_error(site.restore(FID), "cold storage");
    site.proxy.inject("", 1, Fault::error(301, "PermanentRedirect"));
    assert_error(site.restore(FID), "the region or the endpoint is wrong");
    site.proxy.inject("", usize::MAX, Fault::Respond(200, "<html><p>Maintenance</p></html>".to_owned()));
    assert_error(site.restore(FID), "not an S3 listing");
}

#[test]
fn errors_name_an_unknown_format_and_a_silent_server() {
    let Some(site) = Site::start() else { return };
    site.server.put("fs/coordinatool-archive", b"coordinatool S3 archive, format 2", &[]);
    assert_error(site.archive.probe(Adopt::EvenIfEmpty), "unknown format");

    site.proxy.inject("", usize::MAX, Fault::Hang);
    let impatient = coordinatool_archive_s3::open(
        &(site.server.url_through(site.proxy.address(), "") + "&timeout=2s"),
        "fs",
    )
    .unwrap();
    assert_error(impatient.stat(FID), "did not respond");
}

#[test]
fn errors_name_the_wrong_key() {
    let Some(site) = Site::start() else { return };
    let path = site.server.credentials();
    let right = fs::read_to_string(&path).unwrap();
    fs::write(&path, right.replace(ACCESS_KEY, "wrong-key")).unwrap();
    assert_error(open(&site.server.url("")).probe(Adopt::Never), "the access key id is wrong");
    fs::write(&path, right.replace(SECRET_KEY, "wrong-key")).unwrap();
    assert_error(open(&site.server.url("")).probe(Adopt::Never), "the secret access key is wrong");
}

#[test]
fn a_wrong_key_can_be_fixed_without_a_restart() {
    let Some(site) = Site::start() else { return };
    let path = site.server.credentials();
    let right = fs::read_to_string(&path).unwrap();
    fs::write(&path, right.replace(SECRET_KEY, "wrong-key")).unwrap();
    let archive = open(&site.server.url(""));
    assert!(matches!(archive.probe(Adopt::Never), Err(Error::Unavailable(_))));

    fs::write(&path, right).unwrap();
    assert!(poll(wait_limit(), || archive.probe(Adopt::Never).ok()).is_some());
}

#[test]
fn instance_metadata_comes_from_the_configured_address() {
    let Some(site) = Site::start() else { return };
    let keys = harness::json!({
        "AccessKeyId": ACCESS_KEY, "SecretAccessKey": SECRET_KEY, "Token": "", "Expiration": "2100-01-01T00:00:00Z",
    });
    site.proxy.inject("PUT /latest/api/token", 1, Fault::Respond(200, "token".to_owned()));
    site.proxy.inject("/security-credentials/mover", 1, Fault::Respond(200, keys.to_string()));
    site.proxy.inject("/security-credentials/", 1, Fault::Respond(200, "mover".to_owned()));
    let endpoint = site.server.address();
    let url =
        format!("s3://archive?endpoint=http://{endpoint}&instance_metadata=http://{}", site.proxy.address());
    open(&url).probe(Adopt::Never).unwrap();
    assert!(site.proxy.all_applied());
}

#[test]
fn https_requires_a_trusted_certificate_and_works_through_a_proxy() {
    let Some(mut site) = Site::start() else { return };
    // Like `openssl req -x509`.
    let names = [site.server.address().ip().to_string(), DOMAIN.to_owned()];
    let mut parameters = rcgen::CertificateParams::new(names).unwrap();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap().pem();

    let ca = site.directory.join("ca.pem");
    fs::write(&ca, &certificate).unwrap();
    site.server.restart_with_tls(&certificate, &key.serialize_pem());
    let url = site.server.url("").replace("http:", "https:");
    site.archive = open(&format!("{url}&ca={}", ca.display()));
    poll(wait_limit(), || site.archive.probe(Adopt::Never).ok());
    site.store(FID, &content(TWO_PARTS)).unwrap();
    assert!(site.restore(FID).unwrap() == content(TWO_PARTS));
    assert_error(open(&url).probe(Adopt::Never), "invalid peer certificate");

    let url = url.replace(&site.server.address().to_string(), DOMAIN);
    let tunneled = open(&format!("{url}&ca={}&proxy=http://{}", ca.display(), site.proxy.address()));
    tunneled.probe(Adopt::Never).unwrap();
    assert!(site.count_requests(&format!("CONNECT {DOMAIN}:443 ")) > 0);
}
