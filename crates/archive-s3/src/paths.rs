//! Reads the paths that the objects of a bucket have recorded.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use coordinatool_archive::{Error, Fid, Result};
use coordinatool_system::parallel;

use crate::client::Client;
use crate::metadata::{self, PATH};
use coordinatool_archive::bucket::keys::{COPIES, Key};

const PARALLEL_REQUESTS: usize = 16;
/// The number of objects that are read between two checks for errors. If the server fails, the search ends
/// with the current batch.
const OBJECTS_PER_BATCH: usize = 256;

/// Returns the path in the newest object of each FID. This takes one request per FID.
pub(crate) fn read_all(client: &Client) -> Result<BTreeMap<Fid, PathBuf>> {
    // The objects of a file are listed from the oldest to the newest.
    let mut newest = BTreeMap::new();
    for object in client.list(COPIES, None) {
        if let Some(key) = Key::parse(&object?.key) {
            newest.insert(key.fid, key);
        }
    }

    let keys: Vec<Key> = newest.into_values().collect();
    let mut paths = BTreeMap::new();
    for batch in keys.chunks(OBJECTS_PER_BATCH) {
        for (key, path) in batch.iter().zip(parallel::map(PARALLEL_REQUESTS, batch, |key| read(client, *key)))
        {
            if let Some(path) = path? {
                paths.insert(key.fid, OsString::from_vec(path).into());
            }
        }
    }
    Ok(paths)
}

fn read(client: &Client, key: Key) -> Result<Option<Vec<u8>>> {
    let Some(object) = client.head_if_found(&key.to_string())? else { return Ok(None) };
    if metadata::side_fields(&object.headers).any(|field| field == PATH) {
        // A lifecycle rule can have made the side object cold. The file then comes back without its path.
        return match client.content(&key.side_object(PATH)) {
            Err(error) if !matches!(error, Error::Unavailable(_)) => Ok(None),
            result => result,
        };
    }
    Ok(metadata::inline_path(&object.headers))
}
