//! The HSM daemons of this host: each has sockets that carry the name of its file system.
//!
//! Where nobody says which daemon is meant, the only one is. One that was killed or that is only about to start counts as
//! well, so that another one never takes its place.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

/// Where systemd has what starts with the host (systemd.unit(5), `.wants/`).
pub const ENABLED: &str = "/etc/systemd/system/multi-user.target.wants";

/// A daemon's socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Socket {
    /// The file system that the daemon serves.
    pub fsname: String,
    /// Where the socket is.
    pub path: PathBuf,
    /// Whether anybody listens on it: not after a daemon was killed.
    pub listens: bool,
}

/// Which daemon is meant where nobody says it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Only {
    /// There is none.
    Nobody,
    /// This one.
    One(PathBuf),
    /// It could be several: which, as a sentence.
    Several(String),
}

/// The sockets in a directory whose names are `prefix`, the file system, `.sock`; sorted.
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

/// Names of file systems for a message: `one`, `two` (does not run).
pub fn list(sockets: &[Socket]) -> String {
    let name = |socket: &Socket| {
        let note = if socket.listens { "" } else { " (does not run)" };
        format!("`{}`{note}", socket.fsname)
    };
    sockets.iter().map(name).collect::<Vec<_>>().join(", ")
}

/// The only daemon with a socket in `directory`, where `enabled` has the units that start with the host.
pub fn only(directory: &Path, prefix: &str, enabled: &Path) -> Only {
    let found = sockets(directory, prefix);
    let live: Vec<&Socket> = found.iter().filter(|socket| socket.listens).collect();
    let units = instances(enabled);
    match live.as_slice() {
        [] => Only::Nobody,
        [one] if found.len() == 1 && units.len() < 2 => Only::One(one.path.clone()),
        [_] if found.len() == 1 => Only::Several(format!(
            "only the daemon of {} runs, and this host is to run several: {}",
            list(&found),
            units.join(", ")
        )),
        _ => Only::Several(format!("this host has daemons of several file systems: {}", list(&found))),
    }
}

/// The instances of `coordinatool@.service` that start with the host, one for each mount; sorted.
fn instances(enabled: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(enabled).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> =
        names.filter(|name| name.starts_with("coordinatool@") && name.ends_with(".service")).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn one_that_is_away_is_not_replaced_by_another() {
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
        assert!(text.contains("`one` runs") && text.contains("coordinatool@mnt-two.service"), "{text}");
        std::fs::remove_file(enabled.path().join("coordinatool@mnt-two.service")).unwrap();

        let _two = UnixListener::bind(at("hsm-two.sock")).unwrap();
        drop(one);
        let Only::Several(text) = only() else { panic!("{:?}", only()) };
        assert!(text.ends_with("`one` (does not run), `two`"), "{text}");
    }
}
