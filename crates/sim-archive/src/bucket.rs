//! The object store behind the shipped bucket destination.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_archive::bucket::{ExpectedSize, Key, Listed, Objects, keys};
use coordinatool_archive::{
    Attributes, Checksum, Control, CopyInfo, DataVersion, Error, Fid, NewCopy, Purpose, Readiness, Result,
    Version,
};

use super::data::Port;
use super::storage::{Headers, Object, Storage};

pub const URL: &str = "s3://bucket/";

impl Objects for Port {
    fn location(&self, key: &str) -> String {
        [URL, key].concat()
    }

    fn uptime(&self) -> Duration {
        Duration::from_nanos(self.site.world().nanos)
    }

    fn random(&self) -> u32 {
        self.site.world().rng.next_u64() as u32
    }

    fn list(&self, start: String, after: Option<String>) -> impl Iterator<Item = Result<Listed>> {
        let page = self.call("list objects", |storage| {
            let objects =
                storage.contents.starting_with(&start).filter(|(key, _)| Some(*key) > after.as_ref());
            let listed = objects.map(|(key, object)| {
                Ok(Listed { key: key.clone(), size: object.bytes.len() as u64, modified: object.mtime })
            });
            listed.collect()
        });
        page.unwrap_or_else(|error| vec![Err(error)]).into_iter()
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.minor_call("get an object", |storage| Some(storage.contents.objects.get(key)?.bytes.clone()))
    }

    fn put(&self, key: &str, content: &[u8]) -> Result<()> {
        let is_trash_mark = key.starts_with(keys::TRASH);
        let needs_room = is_trash_mark && self.site.world().scenario.trash_needs_room;
        let object =
            Object { bytes: content.to_vec(), mtime: self.site.world().clock_seconds(), ..Object::default() };

        let key = key.to_owned();
        self.change(if is_trash_mark { "put a copy into the trash" } else { "put a mark" }, move |storage| {
            if needs_room && storage.is_full {
                return Err(Error::Full("the destination is full".to_owned()));
            }
            storage.insert(key, object);
            Ok(())
        })?
    }

    fn put_if_missing(&self, key: &str, content: &[u8]) -> Result<()> {
        self.call("record the owner", |storage| {
            if !storage.contents.objects.contains_key(key) {
                storage.insert(key.to_owned(), Object { bytes: content.to_vec(), ..Object::default() });
            }
        })
    }

    fn delete(&self, key: &str) -> Result<()> {
        let name = if Key::parse(key).is_some() { "delete a copy" } else { "delete a mark" };
        let key = key.to_owned();
        self.change(name, move |storage| storage.delete(&key)).map(drop)
    }

    fn upload(&self, new: &NewCopy<'_>, _control: &Control) -> Result<()> {
        let bytes = self.data_for(new)?;
        let checksum = Checksum::of(&bytes);
        (new.approve)(checksum)?;

        let Attributes { size, mtime, .. } = new.metadata.attributes;
        let data_version = new.metadata.data_version_for(checksum).map(|version| version.encode(new.fid));
        let headers =
            Headers { size, mtime, data_version, is_first_archive: new.metadata.is_first_archive() };
        let copy = Object { bytes, mtime, headers: Some(headers), ..Object::default() };
        self.put_copy(Key::new(new.fid, new.generation, checksum), copy)
    }

    fn duplicate(&self, source: Key, key: Key, _control: &Control) -> Result<()> {
        let name = source.to_string();
        let copy = self.call("read an object", |storage| storage.contents.objects.get(&name).cloned())?;
        self.put_copy(key, copy.ok_or_else(|| Error::Unavailable(format!("{name} has vanished")))?)
    }

    fn describe(
        &self,
        key: Key,
        _expected_size: ExpectedSize,
        _purpose: Purpose,
    ) -> Result<Option<CopyInfo>> {
        self.call("look up an object", |storage| describe(storage, key))
    }

    fn is_first_archive(&self, key: Key) -> Result<Option<bool>> {
        self.call("look up an object", |storage| {
            storage.contents.objects.get(&key.to_string()).map(Object::is_first_archive)
        })
    }

    fn layout(&self, _key: Key) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn read(&self, key: Key, size: u64, target: Option<&File>, _control: &Control) -> Result<Checksum> {
        self.check_readable(key)?;
        self.read_copy(&key.to_string(), size, target)
    }

    fn check_readable(&self, key: Key) -> Result<()> {
        self.refuse_if_cold(&key.to_string())
    }

    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        Ok(BTreeMap::new())
    }

    fn abort_abandoned_uploads(&self, _min_age: Duration) -> Result<u64> {
        Ok(0)
    }
}

impl Port {
    fn put_copy(&self, key: Key, copy: Object) -> Result<()> {
        self.change("publish the copy", move |storage| storage.insert(key.to_string(), copy))
    }
}

fn describe(storage: &Storage, key: Key) -> Option<CopyInfo> {
    let name = key.to_string();
    let copy = storage.contents.objects.get(&name)?;
    let Headers { size, mtime, data_version, .. } = copy.headers.as_ref()?;

    let Key { fid, generation, checksum, .. } = key;
    Some(CopyInfo {
        fid,
        location: [URL, &name].concat(),
        attributes: Attributes { size: copy.bytes.len() as u64, mtime: *mtime, ..Attributes::default() },
        version: Some(Version { generation, size: *size, checksum, mtime: *mtime }),
        data_version: data_version.as_ref().and_then(|text| DataVersion::decode(fid, text)),
        mtime_was_reset: false,
        has_mover_mtime_mark: false,
        copied_reference: None,
        readiness: if storage.is_cold(&name) { Readiness::Cold } else { Readiness::Online },
    })
}
