//! Objects in cold storage, which the proxy imitates.

use std::os::unix::fs::FileExt;

use coordinatool_archive::{ColdCopy, Depth, Error, Readiness};
use harness::s3::{ColdClass, Fault};

use super::*;

#[track_caller]
fn cold_copy<T>(result: Result<T>) -> ColdCopy {
    match result.err() {
        Some(Error::Cold(copy)) => *copy,
        other => panic!("expected a cold copy, got {other:?}"),
    }
}

fn readiness(site: &Site) -> Readiness {
    site.destination().stat(FID).unwrap().unwrap().readiness
}

/// Starts the recall of the file's copy through a destination with these options.
fn recall_with(site: &Site, options: &str) -> Result<()> {
    cold_copy(open(&site.url(options)).find_restore_sources(FID, &Expected::default())).recall()
}

#[test]
fn a_cold_object_is_restored_after_one_recall() {
    let Some(mut site) = Site::start() else { return };
    for (class, size) in
        [(ColdClass::Glacier, 10), (ColdClass::DeepArchive, 100_000), (ColdClass::TieredArchive, 10)]
    {
        site = site.emptied();
        site.store(FID, &content(size)).unwrap();
        site.proxy.make_copies_cold(class);
        assert_eq!(readiness(&site), Readiness::Cold);

        // The check before a release accepts the copy without a recall.
        let findings =
            site.archive.verify(FID, &Expected::default(), Depth::ChecksumWithoutRecall, &control());
        assert!(findings[0].result.is_ok(), "{findings:?}");
        assert_eq!(site.proxy.recalls().len(), 0);

        let mut copy = cold_copy(site.restore(FID));
        assert_eq!((copy.bytes, copy.is_recalling, site.proxy.recalls().len()), (size as u64, false, 0));
        copy.recall().unwrap();
        assert_eq!(readiness(&site), Readiness::Recalling);
        assert!(cold_copy(site.restore(FID)).is_recalling);

        // Another mover can repeat the request, while the recall runs or afterwards.
        copy.recall().unwrap();
        site.proxy.finish_recalls();
        site.proxy.inject("POST restore", 1, Fault::error(403, "ObjectAlreadyInActiveTierError"));
        copy.recall().unwrap();
        assert_eq!(readiness(&site), Readiness::Online);
        assert!(site.restore(FID).unwrap() == content(size));
        assert_eq!(site.proxy.recalls(), ["Standard"]);
    }
}

#[test]
fn a_tier_that_is_not_available_gives_way_to_the_standard_one() {
    let Some(site) = Site::start() else { return };
    site.store(FID, b"data").unwrap();
    for (class, tier) in [
        (ColdClass::Glacier, "Expedited"),
        (ColdClass::DeepArchive, "bulk"),
        (ColdClass::DeepArchive, "Expedited"),
    ] {
        site.proxy.make_copies_cold(class);
        recall_with(&site, &format!("&recall_tier={tier}")).unwrap();
    }

    site.proxy.make_copies_cold(ColdClass::Glacier);
    site.proxy.inject("POST restore", 1, Fault::error(503, "GlacierExpeditedRetrievalNotAvailable"));
    recall_with(&site, "&recall_tier=Expedited").unwrap();
    assert_eq!(site.proxy.recalls(), ["Expedited", "Bulk", "Standard", "Standard"]);

    site.proxy.make_copies_cold(ColdClass::Glacier);
    site.proxy.inject("POST restore", 1, Fault::error(403, "AccessDenied"));
    assert!(matches!(recall_with(&site, ""), Err(Error::Other { errno: libc::EACCES, .. })));
}

#[test]
fn a_packed_object_is_recalled_by_its_own_length_even_without_metadata() {
    const SIZE: u64 = 1 << 40;
    let Some(site) = Site::start() else { return };
    let (file, mut metadata) = source(b"");
    file.set_len(SIZE).unwrap();
    file.write_all_at(&content(50_000), 1 << 20).unwrap();
    metadata.attributes.size = SIZE;
    let version = site.archive.store(FID, &file, &metadata, &|| Ok(()), &control()).unwrap();
    let key = &site.copies()[0];
    let object = site.server.get(key).unwrap();

    for headers in [site.server.metadata(key), Vec::new()] {
        site.server.put(key, &object, &headers);
        for reference in [Some(version), None] {
            let expected = Expected { size: Some(SIZE), reference, ..Expected::default() };
            site.proxy.make_copies_cold(ColdClass::Glacier);
            let mut copy = cold_copy(site.archive.find_restore_sources(FID, &expected));
            assert_eq!(copy.bytes, object.len() as u64);

            copy.recall().unwrap();
            site.proxy.finish_recalls();
            let target = tempfile::tempfile().unwrap();
            site.archive.find_restore_sources(FID, &expected).unwrap().restore(&target, &control()).unwrap();
            assert_eq!(target.metadata().unwrap().len(), SIZE);
        }
    }
}

