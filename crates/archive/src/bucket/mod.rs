//! A destination in a bucket: which objects a request lists, writes and deletes, and in which order.

mod catalog_files;
mod displaced;
pub mod keys;
mod objects;
mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

pub use self::keys::Key;
use self::keys::{COPIES, DIRECTORY_ID, HANDED_OVER, MARKER, OWNER};
pub use self::objects::{ExpectedSize, Listed, Objects};
use crate::{
    Adopt, CatalogFiles, Checksum, Control, CopyInfo, Destination, DirectoryId, Error, Fid, FileSystemId,
    Generation, NewCopy, Purpose, Result, Trashed, Version,
};

/// The content of the marker object, with the number of the format. That format covers the keys, the metadata
/// and the records of uploads.
const MARKER_CONTENT: &str = "coordinatool S3 archive, format 1";
/// For this long after a successful probe, an empty listing is accepted without another probe.
const PROBE_VALIDITY: Duration = Duration::from_secs(1);

/// A copy outside the trash.
struct ListedCopy {
    key: Key,
    size: u64,
    is_displaced: bool,
}

pub struct Bucket<O> {
    name: String,
    objects: O,
    /// The uptime at the last successful probe.
    probed_at: Mutex<Option<Duration>>,
    /// The error of the latest lookup, if the server was unavailable.
    outage: Mutex<Option<Error>>,
    outage_lookup: Mutex<()>,
    /// The ids that were found since the last periodic probe. This saves each archive request an S3 request.
    directory_ids: Mutex<BTreeSet<DirectoryId>>,
}

impl<O: Objects> Bucket<O> {
    pub fn new(objects: O) -> Self {
        Self {
            name: objects.location("").trim_end_matches('/').to_owned(),
            objects,
            probed_at: Mutex::default(),
            outage: Mutex::default(),
            outage_lookup: Mutex::default(),
            directory_ids: Mutex::default(),
        }
    }

    /// Runs `request`, and records whether the server is down. During an outage only one caller at a time
    /// waits for the server, so that restores from the other destination are not delayed. The other callers
    /// get the last error at once.
    fn one_at_a_time_if_down<T>(&self, request: impl FnOnce() -> Result<T>) -> Result<T> {
        let outage = self.outage.lock().clone();
        let _turn = outage.map(|error| self.outage_lookup.try_lock().ok_or(error)).transpose()?;

        let result = request();
        *self.outage.lock() = match &result {
            Err(error @ Error::Unavailable(_)) => Some(error.clone()),
            _ => None,
        };
        result
    }

    /// Returns the objects of a file, the oldest first. If there are none, this probes that the destination
    /// is available, unless a recent probe has succeeded.
    fn list_objects(&self, fid: Fid) -> Result<Vec<Listed>> {
        let objects = self.one_at_a_time_if_down(|| objects_of(&self.objects, fid))?;
        let probed_at = *self.probed_at.lock();
        if probed_at.is_none_or(|time| {
            objects.is_empty() && self.objects.uptime().saturating_sub(time) > PROBE_VALIDITY
        }) {
            self.probe(Adopt::Never)?;
        }
        Ok(objects)
    }

    /// Returns the copies of a file outside the trash, the oldest first.
    fn copies_of(&self, fid: Fid) -> Result<Vec<ListedCopy>> {
        let objects = self.list_objects(fid)?;
        if objects.is_empty() {
            return Ok(Vec::new());
        }
        Ok(outside_trash(&objects, &trash::entries_of(&self.objects, fid)?))
    }

