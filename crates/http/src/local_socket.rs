//! Unix sockets for the local administrator.

use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use nix::unistd::{Gid, Uid, User, getgrouplist};
use tokio::net::UnixListener;

/// The longest path of a unix socket, in bytes (`sun_path`, its NUL left out).
const MAX_PATH: usize = 107;

/// A socket for its owner, and for `group` if there is one. A socket that nobody listens on any more is replaced.
///
/// # Errors
/// `AddrInUse` when somebody listens there, `AlreadyExists` when something else than a socket is there, and what the system
/// says.
pub fn bind(path: &Path, group: Option<Gid>) -> io::Result<UnixListener> {
    if path.as_os_str().len() > MAX_PATH {
        let text = format!("the path of a socket has {MAX_PATH} bytes at most");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    if let Some(directory) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
    }
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => match UnixStream::connect(path) {
            Ok(owner) => return Err(io::Error::new(io::ErrorKind::AddrInUse, taken_by(owner))),
            Err(_) => std::fs::remove_file(path)?,
        },
        Ok(_) => return Err(io::Error::new(io::ErrorKind::AlreadyExists, "this is there, and is no socket")),
        Err(_) => {}
    }
    // Nobody else may connect between bind and chmod.
    let mask = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o177));
    let bound = UnixListener::bind(path);
    rustix::process::umask(mask);
    let bound = bound?;
    let mode = match group {
        Some(group) => {
            chown(path, None, Some(group.as_raw()))?;
            0o660
        }
        None => 0o600,
    };
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    Ok(bound)
}

/// Says whose a socket is: a peer's credentials are those of whoever began to listen (`SO_PEERCRED` in unix(7)).
fn taken_by(owner: UnixStream) -> String {
    let peer =
        owner.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(owner)?.peer_cred());
    // 0 is a process of another container.
    let Some(pid) = peer.ok().and_then(|peer| peer.pid()).filter(|pid| *pid > 0) else {
        return "another process listens on it".to_owned();
    };
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    format!("process {pid} ({}) listens on it", name.trim_end())
}

/// What to do when the usual socket of a file system is another daemon's.
pub fn advice(error: &io::Error, fsname: &str, key: &str, none: &str) -> String {
    if error.kind() != io::ErrorKind::AddrInUse {
        return format!("`{key} PATH` puts it elsewhere, `{key} {none}` does without");
    }
    format!(
        "that is another daemon for {fsname} on this host, and the one that coordinatool-client asks; stop one of the two, or \
         give this one a socket of its own with `{key} PATH` and ask it there"
    )
}

/// Where the API is to be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Place {
    /// `hsm-FSNAME.sock` in [`DIRECTORY`]; done without when that cannot be.
    #[default]
    Usual,
    /// There.
    Path(PathBuf),
    /// Nowhere.
    Off,
}

/// The usual socket of a file system.
pub fn usual_socket(fsname: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{HSM_PREFIX}{fsname}.sock"))
}

/// The number of a group that `key` names.
pub fn group(key: &str, name: &str) -> io::Result<Gid> {
    let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("{key}: there is no group {name:?}"));
    if let Ok(number) = name.parse() {
        return Ok(Gid::from_raw(number));
    }
    nix::unistd::Group::from_name(name)?.map(|group| group.gid).ok_or_else(unknown)
}

/// Name and groups of a user.
pub fn user(uid: Uid) -> Option<(String, Vec<Gid>)> {
    let user = User::from_uid(uid).ok().flatten()?;
    let name = std::ffi::CString::new(user.name.clone()).ok()?;
    Some((user.name, getgrouplist(&name, user.gid).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_is_its_owners_and_replaces_what_nobody_listens_on() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("below/hsm.sock");
        let first = bind(&path, None).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let taken = bind(&path, None).unwrap_err();
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        let owner = format!("process {} (", std::process::id());
        assert!(taken.to_string().starts_with(&owner), "{taken}");
        drop(first);
        drop(bind(&path, Some(Gid::current())).unwrap());
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "kept").unwrap();
        assert_eq!(bind(&path, None).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"kept");
        let long = dir.path().join("x".repeat(MAX_PATH));
        assert!(bind(&long, None).unwrap_err().to_string().contains("107 bytes"));
    }
}
