//! Finds the policy engines on this host, for `ctool status` and `ctool doctor`.

use std::path::{Path, PathBuf};

use coordinatool_base::sockets::{DIRECTORY, POLICY_PREFIX};
use coordinatool_cli_common::daemons::{ENABLED, enabled_units, sockets};

use crate::options::common::{DaemonOptions, PolicyEngineOptions};

pub(crate) const STATUS_PATH: &str = "/api/v1/policy/status";

/// More policy engines are enabled in systemd than have a socket.
#[derive(Debug, thiserror::Error)]
#[error(
    "an enabled policy engine has no API socket in {}; check `systemctl status {}`, or pass \
     --policy-socket if its policy file sets `api_socket`",
    directory.display(),
    units.join(" ")
)]
pub(crate) struct MissingSocket {
    directory: PathBuf,
    units: Vec<String>,
}

impl PolicyEngineOptions {
    /// Returns the sockets to query, and an error if an engine is enabled in systemd but has no socket.
    pub(crate) fn sockets(
        &self,
        daemon: &DaemonOptions,
        fsname: Option<&str>,
    ) -> Vec<Result<PathBuf, MissingSocket>> {
        match &self.policy_socket {
            Some(socket) => vec![Ok(socket.clone())],
            None if daemon.remote.server.is_some() || daemon.place.socket.is_some() => Vec::new(),
            None => find(Path::new(DIRECTORY), Path::new(ENABLED), fsname),
        }
    }
}

fn find(directory: &Path, enabled: &Path, fsname: Option<&str>) -> Vec<Result<PathBuf, MissingSocket>> {
    let all = sockets(directory, POLICY_PREFIX);
    let matching = all.iter().filter(|socket| fsname.is_none_or(|name| name == socket.fsname));
    let mut found: Vec<_> = matching.map(|socket| Ok(socket.path.clone())).collect();

    let units = enabled_units(enabled, |name| {
        name == "coordinatool-policy.service" || name.starts_with("coordinatool-policy@")
    });
    // A unit's name does not show its file system.
    if units.len() > all.len() && (fsname.is_none() || found.is_empty()) {
        found.push(Err(MissingSocket { directory: directory.to_owned(), units }));
    }
    found
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn an_enabled_engine_without_a_socket_is_an_error() {
        let run = tempfile::tempdir().unwrap();
        let enabled = tempfile::tempdir().unwrap();
        let found =
            |fsname| Vec::from_iter(find(run.path(), enabled.path(), fsname).iter().map(Result::is_ok));
        assert!(found(None).is_empty());
        std::fs::write(enabled.path().join("coordinatool-policy.service"), "").unwrap();
        assert_eq!(found(None), [false]);
        let _one = UnixListener::bind(run.path().join("policy-one.sock")).unwrap();
        assert_eq!(found(None), [true]);
        assert!(found(Some("two")).is_empty());
        std::fs::write(enabled.path().join("coordinatool-policy@two.service"), "").unwrap();
        assert_eq!(found(None), [true, false]);
        assert_eq!(found(Some("one")), [true]);
        assert_eq!(found(Some("two")), [false]);
    }
}
