//! Destinations that are full.

use parking_lot::Mutex;

use super::*;

/// A directory with a quota on the bytes of its copies. Like a bucket, it does not report its free space.
struct Limited {
    inner: Posix,
    free_bytes: Mutex<u64>,
}

impl Limited {
    fn take(&self, bytes: u64) -> Result<()> {
        let mut free = self.free_bytes.lock();
        *free = free.checked_sub(bytes).ok_or_else(|| Error::Full("over quota".to_owned()))?;
        Ok(())
    }
}

impl Destination for Limited {
    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        self.take(new.metadata.attributes.size)?;
        self.inner.store(new, control)
    }

    fn remove(&self, fid: Fid) -> Result<bool> {
        if self.inner.stat(fid)?.is_some() {
            self.take(1)?;
        }
        self.inner.remove(fid)
    }

    fn delete(&self, trashed: &Trashed) -> Result<()> {
        *self.free_bytes.lock() += trashed.copy.attributes.size;
        self.inner.delete(trashed)
    }

    forward_common_methods!();
}

fn full_archive(site: &Site) -> Archive {
    let limited = Limited { inner: site.roots[0].clone(), free_bytes: Mutex::new(0) };
    Archive::new(Box::new(limited), None, site.files.clone())
}

fn store_as(archive: &Archive, fid: Fid, data: &[u8]) -> Result<Version> {
    let file = file_with(data);
    archive.store(fid, &file, &metadata(&file), &|| Ok(()), &Control::default())
}

#[test]
fn a_full_destination_gives_up_its_oldest_copies_and_only_as_many_as_help() {
    // Three deleted files of four bytes each. The later the FID, the longer its copy has been in the trash.
    let deleted = [1, 2, 3].map(|oid| Fid::new(FID.seq, oid, 0));
    for (size, is_stored, remaining) in [(4, true, 2), (5, true, 1), (12, true, 0), (13, false, 3)] {
        let site = Site::new(1);
        for fid in deleted {
            store_as(&site.archive, fid, b"gone").unwrap();
            site.archive.remove(fid).unwrap();
            let entry = PathBuf::from(&site.roots[0].trashed(fid).unwrap()[0].copy.location);
            fs::rename(&entry, entry.with_file_name(format!("{}_0", 100 - fid.oid))).unwrap();
        }

        assert_eq!(store_as(&full_archive(&site), FID, &vec![1; size]).is_ok(), is_stored, "{size}");
        let kept: Vec<Fid> =
            deleted.into_iter().filter(|fid| !site.roots[0].trashed(*fid).unwrap().is_empty()).collect();
        assert_eq!(kept, deleted[..remaining], "{size}");
    }
}

#[test]
fn without_room_for_the_trash_only_the_copy_of_a_deleted_file_is_deleted() {
    let site = Site::new(1);
    let expected = site.archive_file(b"one");
    assert!(matches!(full_archive(&site).remove(FID), Err(Error::Full(_))));
    assert_eq!(site.restore(expected).unwrap(), b"one");

    site.files.delete(FID);
    assert_eq!(full_archive(&site).remove(FID), Ok(true));
    assert!(!site.copy(0).exists() && site.trash().is_empty());
}