    /// Moves the copies of a file whose generations are in `generations` to the trash. Returns whether there
    /// was one.
    fn move_to_trash(&self, fid: Fid, generations: Range<Generation>) -> Result<bool> {
        // List the trash first, and the objects second. Another mover may be moving the copy of a first
        // archive request to the trash. That mover marks the older copies as displaced before it moves the
        // copy. So if the first listing shows the copy in the trash, the second listing includes those marks.
        let trashed = self.one_at_a_time_if_down(|| trash::entries_of(&self.objects, fid))?;
        let copies = outside_trash(&self.list_objects(fid)?, &trashed);
        let keys: Vec<Key> = copies
            .iter()
            .filter(|copy| !copy.is_displaced && copy.key.generation < generations.end)
            .map(|copy| copy.key)
            .collect();

        let mut found = false;
        for key in displaced::mark_earlier_copies(&self.objects, &keys)? {
            if generations.contains(&key.generation) {
                trash::add(&self.objects, key)?;
                found = true;
            }
        }
        Ok(found)
    }

    fn key_of(&self, copy: &CopyInfo) -> Result<Key> {
        Key::at(&copy.location, &self.objects.location(""))
    }

    /// Deletes a copy with its side objects, and then its entry in the trash.
    fn delete_objects(&self, key: Key) -> Result<()> {
        for object in objects_of(&self.objects, key.fid)? {
            if Key::owner_of(&object.key) == Some(key) {
                self.objects.delete(&object.key)?;
            }
        }
        trash::remove(&self.objects, key)
    }

    /// Returns up to `limit` FIDs that follow `after` in the order of the keys, each once. A FID is omitted
    /// if each of its copies is in the trash or is displaced. A *displaced* copy belongs to an earlier file
    /// with the same FID.
    fn list_fids(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        // A copy in the trash stays at its key, and has an entry under another prefix. Both listings have the
        // same order, so they are merged in one pass. `z` sorts after the name of every copy of `after`.
        let start = after.map(|fid| keys::directory(fid) + "z");
        let mut objects = self.objects.list(COPIES.to_owned(), start.clone()).peekable();
        let mut trash = trash::entries_after(&self.objects, start);
        let mut next_trashed = trash.next().transpose()?;

        let mut fids = Vec::new();
        while fids.len() < limit
            && let Some(object) = objects.next()
        {
            // Skip objects that are not copies, such as those with a copy's path or layout.
            let name = object?.key;
            let Some(key) = Key::parse(&name) else { continue };

            while next_trashed.as_ref().is_some_and(|entry| entry.key.to_string() < name) {
                next_trashed = trash.next().transpose()?;
            }
            let is_trashed = next_trashed.as_ref().is_some_and(|entry| entry.key == key);

            // A displaced copy is marked by an object that directly follows it in the listing.
            let mark = key.displaced_mark();
            let is_displaced = matches!(objects.peek(), Some(Ok(next)) if next.key == mark);

            // The copies of one file are adjacent.
            let previous_fid = fids.last().copied().or(after);
            if !is_trashed && !is_displaced && previous_fid != Some(key.fid) {
                fids.push(key.fid);
            }
        }
        Ok(fids)
    }
}

impl<O: Objects> Destination for Bucket<O> {
    fn name(&self) -> &str {
        &self.name
    }

    fn probe(&self, adopt: Adopt) -> Result<()> {
        if adopt != Adopt::Never {
            self.directory_ids.lock().clear();
        }

        let name = &self.name;
        match self.objects.get(MARKER)? {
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
            None => self.objects.put(MARKER, format!("{MARKER_CONTENT}\n").as_bytes())?,
        }
        *self.probed_at.lock() = Some(self.objects.uptime());
        *self.outage.lock() = None;
        Ok(())
    }

    fn owner(&self) -> Result<Option<FileSystemId>> {
        let Some(content) = self.objects.get(OWNER)? else { return Ok(None) };
        match String::from_utf8_lossy(content.trim_ascii()).parse() {
            Ok(owner) => Ok(Some(owner)),
            Err(error) => Err(Error::Unavailable(format!("{} is damaged: {error}", self.owner_location()))),
        }
    }

