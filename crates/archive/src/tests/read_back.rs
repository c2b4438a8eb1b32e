//! The evidence that copies were read back.

use super::*;

#[test]
fn the_evidence_lapses_when_a_copy_is_written_or_replaced() {
    let site = Site::new(2);
    let first = site.store(b"data");
    let evidence = site.archive.read_back(FID, first, &Control::default()).unwrap().unwrap();
    assert_eq!(site.archive.confirms(&evidence, FID, first), Ok(true));

    // A write that keeps the length and the mtime. The ctime advances in ticks of the kernel.
    let copy = File::options().write(true).open(site.copy(1)).unwrap();
    let before = copy.metadata().map(posix::Stat::from).unwrap();
    let mtime = copy.metadata().unwrap().modified().unwrap();
    while copy.metadata().map(posix::Stat::from).unwrap().ctime == before.ctime {
        copy.write_all_at(b"D", 0).and_then(|()| copy.set_modified(mtime)).unwrap();
    }
    assert_eq!(site.archive.confirms(&evidence, FID, first), Ok(false));
    assert!(matches!(site.archive.read_back(FID, first, &Control::default()), Err(Error::Damaged(_))));

    let second = site.store(b"data");
    assert_eq!(site.archive.confirms(&evidence, FID, first), Ok(false));
    assert_eq!(site.archive.confirms(&evidence, FID, second), Ok(false));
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

#[test]
fn only_the_whole_hint_counts() {
    for (data, expected) in
        [("read_back=1", true), ("a=b,read_back=1\0\0", true), ("a=read_back=1", false), ("", false)]
    {
        assert_eq!(crate::read_back::is_requested(data.as_bytes()), expected, "{data:?}");
    }
}
