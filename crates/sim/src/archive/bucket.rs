//! The requests to a bucket. It follows `crates/archive-s3/src/destination.rs`.

use std::ops::RangeBounds;

use coordinatool_archive::{CopyInfo, Error, Fid, Generation, NewCopy, Result, Version};

use super::destination::Port;
use super::storage::StoredCopy;

/// The keys of a file sort by generation.
pub fn key(fid: Fid, version: Version) -> String {
    format!("{}/{}-{:x}", fid.oid, version.generation, version.checksum.0)
}

pub fn store(port: &Port, new: &NewCopy<'_>) -> Result<()> {
    put(port, port.prepare_copy(new)?)?;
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

    let copies = list(port, fid)?;
    let checksum = reference.map(|reference| reference.checksum);
    let referenced = copies.iter().rfind(|copy| copy.version.map(|own| own.checksum) == checksum);
    Ok(referenced.or(copies.last()).cloned())
}

pub fn move_to_trash(port: &Port, fid: Fid, generations: impl RangeBounds<Generation>) -> Result<bool> {
    let mut found = false;
    for copy in list(port, fid)? {
        if copy.version.is_some_and(|own| generations.contains(&own.generation)) {
            let time = port.site.world().clock();
            port.change("mark an object as removed", move |storage| {
                storage.add_to_trash(copy.location, fid, time)
            })?;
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

    let key = put(port, StoredCopy { fid: new, ..source })?;
    take_from_trash(port, key)
}

/// Returns the key.
fn put(port: &Port, copy: StoredCopy) -> Result<String> {
    let key = key(copy.fid, copy.record.ok_or(Error::Changed)?);
    port.change("put an object", move |storage| {
        storage.contents.copies.insert(key.clone(), copy);
        key
    })
}

fn list(port: &Port, fid: Fid) -> Result<Vec<CopyInfo>> {
    port.call("list a file's objects", |storage| {
        storage.visible_copies(fid).filter_map(|(key, _)| storage.describe(key)).collect()
    })
}