    fn set_owner(&self, owner: FileSystemId) -> Result<()> {
        self.objects.put_if_missing(OWNER, format!("{owner}\n").as_bytes())
    }

    fn owner_location(&self) -> String {
        self.objects.location(OWNER)
    }

    fn has_directory_id(&self, id: DirectoryId) -> Result<bool> {
        if self.directory_ids.lock().contains(&id) {
            return Ok(true);
        }

        let exists = self.objects.get(&format!("{DIRECTORY_ID}{id}"))?.is_some();
        if exists {
            self.directory_ids.lock().insert(id);
        }
        Ok(exists)
    }

    fn add_directory_id(&self) -> Result<DirectoryId> {
        let id = DirectoryId(u64::from(self.objects.random()) << 32 | u64::from(self.objects.random()));
        self.objects.put(&format!("{DIRECTORY_ID}{id}"), b"\n")?;
        Ok(id)
    }

    fn is_handed_over(&self) -> Result<bool> {
        Ok(self.objects.get(HANDED_OVER)?.is_some())
    }

    fn mark_handed_over(&self) -> Result<()> {
        self.objects.put(HANDED_OVER, b"\n")
    }

    fn catalog_files(&self) -> Option<&dyn CatalogFiles> {
        Some(self)
    }

    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        self.objects.upload(new, control)?;
        if new.metadata.is_first_archive() {
            return Ok(());
        }

