//! The Unix socket for local administrators.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use coordinatool_http::local_socket;
use coordinatool_system::accept::Incoming;
use coordinatool_system::rate_limited_log::RateLimitedLog;
use nix::unistd::{Gid, Group, Uid};
use tokio::net::UnixListener;
use tokio::net::unix::UCred;

use super::settings::LocalSocket;

/// The socket file, which is removed on drop.
#[derive(Debug)]
pub struct Local {
    path: PathBuf,
    inode: u64,
    group: Option<Gid>,
}

/// Checks the credentials of local peers.
#[derive(Debug, Clone)]
pub struct Gate {
    group: Option<Gid>,
}

impl Local {
    /// Listens on `path`, with access for root and the configured group.
    ///
    /// # Errors
    /// Fails if the group does not exist or the path cannot be bound, for example because another daemon is
    /// listening on it.
    pub fn listen(settings: &LocalSocket, path: &Path) -> io::Result<(UnixListener, Self)> {
        let group = match &settings.group {
            None => None,
            Some(name) => {
                let found = Group::from_name(name).map_err(io::Error::from)?;
                let found =
                    found.ok_or_else(|| io::Error::other(format!("the group `{name}` does not exist")))?;
                Some(found.gid)
            }
        };
        let listener = local_socket::bind(path, group)?;
        let inode = fs::symlink_metadata(path)?.ino();
        Ok((listener, Self { path: path.to_owned(), inode, group }))
    }

    /// Returns the access check for this socket.
    pub fn gate(&self) -> Gate {
        Gate { group: self.group }
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        // Do not remove a socket that another daemon has since created at this path.
        if fs::symlink_metadata(&self.path).is_ok_and(|found| found.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Gate {
    /// Admits root, the daemon's own user and members of the configured group.
    ///
    /// # Errors
    /// Returns the reason for rejecting any other user.
    pub fn admit(&self, peer: &UCred) -> Result<(), String> {
        let uid = Uid::from_raw(peer.uid());
        if uid.is_root() || uid == Uid::effective() {
            return Ok(());
        }
        let refused = || format!("user {uid} is neither root nor a member of the group set by local_group");
        let group = self.group.ok_or_else(refused)?;
        if Gid::from_raw(peer.gid()) == group {
            return Ok(());
        }
        let (_, groups) = local_socket::user(uid).ok_or_else(refused)?;
        if groups.contains(&group) { Ok(()) } else { Err(refused()) }
    }
}

/// Accepts local connections forever and passes the permitted ones to `serve`.
pub async fn accept(
    listener: UnixListener,
    gate: Gate,
    mut serve: impl FnMut(tokio::net::UnixStream, String) -> Result<(), String>,
) {
    let warnings = RateLimitedLog::default();
    let mut incoming = Incoming::new(listener, "Clients: Could not accept a local connection");
    loop {
        let (stream, ..) = incoming.accept().await;
        let admitted = stream.peer_cred().map_err(|error| error.to_string()).and_then(|peer| {
            gate.admit(&peer)?;
            Ok(format!("local:{}", peer.pid().unwrap_or(0)))
        });
        if let Err(why) = admitted.and_then(|name| serve(stream, name)) {
            warnings.log(format_args!("Clients: a local peer was refused: {why}"));
        }
    }
}
