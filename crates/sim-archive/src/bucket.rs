//! A model of the requests to a bucket. The model follows `destination.rs` and `displaced.rs` in
//! `crates/archive-s3/src`.

use std::ops::Range;

use coordinatool_archive::{CopyInfo, Error, Fid, Generation, NewCopy, Result, Version};

use super::destination::Port;
use super::storage::StoredCopy;

/// The keys of a file sort by generation.
pub fn key(fid: Fid, version: Version) -> String {
    format!("{}/{}-{:x}", fid.oid, version.generation, version.checksum.0)
}

pub fn store(port: &Port, new: &NewCopy<'_>) -> Result<()> {
    put(port, port.prepare_copy(new)?, "")?;
    if new.metadata.is_first_archive() {
        return Ok(());
    }

    let oldest = new.metadata.reference.map_or(Generation(0), |reference| reference.generation);
    move_to_trash(port, new.fid, oldest..new.generation).map(drop)
}

pub fn find(port: &Port, fid: Fid, reference: Option<Version>) -> Result<Option<CopyInfo>> {
    if let Some(reference) = reference
        && let Some(copy) = port.call("fetch an object", |storage| storage.describe(&key(fid, reference)))?
    {
        return Ok(Some(copy));
    }

    let checksum = reference.map(|reference| reference.checksum);
    let is_referenced = |copy: &StoredCopy| copy.record.map(|own| own.checksum) == checksum;
    port.call("list a file's objects", |storage| {
        let (key, _) = storage
            .copies_outside_trash(fid)
            .filter(|(key, copy)| is_referenced(copy) || !storage.is_displaced(key))
            .max_by_key(|(key, copy)| (is_referenced(copy), !storage.is_displaced(key)))?;
        storage.describe(key)
    })
}

pub fn move_to_trash(port: &Port, fid: Fid, generations: Range<Generation>) -> Result<bool> {
    let mut objects: Vec<(String, Version, bool)> = port.call("list a file's objects", |storage| {
        let copies = storage.visible_copies(fid);
        copies.filter_map(|(key, copy)| Some((key.clone(), copy.record?, copy.is_first_archive))).collect()
    })?;
    objects.retain(|(_, own, _)| own.generation < generations.end);
    let first_archive = objects.iter().rfind(|(.., is_first)| *is_first).map(|(_, own, _)| *own);

    let mut found = false;
    for (key, own, _) in objects {
        if first_archive
            .is_some_and(|first| own.generation < first.generation && own.checksum != first.checksum)
        {
            port.change("mark an object as displaced", move |storage| {
                storage.contents.displaced.insert(key)
            })?;
        } else if generations.contains(&own.generation) {
            let time = port.site.world().clock();
            port.change("mark an object as removed", move |storage| storage.add_to_trash(key, fid, time))?;
            found = true;
        }
    }
    Ok(found)
}

pub fn take_from_trash(port: &Port, key: String) -> Result<()> {
    port.change("delete the mark of an object", move |storage| {
        storage.contents.trash.remove(&key);
    })
}

pub fn duplicate(port: &Port, copy: &CopyInfo, new: Fid) -> Result<()> {
    let source =
        port.call("read an object", |storage| storage.contents.copies.get(&copy.location).cloned())?;
    let source = source.ok_or_else(|| Error::Unavailable(format!("{} has vanished", copy.location)))?;

    let nonce = port.site.world().unique_number();
    put(port, StoredCopy { fid: new, ..source }, &format!("-{nonce}"))
}

/// Stores an object. `nonce` is the last part of its key.
fn put(port: &Port, copy: StoredCopy, nonce: &str) -> Result<()> {
    let key = key(copy.fid, copy.record.ok_or(Error::Changed)?) + nonce;
    port.change("put an object", move |storage| drop(storage.contents.copies.insert(key, copy)))
}
