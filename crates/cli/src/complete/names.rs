//! Looks up the names that a shell offers: movers, file systems, hosts, groups and resources. A lookup that
//! fails or is slow yields no names.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::daemons::sockets;
use coordinatool_hsm_api::Mover;

use super::lookup::{Given, Kind, with_timeout};
use crate::hsm::which_daemon;
use crate::options::common::LocalDaemon;

/// Returns the existing names of this kind.
pub fn names(kind: Kind, given: &Given) -> Vec<String> {
    let found = match kind {
        Kind::FileSystem => {
            let found = sockets(Path::new(DIRECTORY), HSM_PREFIX);
            return found.into_iter().map(|socket| socket.fsname).collect();
        }
        Kind::Mover => with_timeout(movers(given)),
        #[cfg(feature = "ha")]
        _ => super::ha::names(kind, given),
        #[cfg(not(feature = "ha"))]
        _ => None,
    };
    found.unwrap_or_default().into_iter().collect()
}

async fn movers(given: &Given) -> Option<BTreeSet<String>> {
    let path = |name: &str| given.get(name).map(PathBuf::from);
    let local_daemon =
        LocalDaemon { socket: path("socket"), fs: given.get("fs").cloned(), config: path("config") };
    let api = which_daemon::api(&local_daemon, None, &[]).ok()?.with_takeover_timeout(Duration::ZERO);
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await.ok()?;
    Some(movers.into_iter().filter(|mover| mover.is_mover).map(|mover| mover.id).collect())
}
