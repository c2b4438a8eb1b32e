//! Looks up the names that a shell offers: movers, file systems, hosts, groups and resources. A lookup that
//! fails or is slow yields no names.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_cli_common::daemons::sockets;
use coordinatool_hsm_core::ops::Mover;

use super::words::Given;
use crate::hsm::options::Place;
use crate::hsm::which_daemon;

/// Short, because the user is waiting at the prompt.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The kind of name that an argument takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A mover of the HSM daemon.
    Mover,
    /// A file system with a daemon on this host.
    FileSystem,
    /// A Lustre server.
    Host,
    /// A resource group.
    Group,
    /// A group or a resource.
    Resource,
    /// A host, group or resource.
    Object,
}

impl Kind {
    /// Returns the kind for a clap value name, such as `MOVER`.
    pub fn of(value: &str) -> Option<Self> {
        Some(match value {
            "MOVER" => Self::Mover,
            "FSNAME" => Self::FileSystem,
            "HOST" => Self::Host,
            "GROUP" => Self::Group,
            "RESOURCE" => Self::Resource,
            "OBJECT" => Self::Object,
            _ => return None,
        })
    }
}

/// Returns the existing names of this kind.
pub fn names(kind: Kind, given: &Given) -> Vec<String> {
    let found = match kind {
        Kind::FileSystem => {
            let found = sockets(
                Path::new(coordinatool_base::sockets::DIRECTORY),
                coordinatool_base::sockets::HSM_PREFIX,
            );
            return found.into_iter().map(|socket| socket.fsname).collect();
        }
        Kind::Mover => with_timeout(movers(given)),
        _ => super::ha::names(kind, given),
    };
    found.unwrap_or_default().into_iter().collect()
}

/// Runs a lookup. Returns `None` if it fails or times out.
pub(super) fn with_timeout<T>(work: impl Future<Output = Option<T>>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, work).await.ok().flatten() })
}

async fn movers(given: &Given) -> Option<BTreeSet<String>> {
    let path = |name: &str| given.get(name).map(PathBuf::from);
    let place = Place { socket: path("socket"), fs: given.get("fs").cloned(), config: path("config") };
    let api = which_daemon::api(&place, None, &[]).ok()?.with_takeover_timeout(Duration::ZERO);
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await.ok()?;
    Some(movers.into_iter().filter(|mover| mover.is_mover).map(|mover| mover.id).collect())
}
