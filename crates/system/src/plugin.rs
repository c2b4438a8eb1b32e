//! Which files are storage plugins (`docs/storage.md`), and whether they may be run.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use super::program::RunError;

/// Where they are, if nobody says otherwise.
pub const FOLDER: &str = "/etc/coordinatool/storage-plugins";
/// What editors and package managers leave beside a file.
const LEFT_OVER: [&str; 9] =
    ["bak", "orig", "swp", "dpkg-old", "dpkg-new", "dpkg-dist", "rpmnew", "rpmsave", "rpmorig"];

/// Whether a file of this name in the folder is a plugin.
pub fn is_plugin(name: &str) -> bool {
    let is_left_over = name.rsplit_once('.').is_some_and(|(_, ending)| LEFT_OVER.contains(&ending));
    !name.starts_with(['.', '#']) && !name.contains('/') && !name.ends_with('~') && !is_left_over
}

/// It runs with our rights, so nobody else may be able to change or replace it.
///
/// # Errors
/// Says what is wrong, and what mends it.
pub fn check_permissions(path: &Path) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", path.display());
    let real = path.canonicalize().map_err(failed)?;
    let folders = [path.parent(), real.parent()].into_iter().flatten();
    for one in folders.chain([&*real]) {
        let metadata = fs::metadata(one).map_err(failed)?;
        if ![0, rustix::process::geteuid().as_raw()].contains(&metadata.uid()) {
            return Err(format!("{} belongs to another user: chown root", one.display()));
        }
        if metadata.mode() & 0o022 != 0 {
            return Err(format!("{} can be changed by others: chmod go-w", one.display()));
        }
        if metadata.mode() & 0o111 == 0 {
            return Err(format!("{} is not executable: chmod +x", one.display()));
        }
    }
    Ok(())
}

/// Why a plugin that is there was not started.
pub fn not_started(error: RunError) -> String {
    match error {
        RunError::Start(error) if error.kind() == io::ErrorKind::NotFound => {
            "the interpreter in its first line is not there, or that line ends as on Windows".to_owned()
        }
        error => format!("it cannot be started: {error}"),
    }
}
