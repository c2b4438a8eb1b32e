//! Unix sockets for the local administrator.

use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use nix::unistd::{Gid, Uid, User, getgrouplist};
use tokio::net::UnixListener;

/// The length limit of a Unix socket's path (`sun_path` without its NUL).
const MAX_PATH_BYTES: usize = 107;

/// The groups that may use a socket, in addition to root and the daemon's own user.
#[derive(Debug, Clone, Copy, Default)]
pub struct Groups {
    /// Members have the role `admin`.
    pub admin: Option<Gid>,
    /// Members have the role `viewer`.
    pub read_only: Option<Gid>,
}

/// Binds a socket that only its owner, and `group` if given, can use. A stale socket without a listener is
/// replaced. Missing parent directories are created, and the umask of the whole process is changed for a
/// moment.
///
/// # Errors
/// Returns `AddrInUse` if another process listens on the path, `AlreadyExists` if the path is not a socket,
/// or the error of a system call.
pub fn bind(path: &Path, group: Option<Gid>) -> io::Result<UnixListener> {
    if path.as_os_str().len() > MAX_PATH_BYTES {
        let text = format!("the path of a socket must not exceed {MAX_PATH_BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }

    if let Some(directory) = path.parent() {
        std::fs::DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
    }
    remove_stale_socket(path)?;

    // Restrict the umask, so that no other user can connect between bind and chmod.
    let previous_umask = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o177));
    let bound = UnixListener::bind(path);
    rustix::process::umask(previous_umask);
    let listener = bound?;

    let mode = match group {
        Some(group) => {
            chown(path, None, Some(group.as_raw()))?;
            0o660
        }
        None => 0o600,
    };
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))?;
    Ok(listener)
}

/// Removes a socket that a killed process has left behind. Fails if anything else is at the path.
fn remove_stale_socket(path: &Path) -> io::Result<()> {
    let Ok(metadata) = std::fs::symlink_metadata(path) else { return Ok(()) };
    if !metadata.file_type().is_socket() {
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket"));
    }
    match UnixStream::connect(path) {
        Ok(owner) => Err(io::Error::new(io::ErrorKind::AddrInUse, taken_by(owner))),
        Err(_) => std::fs::remove_file(path),
    }
}

/// Binds the socket of an API. The returned listener is not tied to a Tokio runtime.
pub fn bind_for_groups(path: &Path, groups: Groups) -> io::Result<std::os::unix::net::UnixListener> {
    let socket = bind(path, groups.admin).and_then(UnixListener::into_std)?;
    if groups.read_only.is_some() {
        // A socket file has only one group. Let everyone connect, and let the server reject users who are in
        // neither group.
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666))?;
    }
    Ok(socket)
}

/// Describes the process that listens on a socket. The peer credentials are those of the process that called
/// `listen` (`SO_PEERCRED` in unix(7)).
fn taken_by(owner: UnixStream) -> String {
    let peer =
        owner.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(owner)?.peer_cred());
    // The pid is 0 for a process in another PID namespace.
    let Some(pid) = peer.ok().and_then(|peer| peer.pid()).filter(|pid| *pid > 0) else {
        return "another process listens on it".to_owned();
    };
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    format!("process {pid} ({}) listens on it", name.trim_end())
}

/// Returns advice for a failure to bind the default socket of a file system. `key` is the configuration key
/// of the socket, and `none` is the value that disables it.
pub fn advice(error: &io::Error, fsname: &str, key: &str, none: &str) -> String {
    if error.kind() != io::ErrorKind::AddrInUse {
        return format!("set `{key} PATH` to use another path, or `{key} {none}` to disable the socket");
    }
    format!(
        "another daemon for {fsname} runs on this host, and ctool connects to the other daemon; stop one \
         of the two, or give this daemon its own socket with `{key} PATH` and pass that path to ctool"
    )
}

/// The configured location of the API socket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Place {
    /// `hsm-FSNAME.sock` in [`DIRECTORY`]. If it cannot be bound, the daemon runs without the socket.
    #[default]
    Usual,
    /// An explicitly configured path.
    Path(PathBuf),
    /// The socket is disabled.
    Off,
}

/// Returns the default path of the API socket for a file system.
pub fn usual_socket(fsname: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{HSM_PREFIX}{fsname}.sock"))
}

/// Resolves a group name or number. `key` is the configuration key, for the error message.
pub fn group(key: &str, name: &str) -> io::Result<Gid> {
    let unknown = || io::Error::new(io::ErrorKind::NotFound, format!("{key}: there is no group {name:?}"));
    if let Ok(number) = name.parse() {
        return Ok(Gid::from_raw(number));
    }
    nix::unistd::Group::from_name(name)?.map(|group| group.gid).ok_or_else(unknown)
}

/// Returns the name and the groups of a user.
pub fn user(uid: Uid) -> Option<(String, Vec<Gid>)> {
    let user = User::from_uid(uid).ok().flatten()?;
    let name = std::ffi::CString::new(user.name.clone()).ok()?;
    Some((user.name, getgrouplist(&name, user.gid).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_is_private_and_replaces_only_a_stale_socket() {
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
        let long = dir.path().join("x".repeat(MAX_PATH_BYTES));
        assert!(bind(&long, None).unwrap_err().to_string().contains("107 bytes"));
    }
}
