//! Features that servers implement differently: digests, encryption, versions, locks and addressing.
//!
//! `servers` runs these tests.

use base64::prelude::{BASE64_STANDARD, Engine};
use coordinatool_archive_s3::{BucketTest, DamagedUpload};
use harness::s3::{DOMAIN, Fault};
use md5::{Digest, Md5};

use super::*;

/// The smallest size that is uploaded in parts with the memory budget of the tests.
const ONE_PART: usize = (2 << 20) + 1;

fn assert_round_trips(site: &Site) {
    for size in [1000, ONE_PART] {
        site.store(FID, &content(size)).unwrap();
        assert!(site.restore(FID).unwrap() == content(size), "{size}");
    }
}

fn bucket_test(site: &Site, options: &str) -> BucketTest {
    BucketTest::new(&site.url(options), "fs").unwrap()
}

pub fn a_damaged_upload_is_rejected_and_repeated(site: &Site) {
    assert_eq!(bucket_test(site, "").damaged_upload(), Ok(DamagedUpload::Rejected));
    site.assert_empty();

    for (size, request) in [(1000, "PUT /fs/0x"), (ONE_PART, "PUT partNumber")] {
        site.proxy.inject(request, 1, Fault::FlipRequest);
        site.proxy.take_requests();
        site.store(FID, &content(size)).unwrap();

        // The server's receipts were sufficient, so nothing was read back.
        assert_eq!(site.count_requests("GET /archive/fs/0x"), 0, "{size}");
        assert!(site.proxy.all_applied() && site.restore(FID).unwrap() == content(size), "{size}");
    }
}

pub fn an_encrypted_bucket_is_reached_by_its_host_name_through_a_proxy(site: &mut Site) {
    site.archive = open(&format!(
        "s3://archive?endpoint=http://{DOMAIN}&addressing=virtual&proxy=http://{}&encryption=AES256&credentials={}",
        site.proxy.address(),
        site.server.credentials().display(),
    ));
    assert_round_trips(site);

    assert!(site.count_requests(&format!("PUT http://archive.{DOMAIN}/fs/0x")) > 0);
    for key in site.copies() {
        assert_eq!(site.server.header(&key, "x-amz-server-side-encryption").as_deref(), Some("AES256"));
    }
}

pub fn a_rule_that_expires_copies_is_found(site: &Site) {
    assert_eq!(bucket_test(site, "").expires_copies(), Ok(false));
    for (prefix, expires_copies) in [("fs/", true), ("logs/", false)] {
        let document = format!(
            "<LifecycleConfiguration><Rule><ID>tidy</ID><Status>Enabled</Status>\
             <Filter><Prefix>{prefix}</Prefix></Filter><Expiration><Days>35</Days></Expiration>\
             </Rule></LifecycleConfiguration>"
        );
        site.server.set_lifecycle(&document, &BASE64_STANDARD.encode(Md5::digest(&document)));
        assert_eq!(bucket_test(site, "").expires_copies(), Ok(expires_copies), "{prefix}");
    }
}

pub fn versions_are_deleted_only_on_request_and_unless_they_are_locked(site: &mut Site) {
    let keeps_deleted_objects = |site: &Site, options| bucket_test(site, options).keeps_deleted_objects();
    assert_eq!(keeps_deleted_objects(site, ""), Ok(false));
    site.server.enable_versions();
    assert_eq!(keeps_deleted_objects(site, ""), Ok(true));
    assert_eq!(keeps_deleted_objects(site, "&old_versions=delete"), Ok(false));

    // Each upload in parts writes and deletes a record.
    let records = |site: &Site| site.server.versions("fs/uploads/").len();
    site.archive = open(&site.url("&old_versions=delete"));
    for _ in 0..3 {
        site.proxy.inject("PUT /fs/uploads/", 1, Fault::LoseResponse);
    }
    assert_round_trips(site);
    assert_eq!(records(site), 0);

    site.archive = open(&site.url(""));
    assert_round_trips(site);
    let version_and_delete_marker = 2;
    assert_eq!(records(site), version_and_delete_marker);

    site.server.switch_to_locked_bucket();
    site.archive = open(&site.url("&old_versions=delete"));
    site.archive.probe(Adopt::EvenIfEmpty).unwrap();
    assert_round_trips(site);
    assert_eq!(records(site), version_and_delete_marker);
    assert_eq!(site.server.keys("fs/uploads/"), [""; 0]);
}

#[test]
fn movers_that_reach_different_buckets_under_one_url_archive_nothing() {
    let Some(site) = Site::start() else { return };
    let files = ModelFileSystem::new(FileSystemId(1));
    // Another key prefix stands for another server.
    let start = |mover, prefix| {
        let destination = coordinatool_archive_s3::open(&site.url(""), prefix).unwrap();
        let view = coordinatool_archive::DestinationView::new(mover, &[1], "s3://archive/hsm");
        let archive = Archive::new(Box::new(destination), None, files.clone()).with_views(vec![view]);
        archive.probe(Adopt::EvenIfEmpty).unwrap();
        archive
    };
    let (file, metadata) = source(b"data");
    let archives = |archive: &Archive| archive.store(FID, &file, &metadata, &|| Ok(()), &control()).is_ok();

    let (a, b) = (start("a", "fs"), start("b", "other"));
    assert!(!archives(&a) && !archives(&b) && site.copies().is_empty());
    assert!(archives(&start("b", "fs")) && archives(&a));

    // The comparison costs a running mover no request.
    site.proxy.take_requests();
    assert!(archives(&a));
    assert_eq!(site.count_requests("GET"), 0);
}
