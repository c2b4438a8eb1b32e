//! The evidence that copies were read back.

use super::*;

#[test]
fn the_evidence_lapses_when_a_copy_is_written_or_replaced() {
    let site = Site::new(2);
    let first = site.store(b"data");
    let evidence = site.archive.read_back(FID, first, &Control::default()).unwrap().unwrap();
    let confirms = |version| site.archive.confirms(&evidence, FID, version, &site.archive.stat(FID));
    assert_eq!(confirms(first), Ok(true));

    // A write that keeps the length and the mtime. The ctime advances in ticks of the kernel.
    let copy = File::options().write(true).open(site.copy(1)).unwrap();
    let before = copy.metadata().map(posix::Stat::from).unwrap();
    let mtime = copy.metadata().unwrap().modified().unwrap();
    while copy.metadata().map(posix::Stat::from).unwrap().ctime == before.ctime {
        copy.write_all_at(b"D", 0).and_then(|()| copy.set_modified(mtime)).unwrap();
    }
    assert_eq!(confirms(first), Ok(false));
    assert!(matches!(site.archive.read_back(FID, first, &Control::default()), Err(Error::Damaged(_))));

    let second = site.store(b"data");
    assert_eq!(confirms(first), Ok(false));
    assert_eq!(confirms(second), Ok(false));
}

#[test]
fn a_missing_copy_or_an_interruption_is_an_error() {
    let site = Site::new(2);
    let version = site.store(b"data");
    let interrupted = Control::default();
    interrupted.interrupt();
    assert_eq!(site.archive.read_back(FID, version, &interrupted), Err(Error::Cancelled));

    fs::remove_file(site.copy(1)).unwrap();
    assert!(matches!(site.archive.read_back(FID, version, &Control::default()), Err(Error::Damaged(_))));
}