#[test]
fn a_warm_second_copy_is_used_and_awaited_before_any_recall() {
    let Some(site) = Site::start() else { return };
    let warm_proxy = Proxy::start(site.server.address());
    let [cold, warm] = [site.url(""), site.server.url_through(warm_proxy.address(), "warm")]
        .map(|url| Box::new(coordinatool_archive_s3::open(&url, "fs").unwrap()));
    let site =
        Site { archive: Archive::new(cold, Some(warm), ModelFileSystem::new(FileSystemId(1))), ..site };
    site.archive.probe(Adopt::EvenIfEmpty).unwrap();
    site.store(FID, b"data").unwrap();

    site.proxy.make_copies_cold(ColdClass::Glacier);
    assert_eq!(site.restore(FID).unwrap(), b"data");

    warm_proxy.inject("", usize::MAX, Fault::error(301, "PermanentRedirect"));
    assert!(matches!(site.restore(FID), Err(Error::Unavailable(_))));
    warm_proxy.heal();

    // Of two cold copies, the one whose recall is running has been paid for.
    warm_proxy.make_copies_cold(ColdClass::Glacier);
    let second = &site.archive.destinations()[1];
    cold_copy(second.check_readable(&second.stat(FID).unwrap().unwrap())).recall().unwrap();
    assert!(cold_copy(site.restore(FID)).is_recalling);
    warm_proxy.finish_recalls();
    assert_eq!(site.restore(FID).unwrap(), b"data");

    // If one copy is missing and the other is cold, the data is not lost.
    site.server.delete(&site.server.keys("warm/fs/0x")[0]);
    assert!(!cold_copy(site.restore(FID)).is_recalling);
}

/// Returns a site with a second destination, and the proxy of that one.
fn with_second_destination(
    site: Site,
    first_options: &str,
    files: std::sync::Arc<ModelFileSystem>,
) -> (Site, Proxy) {
    let proxy = Proxy::start(site.server.address());
    let [first, second] = [site.url(first_options), site.server.url_through(proxy.address(), "second")]
        .map(|url| Box::new(coordinatool_archive_s3::open(&url, "fs").unwrap()));
    let archive = Archive::new(first, Some(second), files);
    archive.probe(Adopt::EvenIfEmpty).unwrap();
    (Site { archive, ..site }, proxy)
}

#[test]
fn a_damaged_warm_copy_is_not_downloaded_again_during_the_recall_of_the_other() {
    let Some(site) = Site::start() else { return };
    let (site, warm_proxy) = with_second_destination(site, "", ModelFileSystem::new(FileSystemId(1)));
    site.store(FID, b"data").unwrap();
    let key = &site.server.keys("second/fs/0x")[0];
    site.server.put(key, b"junk", &site.server.metadata(key));
    site.proxy.make_copies_cold(ColdClass::Glacier);
    cold_copy(site.restore(FID)).recall().unwrap();

    warm_proxy.take_requests();
    assert!(cold_copy(site.restore(FID)).is_recalling);
    let downloads = |line: &&String| line.starts_with("GET") && line.contains("/second/fs/0x");
    assert_eq!(warm_proxy.take_requests().iter().find(downloads), None);

    site.proxy.finish_recalls();
    let target = tempfile::tempfile().unwrap();
    let sources = site.archive.find_restore_sources(FID, &Expected::default()).unwrap();
    assert!(sources.restore(&target, &control()).unwrap().needs_repair());
}

#[test]
fn of_two_cold_copies_the_one_within_its_limit_is_recalled() {
    let Some(site) = Site::start() else { return };
    let (site, second_proxy) =
        with_second_destination(site, "&recall_limit=0", ModelFileSystem::new(FileSystemId(1)));
    site.store(FID, b"data").unwrap();
    site.proxy.make_copies_cold(ColdClass::Glacier);
    second_proxy.make_copies_cold(ColdClass::Glacier);

    cold_copy(site.restore(FID)).recall().unwrap();
    assert_eq!((site.proxy.recalls().len(), second_proxy.recalls().len()), (0, 1));
}

#[test]
fn a_recovered_file_gets_its_own_copy_although_the_first_one_is_damaged() {
    let Some(site) = Site::start() else { return };
    let files = ModelFileSystem::new(FileSystemId(1));
    let (site, _second_proxy) = with_second_destination(site, "", files.clone());
    site.store(FID, b"data").unwrap();
    let copy = site.destination().stat(FID).unwrap().unwrap();
    let key = &site.copies()[0];
    site.server.put(key, b"junk", &site.server.metadata(key));

    let new = Fid { oid: 2, ..FID };
    files.put(new, coordinatool_archive::CopyState::None, Expected::default());
    let origin = coordinatool_archive::Origin::of_copy(Some(FileSystemId(1)), &copy);
    site.archive.duplicate_origin(&origin, new, &control()).unwrap();
    assert_eq!(site.restore(new).unwrap(), b"data");
}
