//! Keeps the copies of an earlier file with the same FID out of the trash.
//!
//! The first archive of a file sends only one S3 request, so it cannot look for such copies. Instead, it sets
//! a metadata field on its object. Before a mover later moves objects of that FID to the trash, it looks for
//! the field. It then marks each older copy that has other content as *displaced*, with an empty side object.

use super::{Key, Objects};
use crate::{Error, Result};

/// Marks the copies of an earlier file with the same FID as displaced, and returns the other keys. Those
/// copies are older than the copy of the file's first archive request. `keys` is sorted, oldest first.
pub(super) fn mark_earlier_copies(store: &impl Objects, keys: &[Key]) -> Result<Vec<Key>> {
    let Some(first) = latest_first_archive(store, keys)? else { return Ok(keys.to_vec()) };

    let mut own_keys = Vec::new();
    for key in keys {
        // An older copy with the same content is not marked: an interrupted first archive request can leave
        // one.
        if key.generation < first.generation && key.checksum != first.checksum {
            store.put(&key.displaced_mark(), b"")?;
        } else {
            own_keys.push(*key);
        }
    }
    Ok(own_keys)
}

/// Returns the newest of `keys` whose object was written by the first archive request of a file. The oldest
/// key is not checked, so a file with only one copy needs no S3 request.
fn latest_first_archive(store: &impl Objects, keys: &[Key]) -> Result<Option<Key>> {
    for key in keys.iter().skip(1).rev() {
        let Some(is_first_archive) = store.is_first_archive(*key)? else {
            let location = store.location(&key.to_string());
            return Err(Error::Unavailable(format!("{location} is listed, but cannot be found")));
        };
        if is_first_archive {
            return Ok(Some(*key));
        }
    }
    Ok(None)
}
