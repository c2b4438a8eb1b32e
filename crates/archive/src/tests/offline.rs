//! An archive that reports data on tape as holes, although `read` returns it.

use std::cell::Cell;
use std::os::unix::fs::FileExt;

use crate::transfer::{DEFAULT_CHUNK_BYTES, Source};
use crate::{Checksum, Control, Error};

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
