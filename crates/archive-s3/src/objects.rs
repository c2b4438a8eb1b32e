//! The [`Objects`] of a real bucket.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_archive::bucket::{Bucket, ExpectedSize, Key, Listed, Objects};
use coordinatool_archive::{Checksum, Control, CopyInfo, Error, Fid, NewCopy, Purpose, Result, Version};
use parking_lot::Mutex;

use crate::client::{self, Client, Object, Retry};
use crate::download::{self, Download};
use crate::metadata::{self, LAYOUT};
use crate::settings::Settings;
use crate::{OpenError, cold, multipart, paths, upload};

/// Prefetched objects use at most 4 MiB.
const MAX_PREFETCHED_OBJECTS: usize = 128;
const MAX_PREFETCHED_BYTES: u64 = 32 << 10;

pub type S3 = Bucket<S3Objects>;

/// Parses the URL of a destination and reads the credentials. Does not contact the server.
pub fn open(url: &str, fsname: &str) -> std::result::Result<S3, OpenError> {
    let settings = Settings::parse(url, fsname, &|name| std::env::var(name).ok())
        .map_err(OpenError::InvalidDestination)?;
    let client = Arc::new(Client::new(settings)?);
    Ok(Bucket::new(S3Objects { client, opened_at: Instant::now(), prefetched: Mutex::default() }))
}

pub struct S3Objects {
    client: Arc<Client>,
    opened_at: Instant,
    /// Objects that are about to be restored. Keeping them halves the number of requests for a small file.
    prefetched: Mutex<VecDeque<(Key, Object)>>,
}

impl S3Objects {
    fn copy_info(&self, key: Key, object: &Object) -> CopyInfo {
        let location = self.client.settings.location(&key.to_string());
        CopyInfo {
            readiness: object.state.readiness,
            ..metadata::decode(key, location, object.size, &object.headers)
        }
    }

    fn take_prefetched(&self, key: Key) -> Option<Object> {
        let mut prefetched = self.prefetched.lock();
        let index = prefetched.iter().position(|(other, _)| *other == key)?;
        prefetched.remove(index).map(|(_, object)| object)
    }
}

impl Objects for S3Objects {
    fn location(&self, key: &str) -> String {
        self.client.settings.location(key)
    }

    fn uptime(&self) -> Duration {
        self.opened_at.elapsed()
    }

    fn random(&self) -> u32 {
        client::random()
    }

    fn list(&self, start: String, after: Option<String>) -> impl Iterator<Item = Result<Listed>> {
        self.client.list(start, after)
    }

    fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        self.client.content(key)
    }

    fn put(&self, key: &str, content: &[u8]) -> Result<()> {
        self.client.put(Retry::Briefly, key, content)
    }

    fn get_large(&self, key: &str, max_bytes: u64) -> Result<Option<Vec<u8>>> {
        let object = self.client.get_up_to(Retry::Transfer(&Control::default()), key, max_bytes)?;
        Ok(object.and_then(|object| object.content))
    }

    fn put_large(&self, key: &str, content: &[u8]) -> Result<()> {
        self.client.put(Retry::Transfer(&Control::default()), key, content)
    }

    fn put_if_missing(&self, key: &str, content: &[u8]) -> Result<()> {
        self.client.put_if_missing(key, content)
    }

    fn delete(&self, key: &str) -> Result<()> {
        self.client.delete(key)
    }

    fn upload(&self, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        upload::store(&self.client, new, control).map(drop)
    }

    fn duplicate(&self, source: Key, key: Key, control: &Control) -> Result<()> {
        upload::duplicate(&self.client, source, key, control)
    }

    /// Describes an object, usually with one request. Returns `None` if it does not exist.
    ///
    /// With `Purpose::Read`, the response is kept in `prefetched` for the restore that follows. It includes
    /// the content if `expected_size` is at most `MAX_PREFETCHED_BYTES`.
    ///
    /// If the object has lost its headers, a second request checks whether it holds a sparse file. If such an
    /// object is also cold, this fails with [`Error::Cold`], unless `expected_size` is `OfFile`.
    fn describe(&self, key: Key, expected_size: ExpectedSize, purpose: Purpose) -> Result<Option<CopyInfo>> {
        let name = key.to_string();
        let (ExpectedSize::OfFile(expected_bytes) | ExpectedSize::OfObject(expected_bytes)) = expected_size;
        let object = if purpose == Purpose::Read && expected_bytes <= MAX_PREFETCHED_BYTES {
            match self.client.get(&name) {
                Err(error @ Error::Unavailable(_)) => return Err(error),
                // An object in cold storage cannot be read, but its version is still needed to judge the
                // other copy.
                Err(_) => self.client.head_if_found(&name)?,
                Ok(object) => object,
            }
        } else {
            self.client.head_if_found(&name)?
        };
        let Some(object) = object else { return Ok(None) };

        // The object of a sparse file omits the holes. Callers need the size of the file, and not that of the
        // object.
        let mut copy = self.copy_info(key, &object);
        let packed_file_size = download::packed_file_size(&self.client, key, object.size, &object.headers);
        let file_size = match (packed_file_size, expected_size) {
            // The object is in cold storage, so its header cannot be read. Use the expected size. The restore
            // verifies that size when it reads the object after the recall.
            (Err(error), ExpectedSize::OfFile(size)) if cold::is_refusal(&error) => Some(size),
            (result, _) => result.map_err(|error| cold::explain_refusal(&self.client, key, error))?,
        };
        if let Some(size) = file_size {
            copy.attributes.size = size;
            copy.version = copy.version.map(|version| Version { size, ..version });
        }

        if purpose == Purpose::Read {
            let mut prefetched = self.prefetched.lock();
            prefetched.push_front((key, object));
            prefetched.truncate(MAX_PREFETCHED_OBJECTS);
        }
        Ok(Some(copy))
    }

    fn forget_prefetched(&self, fid: Fid) {
        self.prefetched.lock().retain(|(key, _)| key.fid != fid);
    }

    fn is_first_archive(&self, key: Key) -> Result<Option<bool>> {
        let object = self.client.head_if_found(&key.to_string())?;
        Ok(object.map(|object| metadata::is_first_archive(&object.headers)))
    }

    fn etag(&self, key: Key) -> Result<Option<String>> {
        Ok(self.client.head_if_found(&key.to_string())?.and_then(|object| object.etag))
    }

    fn layout(&self, key: Key) -> Result<Option<Vec<u8>>> {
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

    fn read(&self, key: Key, size: u64, target: Option<&File>, control: &Control) -> Result<Checksum> {
        let download = Download::new(size, target, control);
        match self.take_prefetched(key).and_then(|object| object.content) {
            Some(content) => download.read_memory(&content),
            None => download
                .read_object(&self.client, &key.to_string())
                .map_err(|error| cold::explain_refusal(&self.client, key, error)),
        }
    }

    fn check_readable(&self, key: Key) -> Result<()> {
        match download::read_start(&self.client, &key.to_string(), 1, Retry::Briefly) {
            Ok(_first_byte) => Ok(()),
            Err(error) => Err(cold::explain_refusal(&self.client, key, error)),
        }
    }

    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        paths::read_all(&self.client)
    }

    fn abort_abandoned_uploads(&self, min_age: Duration) -> Result<u64> {
        multipart::abort_abandoned(&self.client, min_age)
    }
}
