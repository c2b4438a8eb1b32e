//! The operations of a [`Destination`] on the objects of a bucket.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_archive::{
    Adopt, Checksum, Control, CopyInfo, Destination, Error, Fid, Generation, NewCopy, Result, Stored,
};
use parking_lot::Mutex;

use crate::client::{Client, Listed, Object, Retry};
use crate::download::Download;
use crate::keys::{self, COPIES, Key, MARKER};
use crate::metadata::{self, LAYOUT};
use crate::settings::Settings;
use crate::{multipart, upload};

/// The format covers the keys, the metadata and the records of uploads.
const MARKER_CONTENT: &str = "coordinatool S3 archive, format 1";
/// For this long after a successful probe, an empty listing is accepted without another probe.
const PROBE_VALIDITY: Duration = Duration::from_secs(1);
/// Prefetched objects use at most 4 MiB.
const MAX_PREFETCHED_OBJECTS: usize = 128;
const MAX_PREFETCHED_BYTES: u64 = 32 << 10;

pub struct S3 {
    name: String,
    client: Arc<Client>,
    probed_at: Mutex<Option<Instant>>,
    /// The error of the latest lookup, if the server was unavailable.
    outage: Mutex<Option<Error>>,
    outage_lookup: Mutex<()>,
    /// Objects that are about to be restored. Keeping them halves the number of requests for a small file.
    prefetched: Mutex<VecDeque<(Key, Object)>>,
}

impl S3 {
    /// Parses the URL and reads the credentials. Does not contact the server.
    pub fn open(url: &str, fsname: &str) -> std::result::Result<Self, String> {
        let settings = Settings::parse(url, fsname, &|name| std::env::var(name).ok())
            .map_err(|error| format!("invalid S3 destination: {error}"))?;
        Ok(Self {
            name: settings.location("").trim_end_matches('/').to_owned(),
            client: Arc::new(Client::new(settings)?),
            probed_at: Mutex::default(),
            outage: Mutex::default(),
            outage_lookup: Mutex::default(),
            prefetched: Mutex::default(),
        })
    }

    /// Lists the objects of a file. During an outage only one caller at a time waits for the server, so that
    /// restores from the other destination are not delayed.
    fn look_up(&self, fid: Fid) -> Result<Vec<Listed>> {
        let outage = self.outage.lock().clone();
        let _turn = outage.map(|error| self.outage_lookup.try_lock().ok_or(error)).transpose()?;
        let objects = objects_of(&self.client, fid);
        *self.outage.lock() =
            objects.as_ref().err().filter(|error| matches!(error, Error::Unavailable(_))).cloned();
        let objects = objects?;
        let probed_at = *self.probed_at.lock();
        if probed_at.is_none_or(|time| objects.is_empty() && time.elapsed() > PROBE_VALIDITY) {
            self.probe(Adopt::Never)?;
        }
        Ok(objects)
    }

    /// Returns the key and the size of the current copy.
    fn newest(&self, fid: Fid) -> Result<Option<(Key, u64)>> {
        self.prefetched.lock().retain(|(key, _)| key.fid != fid);
        Ok(self.look_up(fid)?.iter().rev().find_map(|object| Some((Key::parse(&object.key)?, object.size))))
    }

    fn describe(&self, key: Key, object: &Object) -> CopyInfo {
        metadata::decode(key, self.client.settings.location(&key.to_string()), object.size, &object.headers)
    }

    fn key_of(&self, copy: &CopyInfo) -> Result<Key> {
        copy.location.strip_prefix(&self.client.settings.location("")).and_then(Key::parse).ok_or_else(|| {
            Error::Other {
                errno: libc::EINVAL,
                message: format!("{} is not in {}", copy.location, self.name),
            }
        })
    }

    fn take_prefetched(&self, key: Key) -> Option<Object> {
        let mut prefetched = self.prefetched.lock();
        let index = prefetched.iter().position(|(other, _)| *other == key)?;
        prefetched.remove(index).map(|(_, object)| object)
    }

    fn list_fids(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        let mut fids = Vec::new();
        // `z` sorts after the name of every copy.
        let mut objects = self.client.list(COPIES, after.map(|fid| keys::directory(fid) + "z"));
        while fids.len() < limit
            && let Some(object) = objects.next()
        {
            let fid = Key::parse(&object?.key).map(|key| key.fid);
            if fid != fids.last().copied().or(after) {
                fids.extend(fid);
            }
        }
        Ok(fids)
    }
}

impl Destination for S3 {
    fn name(&self) -> &str {
        &self.name
    }

