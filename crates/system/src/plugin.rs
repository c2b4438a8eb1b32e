//! Decides which files are storage plugins (`docs/reference/storage-plugins.md`), and whether they are safe
//! to run.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use super::program::RunError;

/// The default plugin directory.
pub const FOLDER: &str = "/etc/coordinatool/storage-plugins";
/// The extensions of backup files that editors and package managers create.
const BACKUP_EXTENSIONS: [&str; 9] =
    ["bak", "orig", "swp", "dpkg-old", "dpkg-new", "dpkg-dist", "rpmnew", "rpmsave", "rpmorig"];

/// Returns whether a file with this name in the plugin directory is a plugin.
pub fn is_plugin(name: &str) -> bool {
    let is_backup = name.rsplit_once('.').is_some_and(|(_, ending)| BACKUP_EXTENSIONS.contains(&ending));
    !name.starts_with(['.', '#']) && !name.contains('/') && !name.ends_with('~') && !is_backup
}

/// Checks that no other user can modify or replace a plugin, because it runs with this process's privileges.
///
/// # Errors
/// The message describes the problem and the command that fixes it.
pub fn check_permissions(path: &Path) -> Result<(), String> {
    let failed = |error| format!("{}: {error}", path.display());
    let real = path.canonicalize().map_err(failed)?;

    // Whoever can write to the directory of the link or of its target can replace the plugin.
    let directories = [path.parent(), real.parent()].into_iter().flatten();
    for one in directories.chain([&*real]) {
        let metadata = fs::metadata(one).map_err(failed)?;
        if ![0, rustix::process::geteuid().as_raw()].contains(&metadata.uid()) {
            return Err(format!("{} belongs to another user; fix this with chown root", one.display()));
        }
        if metadata.mode() & 0o022 != 0 {
            return Err(format!("{} is writable by other users; fix this with chmod go-w", one.display()));
        }
        if metadata.mode() & 0o111 == 0 {
            return Err(format!("{} is not executable; fix this with chmod +x", one.display()));
        }
    }
    Ok(())
}

/// Explains why a plugin whose file exists could not be started.
pub fn not_started(error: RunError) -> String {
    match error {
        RunError::Start(error) if error.kind() == io::ErrorKind::NotFound => {
            "the interpreter in the plugin's #! line does not exist, or that line has a Windows \
                 line ending"
                .to_owned()
        }
        error => format!("cannot start the plugin: {error}"),
    }
}
