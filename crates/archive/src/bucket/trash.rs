//! The trash of a bucket. A bucket cannot rename, so a copy stays in place, and an empty object marks it as
//! removed.

use std::time::{Duration, SystemTime};

use super::Objects;
use super::keys::{self, Key, TRASH};
use crate::{Fid, Result};

/// A copy that is in the trash.
pub(super) struct Entry {
    pub key: Key,
    pub since: SystemTime,
}

pub(super) fn add(store: &impl Objects, key: Key) -> Result<()> {
    store.put(&key.trash_mark(), b"")
}

/// Deletes the trash entry of a copy. If the copy still exists, it is then no longer in the trash.
pub(super) fn remove(store: &impl Objects, key: Key) -> Result<()> {
    store.delete(&key.trash_mark())
}

pub(super) fn entries_of(store: &impl Objects, fid: Fid) -> Result<Vec<Entry>> {
    list(store, format!("{TRASH}{}", keys::directory(fid)), None).collect()
}

/// Lists the entries whose keys sort after `after`, in the order of the copies.
pub(super) fn entries_after(
    store: &impl Objects,
    after: Option<String>,
) -> impl Iterator<Item = Result<Entry>> {
    list(store, TRASH.to_owned(), after.map(|key| format!("{TRASH}{key}")))
}

fn list(store: &impl Objects, start: String, after: Option<String>) -> impl Iterator<Item = Result<Entry>> {
    store.list(start, after).filter_map(|object| {
        let object = match object {
            Ok(object) => object,
            Err(error) => return Some(Err(error)),
        };

        let key = Key::parse(object.key.strip_prefix(TRASH)?)?;
        let since = SystemTime::UNIX_EPOCH + Duration::from_secs(object.modified.try_into().unwrap_or(0));
        Some(Ok(Entry { key, since }))
    })
}
