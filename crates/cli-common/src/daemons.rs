//! Finds the HSM daemons on this host by their sockets, which are named after their file systems.
//!
//! If a command selects no daemon and this host has exactly one, the command uses it. Daemons that were
//! killed or have not started yet also count, so that a command never reaches the daemon of another file
//! system by accident.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

/// The directory in which systemd links the units that start at boot (see `.wants/` in systemd.unit(5)).
pub const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";

/// A daemon's socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    /// The file system that the daemon serves.
    pub fsname: String,
    pub path: PathBuf,
    /// False for a socket that a killed daemon left behind.
    pub listens: bool,
}

/// The result of searching for the only daemon on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Only {
    /// No daemon is running.
    Nobody,
    One(PathBuf),
    /// The choice is ambiguous. The message lists the candidates.
    Several(String),
}

/// Returns the sockets named `PREFIX` + `FSNAME` + `.sock` in `directory`, sorted by file system.
pub fn sockets(directory: &Path, prefix: &str) -> Vec<Socket> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut found: Vec<Socket> = entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let fsname = name.strip_prefix(prefix)?.strip_suffix(".sock")?.to_owned();
            let path = entry.path();
            let refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
            let listens = !UnixStream::connect(&path).is_err_and(refused);
            Some(Socket { fsname, path, listens })
        })
        .collect();
    found.sort_by(|one, other| one.fsname.cmp(&other.fsname));
    found
}

/// Formats the file system names for a message: `one`, `two` (not running).
pub fn list(sockets: &[Socket]) -> String {
    let name = |socket: &Socket| {
        let note = if socket.listens { "" } else { " (not running)" };
        format!("`{}`{note}", socket.fsname)
    };
    sockets.iter().map(name).collect::<Vec<_>>().join(", ")
}

/// Finds the only daemon with a socket in `directory`. `enabled` is the directory of the units that start at
/// boot.
pub fn only(directory: &Path, prefix: &str, enabled: &Path) -> Only {
    let found = sockets(directory, prefix);
    let live: Vec<&Socket> = found.iter().filter(|socket| socket.listens).collect();
    let units = enabled_instances(enabled);
    match live.as_slice() {
        [] => Only::Nobody,
        [one] if found.len() == 1 && units.len() < 2 => Only::One(one.path.clone()),
        [_] if found.len() == 1 => Only::Several(format!(
            "only the HSM daemon for {} is running, but several are enabled on this host: {}",
            list(&found),
            units.join(", ")
        )),
        _ => Only::Several(format!("this host has HSM daemons for several file systems: {}", list(&found))),
    }
}

/// Returns the sorted names of the enabled `coordinatool@.service` instances. There is one for each mount.
pub fn enabled_instances(enabled: &Path) -> Vec<String> {
    enabled_units(enabled, |name| name.starts_with("coordinatool@") && name.ends_with(".service"))
}

/// Returns the sorted names of the units in the directory `enabled`. Includes only the names for which
/// `wanted` returns true.
pub fn enabled_units(enabled: &Path, wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let entries = std::fs::read_dir(enabled).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = names.filter(|name| wanted(name)).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_stopped_daemon_keeps_the_choice_ambiguous() {
        let directory = tempfile::tempdir().unwrap();
        let enabled = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let only = || only(directory.path(), "hsm-", enabled.path());
        assert_eq!(only(), Only::Nobody);
        let _other = UnixListener::bind(at("mover-one.sock")).unwrap();
        let one = UnixListener::bind(at("hsm-one.sock")).unwrap();
        assert_eq!(only(), Only::One(at("hsm-one.sock")));
        std::fs::write(enabled.path().join("coordinatool@mnt-one.service"), "").unwrap();
        assert_eq!(only(), Only::One(at("hsm-one.sock")));

        std::fs::write(enabled.path().join("coordinatool@mnt-two.service"), "").unwrap();
        let Only::Several(text) = only() else { panic!("{:?}", only()) };
        assert!(text.contains("`one` is running") && text.contains("coordinatool@mnt-two.service"), "{text}");
        std::fs::remove_file(enabled.path().join("coordinatool@mnt-two.service")).unwrap();

        let _two = UnixListener::bind(at("hsm-two.sock")).unwrap();
        drop(one);
        let Only::Several(text) = only() else { panic!("{:?}", only()) };
        assert!(text.ends_with("`one` (not running), `two`"), "{text}");
    }
}
