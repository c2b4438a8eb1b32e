//! Names for a shell: asked of who knows them, quickly, and none where nobody answers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::daemons::sockets;
use coordinatool_hsm_core::ops::Mover;

use super::words::Given;
use crate::hsm::options::Place;
use crate::hsm::which_daemon;

/// Somebody waits at the keyboard.
const PATIENCE: Duration = Duration::from_millis(500);

/// What a name is of.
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
    /// Any of these three.
    Object,
}

impl Kind {
    /// By what help calls the value of an option.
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

/// The names that there are.
pub fn names(kind: Kind, given: &Given) -> Vec<String> {
    let found = match kind {
        Kind::FileSystem => {
            let found = sockets(
                Path::new(coordinatool_base::sockets::DIRECTORY),
                coordinatool_base::sockets::HSM_PREFIX,
            );
            return found.into_iter().map(|socket| socket.fsname).collect();
        }
        Kind::Mover => soon(movers(given)),
        _ => super::ha::names(kind, given),
    };
    found.unwrap_or_default().into_iter().collect()
}

/// What comes in time.
pub(super) fn soon<T>(work: impl Future<Output = Option<T>>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(PATIENCE, work).await.ok().flatten() })
}

async fn movers(given: &Given) -> Option<BTreeSet<String>> {
    let path = |name: &str| given.get(name).map(PathBuf::from);
    let place = Place { socket: path("socket"), fs: given.get("fs").cloned(), config: path("config") };
    let api = Api::new(&which_daemon::socket(&place, &[]).ok()?);
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await.ok()?;
    Some(movers.into_iter().filter(|mover| mover.is_mover).map(|mover| mover.id).collect())
}
