//! Reads and atomically replaces the small files in the state directory.

use std::fmt::Display;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use coordinatool_base::config::decode;
use coordinatool_system::atomic_file::PendingFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    content: T,
}

/// Returns a function that prefixes an error with `path`.
pub(crate) fn at<E: Display>(path: &Path) -> impl Fn(E) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

/// Reads a text file. Returns an empty string if the file does not exist.
pub(crate) fn read(path: &Path) -> io::Result<String> {
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&decode(&bytes)).trim_start_matches('\u{feff}').to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(at(path)(error)),
    }
}

/// Atomically replaces a file. Only the owner of the directory can read the new file.
pub(crate) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_for_owner(path, content).map_err(at(path))
}

fn replace_for_owner(path: &Path, content: &[u8]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    let pending = PendingFile::with_content(path, content, 0o600)?;

    // root runs `user add`, but the service account of the web UI must be able to read the file.
    if rustix::process::geteuid().is_root() {
        fchown(pending.file(), Some(directory.metadata()?.uid()), None)?;
    }
    pending.replace().map(drop)
}

/// Loads a file written by [`save`]. Returns the default value if the file is missing or empty.
pub(crate) fn load<T: DeserializeOwned + Default>(path: &Path) -> io::Result<T> {
    let text = read(path)?;
    if text.is_empty() {
        return Ok(T::default());
    }
    match serde_json::from_str(&text).map_err(at(path))? {
        Versioned { version: VERSION, content } => Ok(content),
        Versioned { version, .. } => {
            Err(at(path)(format!("format version {version} is not supported; upgrade coordinatool-web")))
        }
    }
}

/// Saves `content` as JSON, together with the format version.
pub(crate) fn save(path: &Path, content: &impl Serialize) -> io::Result<()> {
    replace(path, &serde_json::to_vec_pretty(&Versioned { version: VERSION, content })?)
}