        // Copies that are older than the reference are in the trash already, or belong to an earlier file
        // with this FID.
        let oldest = new.metadata.reference.map_or(Generation(0), |reference| reference.generation);
        self.move_to_trash(new.fid, oldest..new.generation).map(drop)
    }

    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        self.find(fid, None, Purpose::Inspect)
    }

    /// Returns the copy that `reference` names. Its key can be derived from `reference`, so no listing is
    /// needed. If no object has that key, this lists the copies of the file. It then returns a copy with the
    /// checksum of `reference` if there is one, and otherwise the current copy.
    fn find(&self, fid: Fid, reference: Option<Version>, purpose: Purpose) -> Result<Option<CopyInfo>> {
        // An object that was prefetched for an earlier request can be outdated.
        self.objects.forget_prefetched(fid);
        if let Some(Version { generation, checksum, size, .. }) = reference
            && let Some(copy) = self.one_at_a_time_if_down(|| {
                let key = Key::new(fid, generation, checksum);
                self.objects.describe(key, ExpectedSize::OfFile(size), purpose)
            })?
        {
            return Ok(Some(copy));
        }

        // No object has the key that the reference names. There are two usual causes: a rebind or an older
        // mover wrote the copy, or the two destinations have different generations. So list the file's
        // copies. A displaced copy counts only if it has the checksum of the reference.
        let is_referenced = |key: Key| reference.is_some_and(|reference| reference.checksum == key.checksum);
        let usable =
            self.copies_of(fid)?.into_iter().filter(|copy| is_referenced(copy.key) || !copy.is_displaced);
        let best = usable.max_by_key(|copy| (is_referenced(copy.key), !copy.is_displaced));
        let Some(ListedCopy { key, size, .. }) = best else { return Ok(None) };
        match self.objects.describe(key, ExpectedSize::OfObject(size), purpose)? {
            None => Err(Error::Unavailable(format!(
                "{} is listed, but cannot be found",
                self.objects.location(&key.to_string())
            ))),
            copy => Ok(copy),
        }
    }

    /// Needs only one listing, because a copy in the trash stays at its key.
    fn generations(&self, fid: Fid) -> Result<Vec<Generation>> {
        let keys = self.list_objects(fid)?.into_iter().filter_map(|object| Key::parse(&object.key));
        Ok(keys.map(|key| key.generation).collect())
    }

    fn other_copies(&self, fid: Fid) -> Result<Vec<CopyInfo>> {
        let mut listed = self.copies_of(fid)?;
        if let Some(current) = listed.iter().rposition(|copy| !copy.is_displaced) {
            listed.remove(current);
        }

        let mut copies = Vec::new();
        for ListedCopy { key, size, .. } in listed {
            copies.extend(self.objects.describe(key, ExpectedSize::OfObject(size), Purpose::Inspect)?);
        }
        Ok(copies)
    }

    fn layout(&self, copy: &CopyInfo) -> Result<Option<Vec<u8>>> {
        self.objects.layout(self.key_of(copy)?)
    }

    fn read(&self, copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum> {
        self.objects.read(self.key_of(copy)?, copy.attributes.size, target, control)
    }

    fn check_readable(&self, copy: &CopyInfo) -> Result<()> {
        // The restore of an empty file reads nothing.
        if copy.attributes.size == 0 {
            return Ok(());
        }

        self.objects.check_readable(self.key_of(copy)?)
    }

    fn revision(&self, copy: &CopyInfo) -> Result<Option<String>> {
        self.objects.etag(self.key_of(copy)?)
    }

    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        self.objects.archived_paths()
    }

    fn remove(&self, fid: Fid) -> Result<bool> {
        self.move_to_trash(fid, Generation(0)..Generation(u64::MAX))
    }

    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        self.probe(Adopt::Never)?;
        self.list_fids(after, limit)
    }

    fn duplicate(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()> {
        let source = self.key_of(copy)?;
        self.remove(new)?;

        self.objects.duplicate(source, source.for_duplicate(new, self.objects.random()), control)
    }

    fn visit_trash(&self, until: Option<SystemTime>, visit: &mut dyn FnMut(Fid) -> Result<()>) -> Result<()> {
        let mut last_fid = None;
        for entry in trash::entries_after(&self.objects, None) {
            // The listing has the times, and each visit costs further requests.
            let trash::Entry { key, since } = entry?;
            if until.is_none_or(|until| since <= until) && last_fid.replace(key.fid) != Some(key.fid) {
                visit(key.fid)?;
            }
        }
        Ok(())
    }

    fn trashed(&self, fid: Fid) -> Result<Vec<Trashed>> {
        let mut copies = Vec::new();
        for entry in trash::entries_of(&self.objects, fid)? {
            match self.objects.describe(entry.key, ExpectedSize::OfObject(0), Purpose::Inspect)? {
                Some(copy) => copies.push(Trashed { copy, since: entry.since }),
                // The copy is gone but its trash entry remains, so its deletion was interrupted. Complete it.
                // If that fails, the next caller tries again.
                None => drop(self.delete_objects(entry.key)),
            }
        }
        Ok(copies)
    }

    fn reinstate(&self, trashed: &Trashed) -> Result<()> {
        trash::remove(&self.objects, self.key_of(&trashed.copy)?)
    }

    fn delete(&self, trashed: &Trashed) -> Result<()> {
        self.delete_objects(self.key_of(&trashed.copy)?)
    }

    fn reuses_locations(&self) -> bool {
        false
    }

    fn clean(&self, min_age: Duration) -> Result<u64> {
        self.objects.abort_abandoned_uploads(min_age)
    }
}

fn outside_trash(objects: &[Listed], trashed: &[trash::Entry]) -> Vec<ListedCopy> {
    let mut copies = Vec::new();
    for object in objects {
        let Some(key) = Key::parse(&object.key) else { continue };
        if trashed.iter().all(|entry| entry.key != key) {
            let mark = key.displaced_mark();
            let is_displaced = objects.iter().any(|other| other.key == mark);
            copies.push(ListedCopy { key, size: object.size, is_displaced });
        }
    }
    copies
}

/// Returns the objects of a file, the oldest first.
fn objects_of(store: &impl Objects, fid: Fid) -> Result<Vec<Listed>> {
    let mut objects = store.list(keys::directory(fid), None).collect::<Result<Vec<_>>>()?;
    objects.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(objects)
}