    fn probe(&self, adopt: Adopt) -> Result<()> {
        let name = &self.name;
        match self.client.content(MARKER)? {
            Some(content) if content.trim_ascii() == MARKER_CONTENT.as_bytes() => {}
            Some(_) => {
                let message = format!("{name}/{MARKER} names an unknown format; upgrade the mover");
                return Err(Error::Unavailable(message));
            }
            None if adopt != Adopt::EvenIfEmpty && self.list_fids(None, 1)?.is_empty() => {
                return Err(Error::Unavailable(format!(
                    "{name} has neither copies nor the marker {MARKER}; check the bucket and the prefix"
                )));
            }
            None if adopt == Adopt::Never => {}
            None => self.client.put(Retry::Briefly, MARKER, format!("{MARKER_CONTENT}\n").as_bytes())?,
        }
        *self.probed_at.lock() = Some(Instant::now());
        *self.outage.lock() = None;
        Ok(())
    }

    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<Box<dyn Stored>> {
        let key = upload::store(&self.client, new, control)?;
        Ok(Box::new(NewObject { client: Arc::clone(&self.client), key, is_first: new.previous.is_none() }))
    }

    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        let Some((key, _)) = self.newest(fid)? else { return Ok(None) };
        Ok(Some(self.describe(key, &self.client.head(&key.to_string())?)))
    }

    fn stat_before_read(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        let Some((key, size)) = self.newest(fid)? else { return Ok(None) };
        let name = key.to_string();
        // An object in cold storage cannot be read, but its version is still needed to judge the other copy.
        let whole = if size <= MAX_PREFETCHED_BYTES { self.client.get(&name).ok().flatten() } else { None };
        let object = whole.map_or_else(|| self.client.head(&name), Ok)?;
        let copy = self.describe(key, &object);
        let mut prefetched = self.prefetched.lock();
        prefetched.push_front((key, object));
        prefetched.truncate(MAX_PREFETCHED_OBJECTS);
        Ok(Some(copy))
    }

    fn layout(&self, copy: &CopyInfo) -> Result<Option<Vec<u8>>> {
        let key = self.key_of(copy)?;
        let prefetched = self
            .prefetched
            .lock()
            .iter()
            .find(|(other, _)| *other == key)
            .map(|(_, object)| object.headers.clone());
        let headers = match prefetched {
            Some(headers) => headers,
            None => self.client.head(&key.to_string())?.headers,
        };
        if metadata::side_fields(&headers).any(|field| field == LAYOUT) {
            return self.client.content(&key.side_object(LAYOUT));
        }
        Ok(metadata::inline_layout(&headers))
    }

    fn read(&self, copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum> {
        let key = self.key_of(copy)?;
        let download = Download::new(copy.attributes.size, target, control);
        match self.take_prefetched(key).and_then(|object| object.content) {
            Some(content) => download.read_memory(&content),
            None => download.read_object(&self.client, &key.to_string()),
        }
    }

    fn remove(&self, fid: Fid) -> Result<bool> {
        let objects = self.look_up(fid)?;
        delete_copies(&self.client, &objects, |_| true)?;
        Ok(objects.iter().any(|object| Key::parse(&object.key).is_some()))
    }

    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        self.probe(Adopt::Never)?;
        self.list_fids(after, limit)
    }

    fn rebind(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()> {
        let source = self.key_of(copy)?;
        if source.fid == new {
            return Ok(());
        }
        let replaced = self.newest(new)?.map(|(key, _)| key.generation);
        // Keep the generation if possible, because it orders this copy against the other destination's.
        let lowest = Generation(replaced.map_or(0, |generation| generation.0.saturating_add(1)));
        let key = Key::new(new, source.generation.max(lowest), source.checksum);
        upload::duplicate(&self.client, source, key, control)?;
        Box::new(NewObject { client: Arc::clone(&self.client), key, is_first: replaced.is_none() })
            .confirm()?;
        self.remove(source.fid).map(drop)
    }

    fn clean(&self, min_age: Duration) -> Result<u64> {
        multipart::abort_abandoned(&self.client, min_age)
    }
}

struct NewObject {
    client: Arc<Client>,
    key: Key,
    is_first: bool,
}

impl Stored for NewObject {
    fn confirm(self: Box<Self>) -> Result<()> {
        if self.is_first {
            return Ok(());
        }
        let objects = objects_of(&self.client, self.key.fid)?;
        // If the copy is gone, the file was removed from the archive, and any other copy is a later one.
        let exists = objects.iter().any(|object| Key::parse(&object.key) == Some(self.key));
        delete_copies(&self.client, &objects, |key| exists && key.generation < self.key.generation)
    }

    fn roll_back(self: Box<Self>) -> Result<()> {
        delete_copies(&self.client, &objects_of(&self.client, self.key.fid)?, |key| key == self.key)
    }
}

/// Returns the objects of a file, the oldest first.
fn objects_of(client: &Client, fid: Fid) -> Result<Vec<Listed>> {
    let mut objects = client.list(&keys::directory(fid), None).collect::<Result<Vec<_>>>()?;
    objects.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(objects)
}

/// Deletes the selected copies with their side objects. Objects that the mover did not write are kept.
fn delete_copies(client: &Client, objects: &[Listed], select: impl Fn(Key) -> bool) -> Result<()> {
    objects
        .iter()
        .filter(|object| Key::owner_of(&object.key).is_some_and(&select))
        .try_for_each(|object| client.delete(&object.key))
}
