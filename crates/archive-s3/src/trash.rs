//! The trash of a bucket. A bucket cannot rename, so a copy stays in place, and an empty object marks it as
//! removed.

use std::time::{Duration, SystemTime};

use coordinatool_archive::{Fid, Result};

use crate::client::{Client, Retry};
use crate::keys::{self, Key, TRASH};

/// A copy that is in the trash.
pub(crate) struct Entry {
    pub key: Key,
    pub since: SystemTime,
}

pub(crate) fn add(client: &Client, key: Key) -> Result<()> {
    client.put(Retry::Briefly, &format!("{TRASH}{key}"), b"")
}

/// Deletes the trash entry of a copy. If the copy still exists, it is then no longer in the trash.
pub(crate) fn remove(client: &Client, key: Key) -> Result<()> {
    client.delete(&format!("{TRASH}{key}"))
}

pub(crate) fn entries_of(client: &Client, fid: Fid) -> Result<Vec<Entry>> {
    list(client, &format!("{TRASH}{}", keys::directory(fid)), None).collect()
}

/// Lists the entries whose keys sort after `after`, in the order of the copies.
pub(crate) fn entries_after(client: &Client, after: Option<String>) -> impl Iterator<Item = Result<Entry>> {
    list(client, TRASH, after.map(|key| format!("{TRASH}{key}")))
}

fn list<'a>(
    client: &'a Client,
    start: &'a str,
    after: Option<String>,
) -> impl Iterator<Item = Result<Entry>> {
    client.list(start, after).filter_map(|object| {
        let object = match object {
            Ok(object) => object,
            Err(error) => return Some(Err(error)),
        };

        let key = Key::parse(object.key.strip_prefix(TRASH)?)?;
        let since = SystemTime::UNIX_EPOCH + Duration::from_secs(object.modified.try_into().unwrap_or(0));
        Some(Ok(Entry { key, since }))
    })
}
