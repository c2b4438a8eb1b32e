//! Servers and gateways whose responses do not prove that an upload was stored.

use std::thread;

use coordinatool_archive::{Depth, Error};
use coordinatool_archive_s3::{BucketTest, DamagedUpload};
use harness::s3::{Fault, KMS_KEY};
use harness::{poll, wait_limit};

use super::*;

/// Waits for a request whose first line contains all `words`, and returns its key.
fn wait_for_request(site: &Site, words: [&str; 2]) -> String {
    let is_wanted = |line: &String| words.iter().all(|word| line.contains(word));
    let line = poll(wait_limit(), || site.proxy.take_requests().into_iter().find(is_wanted)).unwrap();
    let path = line.split([' ', '?']).nth(1).unwrap();
    path.trim_start_matches("/archive/").replace("%3A", ":")
}

#[test]
fn neither_a_status_nor_an_existing_object_completes_an_upload() {
    let Some(site) = Site::start() else { return };
    let data = content(5000);
    site.proxy.inject("PUT /fs/0x", usize::MAX, Fault::error(503, "SlowDown"));

    thread::scope(|scope| {
        let upload = scope.spawn(|| site.store(FID, &data).unwrap());

        // The server has kept the start of a broken upload.
        let key = wait_for_request(&site, ["PUT", "/fs/0x"]);
        site.server.put(&key, &data[..2000], &[]);
        site.proxy.inject("PUT /fs/0x", 1, Fault::Respond(200, "<html>Maintenance</html>".to_owned()));
        site.proxy.inject("PUT /fs/0x", 1, Fault::Acknowledge("0123456789abcdef0123456789abcdef".to_owned()));
        site.proxy.end_lasting_faults();
        upload.join().unwrap();
    });
    assert!(site.proxy.all_applied() && site.restore(FID).unwrap() == data);
}

#[test]
fn a_slow_completion_is_awaited_and_its_object_is_verified() {
    let Some(site) = Site::start() else { return };
    let data = content(3 << 20);
    site.proxy.inject("POST uploadId", 1, Fault::error(500, "InternalError"));
    site.proxy.inject("POST uploadId", usize::MAX, Fault::error(404, "NoSuchUpload"));

    thread::scope(|scope| {
        let upload = scope.spawn(|| site.store(FID, &data).unwrap());

        let key = wait_for_request(&site, ["POST", "uploadId"]);
        site.server.put(&key, &vec![0; data.len()], &[]);
        wait_for_request(&site, ["GET", "/fs/0x"]);
        site.proxy.heal();
        upload.join().unwrap();
    });
    assert!(site.restore(FID).unwrap() == data);

    // The response reports that the upload is complete, but the server has not completed it.
    let claim = "<CompleteMultipartUploadResult><ETag>1-1</ETag></CompleteMultipartUploadResult>";
    site.proxy.inject("POST uploadId", 1, Fault::Respond(200, claim.to_owned()));
    assert!(matches!(site.store(FID, &data), Err(Error::Unavailable(_))));
}

#[test]
fn an_object_is_read_back_only_if_no_receipt_proves_its_content() {
    let Some(mut site) = Site::start() else { return };
    let reads_while_storing = |site: &Site, size| {
        site.proxy.take_requests();
        site.store(FID, &content(size)).unwrap();
        let reads = site.count_requests("GET /archive/fs/0x");
        assert!(site.restore(FID).unwrap() == content(size));
        reads
    };

    site.archive = open(&site.url(&format!("&encryption=aws:kms&kms_key={KMS_KEY}")));
    assert_eq!([100, 3 << 20].map(|size| reads_while_storing(&site, size)), [0, 0]);
    for key in site.copies() {
        assert_eq!(site.server.header(&key, "x-amz-server-side-encryption").as_deref(), Some("aws:kms"));
    }

    // A rebind copies the object within the server.
    let [old, new] = [2, 3].map(|oid| Fid { oid, ..FID });
    site.store(old, &content(9 << 20)).unwrap();
    site.archive.rebind_deleted_file(old, new, &Expected::default(), &control()).unwrap();
    assert!(site.restore(new).unwrap() == content(9 << 20));

    // With this encryption, the ETags are not MD5s, and the mover is not configured for that.
    site.server.encrypt_new_objects();
    site.archive = open(&site.url(""));
    assert_eq!([100, 3 << 20].map(|size| reads_while_storing(&site, size)), [1, 1]);
}

#[test]
fn the_test_for_the_doctor_notices_an_accepted_upload() {
    let Some(site) = Site::start() else { return };
    let test = BucketTest::new(&site.url(""), "fs").unwrap();
    let md5_of_the_intended_data = "c7fc420e08eaaa780cea974e8267ac94";

    site.proxy.inject("PUT", 1, Fault::Acknowledge("opaque".to_owned()));
    assert_eq!(test.damaged_upload(), Ok(DamagedUpload::Stored));
    site.proxy.inject("PUT", 1, Fault::Acknowledge(md5_of_the_intended_data.to_owned()));
    assert_eq!(test.damaged_upload(), Ok(DamagedUpload::Confirmed));
    assert_eq!(site.count_requests("DELETE /archive/fs/upload-test-"), 2);
}

#[test]
fn the_pages_of_a_gateway_are_neither_a_missing_nor_a_damaged_copy() {
    let Some(site) = Site::start() else { return };
    site.store(FID, b"data").unwrap();

    site.proxy.inject("/fs/0x", 2, Fault::Respond(200, "down".to_owned()));
    assert_eq!(site.restore(FID).unwrap(), b"data");
    site.proxy.inject("/fs/0x", usize::MAX, Fault::Respond(404, "no such route".to_owned()));
    assert!(matches!(site.restore(FID), Err(Error::Unavailable(_))));
}

#[test]
fn the_evidence_of_a_read_lapses_when_the_object_is_overwritten() {
    let Some(site) = Site::start() else { return };
    let version = site.store(FID, b"data").unwrap();
    let evidence = site.archive.read_back(FID, version, &Control::default()).unwrap().unwrap();
    let confirms = || {
        let expected = Expected { reference: Some(version), ..Expected::default() };
        let found = site.archive.verify(FID, &expected, Depth::Length, &Control::default());
        site.archive.confirms(&evidence, FID, version, &found)
    };
    assert_eq!(confirms(), Ok(true));

    site.server.put(&site.server.keys("fs/0x")[0], b"DATA", &[]);
    assert_ne!(confirms(), Ok(true));
}
