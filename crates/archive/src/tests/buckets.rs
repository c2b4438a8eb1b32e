//! Cases in a bucket that the archive simulator reaches too rarely.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::*;
use crate::bucket::{Bucket, ExpectedSize, Key, Listed, Objects};

const CONTENT: &[u8] = b"one";

#[test]
fn a_good_copy_stays_in_the_trash_while_the_reference_names_a_truncated_one() {
    let objects = MemoryObjects::default();
    let files = ModelFileSystem::new(FileSystemId(1));
    let archive = Archive::new(Box::new(Bucket::new(objects.clone())), None, files.clone());
    archive.probe(Adopt::EvenIfEmpty).unwrap();

    // The second request moves the first copy to the trash.
    let file = file_with(CONTENT);
    let store = || archive.store(FID, &file, &metadata(&file), &|| Ok(()), &Control::default()).unwrap();
    store();
    let reference = store();
    let expected = Expected { reference: Some(reference), ..sized(CONTENT.len()) };
    files.put(FID, CopyState::Current, expected);

    let key = Key::new(FID, reference.generation, reference.checksum);
    objects.put(&key.to_string(), &CONTENT[..1]).unwrap();
    archive.empty_trash(0, Duration::ZERO).1.unwrap();

    let target = tempfile::NamedTempFile::new().unwrap();
    let sources = archive.find_restore_sources(FID, &expected).unwrap();
    sources.restore(target.as_file(), &Control::default()).unwrap();
    assert_eq!(fs::read(target.path()).unwrap(), CONTENT);
}

/// An object store for copies of [`CONTENT`].
#[derive(Clone, Default)]
struct MemoryObjects(Arc<Mutex<BTreeMap<String, Vec<u8>>>>);

impl Objects for MemoryObjects {
    fn location(&self, key: &str) -> String {
        format!("s3://bucket/{key}")
    }

    fn uptime(&self) -> Duration {
        Duration::ZERO
    }

    fn random(&self) -> u32 {
        1
    }

    fn list(&self, start: String, after: Option<String>) -> impl Iterator<Item = Result<Listed>> {
        let objects = self.0.lock().clone();
        objects
            .into_iter()
            .filter(move |(key, _)| key.starts_with(&start) && Some(key) > after.as_ref())
            .map(|(key, bytes)| Ok(Listed { key, size: bytes.len() as u64, modified: MTIME }))
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(key).cloned())
    }

    fn put(&self, key: &str, content: &[u8]) -> Result<()> {
        self.0.lock().insert(key.to_owned(), content.to_vec());
        Ok(())
    }

    fn put_if_missing(&self, key: &str, content: &[u8]) -> Result<()> {
        self.0.lock().entry(key.to_owned()).or_insert_with(|| content.to_vec());
        Ok(())
    }

    fn delete(&self, key: &str) -> Result<()> {
        self.0.lock().remove(key);
        Ok(())
    }

    fn upload(&self, new: &NewCopy<'_>, _control: &Control) -> Result<()> {
        let checksum = Checksum::of(CONTENT);
        (new.approve)(checksum)?;
        self.put(&Key::new(new.fid, new.generation, checksum).to_string(), CONTENT)
    }

    fn duplicate(&self, source: Key, key: Key, _control: &Control) -> Result<()> {
        self.put(&key.to_string(), &self.get(&source.to_string())?.unwrap())
    }

    fn describe(&self, key: Key, _size: ExpectedSize, _purpose: Purpose) -> Result<Option<CopyInfo>> {
        let Key { fid, generation, checksum, .. } = key;
        Ok(self.get(&key.to_string())?.map(|bytes| CopyInfo {
            fid,
            location: self.location(&key.to_string()),
            attributes: Attributes { size: bytes.len() as u64, mtime: MTIME, ..Attributes::default() },
            version: Some(Version { generation, size: CONTENT.len() as u64, checksum, mtime: MTIME }),
            data_version: None,
            mtime_was_reset: false,
            has_mover_mtime_mark: false,
            copied_reference: None,
            readiness: Readiness::Online,
        }))
    }

    fn is_first_archive(&self, key: Key) -> Result<Option<bool>> {
        Ok(self.get(&key.to_string())?.map(|_| false))
    }

    fn layout(&self, _key: Key) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn read(&self, key: Key, _size: u64, target: Option<&File>, _control: &Control) -> Result<Checksum> {
        let bytes = self.get(&key.to_string())?.unwrap();
        if let Some(target) = target {
            target.write_all_at(&bytes, 0).unwrap();
        }
        Ok(Checksum::of(&bytes))
    }

    fn check_readable(&self, _key: Key) -> Result<()> {
        Ok(())
    }

    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        Ok(BTreeMap::new())
    }

    fn abort_abandoned_uploads(&self, _min_age: Duration) -> Result<u64> {
        Ok(0)
    }
}
