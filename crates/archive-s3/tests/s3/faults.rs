//! Failures of the network and the server during transfers.

use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

use coordinatool_archive::Error;
use harness::s3::Fault;
use harness::{poll, wait_limit};

use super::*;

fn wait_for_faults(site: &Site) {
    poll(wait_limit(), || site.proxy.all_applied().then_some(())).expect("no request met the fault");
}

#[test]
fn transient_faults_are_retried() {
    let Some(site) = Site::start() else { return };
    site.proxy.inject("list-type", 2, Fault::error(503, "SlowDown"));
    site.proxy.inject("PUT", 1, Fault::FlipRequest);
    site.proxy.inject("PUT", 1, Fault::LoseResponse);
    site.store(FID, b"small").unwrap();
    assert_eq!(site.copies().len(), 1);
    assert_eq!(site.restore(FID).unwrap(), b"small");

    for fault in [Fault::FlipRequest, Fault::LoseResponse, Fault::error(500, "InternalError")] {
        site.proxy.inject("partNumber=2", 1, fault);
    }
    // S3 can send the status 200 before it has assembled the parts.
    site.proxy.inject("POST uploadId", 1, Fault::error(200, "InternalError"));
    site.proxy.inject("POST uploadId", 1, Fault::LoseResponse);
    site.proxy.inject("GET /fs/0x", 4, Fault::CutResponse);
    site.store(FID, &content(TWO_PARTS)).unwrap();
    assert!(site.restore(FID).unwrap() == content(TWO_PARTS));
    assert!(site.proxy.all_applied());

    site.proxy.inject("GET /fs/0x", 1, Fault::FlipResponse);
    assert!(site.restore(FID).unwrap() == content(TWO_PARTS));
    assert!(site.proxy.all_applied());
}

#[test]
fn a_cancel_interrupts_a_hanging_upload_and_aborts_it() {
    let Some(site) = Site::start() else { return };
    let (file, metadata) = source(&content(3 << 20));
    let control = control();
    site.proxy.inject("partNumber", 1, Fault::Hang);
    thread::scope(|scope| {
        let upload = scope.spawn(|| site.archive.store(FID, &file, &metadata, &|| Ok(()), &control).err());
        wait_for_faults(&site);
        let start = Instant::now();
        control.cancel();
        assert_eq!(upload.join().unwrap(), Some(Error::Cancelled));
        assert!(start.elapsed() < Duration::from_secs(5));
    });
    site.assert_empty();
}

#[test]
fn a_file_that_changes_leaves_no_object() {
    let Some(site) = Site::start() else { return };
    for size in [10, 3 << 20] {
        let (file, metadata) = source(&content(size));
        let result = site.archive.store(FID, &file, &metadata, &|| Err(Error::Changed), &control());
        assert_eq!(result.err(), Some(Error::Changed));
    }
    // Change the file between its two reads.
    let (file, metadata) = source(&content(3 << 20));
    site.proxy.inject("POST", usize::MAX, Fault::error(503, "SlowDown"));
    site.proxy.take_requests();
    thread::scope(|scope| {
        let upload = scope.spawn(|| site.archive.store(FID, &file, &metadata, &|| Ok(()), &control()).err());
        poll(wait_limit(), || site.proxy.take_requests().into_iter().find(|line| line.starts_with("POST")));
        file.write_all_at(b"changed", 100).unwrap();
        site.proxy.heal();
        assert_eq!(upload.join().unwrap(), Some(Error::Changed));
    });
    site.assert_empty();
}

#[test]
fn another_mover_aborts_an_abandoned_upload() {
    let Some(site) = Site::start() else { return };
    // Without the completion and the abort, the bucket looks as it does after a kill.
    site.proxy.inject("POST uploadId", 1, Fault::error(403, "AccessDenied"));
    site.proxy.inject("DELETE", 1, Fault::error(403, "AccessDenied"));
    assert!(site.store(FID, &content(3 << 20)).is_err());
    let other = coordinatool_archive_s3::open(&site.server.url(""), "fs").unwrap();
    assert_eq!(other.clean(Duration::from_secs(3600)), Ok(0));
    assert_eq!(site.server.unfinished_uploads().len(), 1);
    assert_eq!(other.clean(Duration::ZERO), Ok(1));
    site.assert_empty();

    // A record that outlives its completed upload must not cost the copy.
    site.proxy.inject("DELETE", 1, Fault::error(403, "AccessDenied"));
    site.store(FID, &content(3 << 20)).unwrap();
    assert_eq!(other.clean(Duration::ZERO), Ok(1));
    assert!(site.restore(FID).unwrap() == content(3 << 20));
}

#[test]
fn a_silent_or_dead_server_is_unavailable_and_not_empty() {
    let Some(mut site) = Site::start() else { return };
    site.proxy.inject("", usize::MAX, Fault::Hang);
    let impatient = coordinatool_archive_s3::open(
        &(site.server.url_through(site.proxy.address(), "") + "&timeout=2s"),
        "fs",
    )
    .unwrap();
    assert!(matches!(impatient.stat(FID), Err(Error::Unavailable(_))));

    site.archive = open(&site.server.url(""));
    site.store(FID, &content(TWO_PARTS)).unwrap();
    site.server.kill();
    assert!(matches!(site.restore(FID), Err(Error::Unavailable(text)) if text.contains("refused")));
    site.server.start_again();
    assert!(site.restore(FID).unwrap() == content(TWO_PARTS));
}
