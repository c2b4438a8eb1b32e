//! An archive that reports data on tape as holes, although `read` returns it.

use std::cell::Cell;
use std::os::unix::fs::FileExt;

use super::{FID, Site};
use crate::posix::Format;
use crate::sys::FileSystemKind;
use crate::transfer::{DEFAULT_CHUNK_BYTES, Source};
use crate::{Checksum, Control, Depth, Error};

thread_local! {
    /// The offset from which `SEEK_DATA` finds no data.
    static OFFLINE_FROM: Cell<u64> = const { Cell::new(u64::MAX) };
}

pub(crate) fn hides_data_at(offset: u64) -> bool {
    offset >= OFFLINE_FROM.get()
}

#[test]
fn data_that_the_archive_reports_as_a_hole_is_restored() {
    let mut content = vec![0; 3_000_000];
    let copy = tempfile::tempfile().unwrap();
    for (offset, data) in [(0, b"first"), (2_999_995, b"final")] {
        content[offset..offset + data.len()].copy_from_slice(data);
        copy.write_all_at(data, offset as u64).unwrap();
    }
    let checksum = Checksum::of(&content);
    let source = Source {
        file: &copy,
        size: content.len() as u64,
        chunk_bytes: DEFAULT_CHUNK_BYTES,
        streams: 1,
        read_error: &|error| Error::destination("read the copy", error),
    };

    // Some file systems keep the start of an offline file on disk.
    for offline_from in [0, 1] {
        OFFLINE_FROM.set(offline_from);
        for recorded in [Some(checksum), None] {
            assert_eq!(source.read_copy(recorded, None, &Control::default()), Ok(checksum));

            let target = tempfile::tempfile().unwrap();
            assert_eq!(source.read_copy(recorded, Some(&target), &Control::default()), Ok(checksum));
            let mut restored = vec![1; content.len()];
            target.read_exact_at(&mut restored, 0).unwrap();
            assert!(restored == content, "offline from {offline_from}, recorded checksum {recorded:?}");
        }
    }
}

#[test]
fn the_check_before_a_release_reads_no_copy_that_may_be_on_tape() {
    // The columns: the file system, the bytes of the copy that are on disk, and whether the copy is read.
    let size = 1 << 20;
    for (kind, on_disk, is_read) in [
        (FileSystemKind::Nfs, 0, false),
        (FileSystemKind::Other, 1 << 16, false),
        (FileSystemKind::Nfs, size, true),
        (FileSystemKind::LocalDisk, 0, true),
    ] {
        let site = Site::new(1);
        let expected = site.archive_file(&vec![1; size]);
        replace_content(&site, size, on_disk);
        site.roots[0].assume_kind(kind);

        let passes =
            |depth| site.archive.verify(FID, &expected, depth, &Control::default())[0].result.is_ok();
        assert_eq!(passes(Depth::ChecksumWithoutRecall), !is_read, "{kind:?} {on_disk}");
        assert!(!passes(Depth::Checksum));
    }
}

#[test]
fn the_check_before_a_release_reads_a_compressed_or_sparse_copy() {
    // The columns: the bytes of the copy that are on disk, the packed size of the file, and whether the copy is read.
    let size = 20 << 20;
    for (on_disk, packed, is_read) in
        [(1 << 16, 1 << 16, true), (1 << 16, 1 << 20, false), (0, 100, false), (8 << 20, size, true)]
    {
        // On ext4, the record of so large a file would take a block if it were an xattr.
        let site = Site::with(1, Format::V1, false);
        let expected = site.archive_file(&vec![1; size]);
        site.files.set_packed_size(FID, packed as u64);
        replace_content(&site, size, on_disk);
        site.roots[0].assume_kind(FileSystemKind::Nfs);

        let findings = site.archive.verify(FID, &expected, Depth::ChecksumWithoutRecall, &Control::default());
        assert_eq!(findings[0].result.is_err(), is_read, "{on_disk} {packed}");
    }
}

/// Only a read can notice that the content of the copy is wrong afterwards.
fn replace_content(site: &Site, size: usize, on_disk: usize) {
    let copy = std::fs::File::options().write(true).open(site.copy(0)).unwrap();
    let mtime = copy.metadata().unwrap().modified().unwrap();
    copy.set_len(0).and_then(|()| copy.write_all_at(&vec![2; on_disk], 0)).unwrap();
    copy.set_len(size as u64).and_then(|()| copy.set_modified(mtime)).unwrap();
}
