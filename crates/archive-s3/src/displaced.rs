//! Keeps the copies of an earlier file with the same FID out of the trash.
//!
//! A first archive makes only one request, so it cannot look for such copies. Its object has a metadata field
//! instead. Whoever later moves objects of the FID to the trash first marks the older ones with an empty side
//! object.

use coordinatool_archive::{Error, Result};

use crate::client::{Client, Retry};
use crate::keys::Key;
use crate::metadata;

const SIDE_OBJECT: &str = "displaced";

/// Returns the name of the object that marks a copy as displaced.
pub(crate) fn mark_of(key: Key) -> String {
    key.side_object(SIDE_OBJECT)
}

/// Marks the copies that are older than a first archive, and returns the others. `keys` has the oldest first.
pub(crate) fn mark_earlier_copies(client: &Client, keys: &[Key]) -> Result<Vec<Key>> {
    let Some(first) = latest_first_archive(client, keys)? else { return Ok(keys.to_vec()) };

    let mut own_keys = Vec::new();
    for key in keys {
        // An interrupted first archive leaves a copy with the same content.
        if key.generation < first.generation && key.checksum != first.checksum {
            client.put(Retry::Briefly, &mark_of(*key), b"")?;
        } else {
            own_keys.push(*key);
        }
    }
    Ok(own_keys)
}

/// Returns the newest key that was written by a file's first archive request. It ignores the oldest key, so
/// that a file with one copy needs no request.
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
