//! Reads and replaces the host's files.
//!
//! The user redis owns the directory of its configuration, so no link is followed in a file's own name.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use coordinatool_base::error::{Context, Result};
use coordinatool_system::atomic_file::PendingFile;
use coordinatool_system::files::read_up_to;
use nix::unistd::{Group, User};

use crate::site::SECRETS_DIRECTORY;

const MAX_FILE_BYTES: u64 = 64 << 20;
const ROOT: u32 = 0;

/// The owner and the mode of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Access {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Access {
    pub(super) const PRIVATE: Self = Self { uid: ROOT, gid: ROOT, mode: 0o600 };

    /// Returns the access for a file of root, and of `group` if it is given.
    pub(super) fn of_root(group: Option<&str>, mode: u32) -> Result<Self> {
        let Some(name) = group else { return Ok(Self { uid: ROOT, gid: ROOT, mode }) };
        let group = Group::from_name(name)?.ok_or_else(|| format!("the group {name} does not exist"))?;
        Ok(Self { uid: ROOT, gid: group.gid.as_raw(), mode })
    }

    pub(super) fn of_user(name: &str, mode: u32) -> Result<Self> {
        let user = User::from_name(name)?.ok_or_else(|| format!("the user {name} does not exist"))?;
        Ok(Self { uid: user.uid.as_raw(), gid: user.gid.as_raw(), mode })
    }

    fn of_file(metadata: &Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o777 }
    }
}

/// Returns the content of a file and its access, or `None` if it does not exist.
pub(super) fn read(path: &str) -> Result<Option<(String, Access)>> {
    let opened = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path);
    let file = match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.raw_os_error() == Some(libc::ELOOP) => {
            return Err(
                format!("{path} is a symbolic link; replace it with a regular file, or delete it").into()
            );
        }
        opened => opened.with_context(|| format!("cannot read {path}"))?,
    };

    let read = || -> Result<_> {
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
            return Err("it is not a regular file of a plausible size".into());
        }
        let content = String::from_utf8(read_up_to(&file, MAX_FILE_BYTES)?)
            .map_err(|_| "it is not text; if it is damaged, delete it and repeat the command")?;
        Ok((content, Access::of_file(&metadata)))
    };
    read().map(Some).with_context(|| format!("cannot read {path}"))
}

/// Durably writes a file under a temporary name, and creates its directories.
pub(super) fn stage(path: &str, content: &str, access: Access) -> Result<PendingFile> {
    let stage = || -> io::Result<_> {
        create_directories(Path::new(path).parent().unwrap_or(Path::new("/")))?;
        let temporary = format!("{path}.setup-new").into();
        let pending = PendingFile::open(Path::new(path), temporary, File::options().write(true).mode(0o600))?;

        let mut file = pending.file();
        file.write_all(content.as_bytes())?;
        fchown(file, Some(access.uid), Some(access.gid))?;
        file.set_permissions(Permissions::from_mode(access.mode))?;
        file.sync_all()?;
        Ok(pending)
    };
    stage().with_context(|| format!("cannot write {path}"))
}

pub(super) fn replace(path: &str, content: &str, access: Access) -> Result {
    stage(path, content, access)?.replace().map(drop).with_context(|| format!("cannot write {path}"))
}

/// Copies a file to the first free name of `PATH.saved`, `PATH.saved.2` and so on.
pub(super) fn save_copy(path: &str) -> Result {
    let Some((content, _)) = read(path)? else { return Ok(()) };
    let mut copy = format!("{path}.saved");
    let mut number = 1;
    while let Some((earlier, _)) = read(&copy)? {
        if earlier == content {
            return Ok(());
        }
        number += 1;
        copy = format!("{path}.saved.{number}");
    }
    replace(&copy, &content, Access::PRIVATE)
}

/// Sets each mode explicitly, because root's umask may shut out the services that run as other users.
fn create_directories(directory: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = directory.ancestors().take_while(|path| !path.exists()).collect();
    for path in missing.into_iter().rev() {
        fs::create_dir(path)?;
        let mode = if path == Path::new(SECRETS_DIRECTORY) { 0o700 } else { 0o755 };
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(())
}
