//! Keeps the copies of an earlier file with the same FID out of the trash.
//!
//! The first archive of a file sends only one S3 request, so it cannot look for such copies. Instead, it sets
//! a metadata field on its object. Before a mover later moves objects of that FID to the trash, it looks for
//! the field. It then marks each older copy that has other content as *displaced*, with an empty side object.

use coordinatool_archive::{Error, Result};

use crate::client::{Client, Retry};
use crate::keys::Key;
use crate::metadata;

const SIDE_OBJECT: &str = "displaced";

/// Returns the name of the object that marks a copy as displaced.
pub(crate) fn mark_of(key: Key) -> String {
    key.side_object(SIDE_OBJECT)
}

/// Marks the copies of an earlier file with the same FID as displaced, and returns the other keys. Those
/// copies are older than the copy of the file's first archive request. `keys` is sorted, oldest first.
pub(crate) fn mark_earlier_copies(client: &Client, keys: &[Key]) -> Result<Vec<Key>> {
    let Some(first) = latest_first_archive(client, keys)? else { return Ok(keys.to_vec()) };

    let mut own_keys = Vec::new();
    for key in keys {
        // An older copy with the same content is not marked: an interrupted first archive request can leave
        // one.
        if key.generation < first.generation && key.checksum != first.checksum {
            client.put(Retry::Briefly, &mark_of(*key), b"")?;
        } else {
            own_keys.push(*key);
        }
    }
    Ok(own_keys)
}

/// Returns the newest of `keys` whose object was written by the first archive request of a file. The oldest
/// key is not checked, so a file with only one copy needs no S3 request.
fn latest_first_archive(client: &Client, keys: &[Key]) -> Result<Option<Key>> {
    for key in keys.iter().skip(1).rev() {
        let name = key.to_string();
        let Some(object) = client.head_if_found(&name)? else {
            let location = client.settings.location(&name);
            return Err(Error::Unavailable(format!("{location} is listed, but cannot be found")));
        };
        if metadata::is_first_archive(&object.headers) {
            return Ok(Some(*key));
        }
    }
    Ok(None)
}
