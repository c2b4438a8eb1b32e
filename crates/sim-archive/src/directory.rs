//! A model of the calls that change a directory. The model follows `attempt.rs` and `trash.rs` in
//! `crates/archive/src/posix`.

use coordinatool_archive::{CopyInfo, Error, Fid, NewCopy, Result};

use super::destination::Port;
use super::storage::{Storage, StoredCopy};

pub fn path(fid: Fid) -> String {
    fid.oid.to_string()
}

pub fn store(port: &Port, new: &NewCopy<'_>) -> Result<()> {
    let fid = new.fid;
    let attempt = (fid, port.site.world().unique_number());
    port.call("create the staged copy", |storage| storage.staged.push(attempt))?;
    port.call("abort other attempts", |storage| {
        storage.staged.retain(|other| other.0 != fid || *other == attempt)
    })?;
    let copy = port.prepare_copy(new)?;

    let earlier = port.call("inspect the earlier copy", |storage| storage.describe(&path(fid)))?;
    if let Some(earlier) = earlier {
        let has_same_content = earlier.version.map(|own| own.checksum) == copy.record.map(|own| own.checksum);
        if has_same_content || !new.metadata.is_first_archive() {
            add_to_trash(port, fid, Transfer::Link)?;
        } else {
            displace(port, fid)?;
        }
    }

    port.change("publish the copy", move |storage| {
        if !storage.staged.contains(&attempt) {
            return Err(Error::Unavailable("the staged copy has vanished".to_owned()));
        }
        storage.staged.retain(|other| *other != attempt);
        storage.contents.copies.insert(path(fid), copy);
        Ok(())
    })?
}

/// Only a rebind reads a displaced copy in this model.
fn displace(port: &Port, fid: Fid) -> Result<()> {
    let entry = format!("{}/displaced-{}", path(fid), port.site.world().unique_number());
    port.change("displace a copy", move |storage| {
        if let Some(copy) = storage.contents.copies.get(&path(fid)).cloned() {
            storage.contents.copies.insert(entry.clone(), copy);
            storage.contents.displaced.insert(entry);
        }
    })
}

pub fn remove(port: &Port, fid: Fid) -> Result<bool> {
    port.call("abort all attempts", |storage| storage.staged.retain(|other| other.0 != fid))?;
    add_to_trash(port, fid, Transfer::Rename)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transfer {
    Link,
    Rename,
}

/// Moves or links a copy into the trash. The name and time of the trash entry are chosen before the call. The
/// entry gets whichever copy is current when the call takes effect.
fn add_to_trash(port: &Port, fid: Fid, transfer: Transfer) -> Result<bool> {
    let (time, random) = {
        let mut world = port.site.world();
        (world.clock(), world.rng.next_u64() as u32)
    };

    port.change("put a copy into the trash", move |storage| {
        let copies = &mut storage.contents.copies;
        let copy = match transfer {
            Transfer::Link => copies.get(&path(fid)).cloned(),
            Transfer::Rename => copies.remove(&path(fid)),
        };
        let Some(copy) = copy else { return false };

        let entry = format!("{}/{random:08x}", path(fid));
        copies.insert(entry.clone(), copy);
        storage.add_to_trash(entry, fid, time);
        true
    })
}

pub fn reinstate(port: &Port, copy: &CopyInfo) -> Result<()> {
    let (entry, fid) = (copy.location.clone(), copy.fid);
    let source = entry.clone();
    if port.change("link a copy out of the trash", move |storage| link(storage, &source, fid))?? {
        port.change("delete the trash's link", move |storage| storage.delete(&entry))?;
    }
    Ok(())
}

pub fn duplicate(port: &Port, copy: &CopyInfo, new: Fid) -> Result<()> {
    let source = copy.location.clone();
    if port.change("link a copy", move |storage| link(storage, &source, new))?? {
        Ok(())
    } else {
        Err(Error::Other { errno: libc::EEXIST, message: "the new FID has a copy again".to_owned() })
    }
}

/// Returns `false` if `fid` already has a copy.
fn link(storage: &mut Storage, source: &str, fid: Fid) -> Result<bool> {
    let copies = &mut storage.contents.copies;
    let copy =
        copies.get(source).cloned().ok_or_else(|| Error::Unavailable(format!("{source} has vanished")))?;
    if copies.contains_key(&path(fid)) {
        return Ok(false);
    }
    copies.insert(path(fid), StoredCopy { fid, ..copy });
    Ok(true)
}
