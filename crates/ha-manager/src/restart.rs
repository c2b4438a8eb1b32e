//! A manager that begins anew in the same process: when it has lost the lead, and to go on without etcd or with it again.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_core::election::LocalCopy;
use coordinatool_ha_model::config::Etcd;
use coordinatool_system::logging;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

const VARIABLE: &str = "COORDINATOOL_HA_STANDBY";
/// In the state directory while the manager goes on without etcd.
const MARKER: &str = "without-etcd";
/// Time for the operator to get the answer.
const ANSWER: Duration = Duration::from_millis(200);

/// All that a standby needs of the configuration and of its copy. Reading those takes many times the memory that it needs
/// afterwards, which the allocator would keep: so it begins anew with this alone.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Outline {
    pub cluster: String,
    pub etcd: Etcd,
    pub copy: LocalCopy,
}

impl Outline {
    /// What this process has left itself.
    pub fn inherited() -> Option<Self> {
        let (process, outline): (u32, _) = serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()?;
        (process == std::process::id()).then_some(outline)?
    }
}

/// Returns only if it fails.
pub(super) fn execute(outline: Option<&Outline>) -> io::Error {
    drop(logging::Flush);
    // By its path, so that the process keeps its name; unless an upgrade has replaced the file.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let inherited = serde_json::to_string(&(std::process::id(), outline)).unwrap_or_default();
    // Its default, but fixed: else glibc raises it, and keeps the room of every snapshot that was fetched (mallopt(3)).
    command.env("MALLOC_MMAP_THRESHOLD_", "131072");

    command.args(std::env::args_os().skip(1)).env(VARIABLE, inherited).exec()
}

/// Whether a manager uses the etcd of its configuration.
#[derive(Debug, Clone)]
pub(crate) struct EtcdSwitch {
    directory: PathBuf,
    switched: Arc<Notify>,
}

impl EtcdSwitch {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), switched: Arc::default() }
    }

    pub fn is_detached(&self) -> bool {
        self.directory.join(MARKER).exists()
    }

    /// Makes the choice durable, and has the process begin anew. Blocks.
    pub fn set(&self, detached: bool) -> io::Result<()> {
        let marker = self.directory.join(MARKER);
        if detached { fs::write(marker, "") } else { fs::remove_file(marker) }?;
        File::open(&self.directory)?.sync_all()?;
        self.switched.notify_one();
        Ok(())
    }

    pub(super) async fn switched(&self) {
        self.switched.notified().await;
        tokio::time::sleep(ANSWER).await;
    }
}
