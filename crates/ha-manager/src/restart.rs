//! Restarts the manager in the same process with `exec`: after it loses the leadership, and when etcd is
//! detached or attached.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_core::election::LocalCopy;
use coordinatool_ha_model::config::{Etcd, EtcdUser};
use coordinatool_system::logging;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

const SUMMARY_VARIABLE: &str = "COORDINATOOL_HA_STANDBY";
/// This file exists in the state directory while the manager is detached from etcd.
const DETACHED_MARKER_FILE: &str = "without-etcd";
/// The delay before a restart, so that the operator receives the API response first.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// The few facts from the configuration and the local state copy that a standby needs.
///
/// Reading those files takes many times the memory that a standby needs afterwards, and the allocator would
/// not release it. The process therefore restarts itself and passes on only this summary.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StandbySummary {
    pub cluster: String,
    pub etcd: Etcd,
    pub etcd_user: Option<EtcdUser>,
    pub copy: LocalCopy,
}

impl StandbySummary {
    /// Returns the summary that this process passed to itself across `exec`, if any.
    pub(crate) fn passed_across_restart() -> Option<Self> {
        let (process, summary): (u32, _) =
            serde_json::from_str(&std::env::var(SUMMARY_VARIABLE).ok()?).ok()?;

        // Child processes inherit the variable too, so check that it was set for this process.
        if process == std::process::id() { summary } else { None }
    }
}

/// Replaces this process with a new manager. Returns only on failure.
pub(super) fn replace_this_process(summary: Option<&StandbySummary>) -> io::Error {
    drop(logging::Flush);

    // Use the executable's path, so that the process keeps its name. Fall back to `/proc/self/exe` if an
    // upgrade has replaced the file.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let inherited = serde_json::to_string(&(std::process::id(), summary)).unwrap_or_default();

    // Pin the mmap threshold to its default. Otherwise glibc raises it, and then does not release the memory
    // of fetched snapshots (mallopt(3)).
    command.env("MALLOC_MMAP_THRESHOLD_", "131072");

    command.args(std::env::args_os().skip(1)).env(SUMMARY_VARIABLE, inherited).exec()
}

/// The persistent switch that detaches a manager from its configured etcd, or attaches it again.
#[derive(Debug, Clone)]
pub(crate) struct EtcdSwitch {
    directory: PathBuf,
    switched: Arc<Notify>,
}

impl EtcdSwitch {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), switched: Arc::default() }
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.directory.join(DETACHED_MARKER_FILE).exists()
    }

    /// Stores the setting durably and triggers a restart of the process. Blocks on disk I/O.
    pub(crate) fn store_and_restart(&self, detached: bool) -> io::Result<()> {
        let marker = self.directory.join(DETACHED_MARKER_FILE);
        if detached { fs::write(marker, "") } else { fs::remove_file(marker) }?;
        File::open(&self.directory)?.sync_all()?;
        self.switched.notify_one();
        Ok(())
    }

    pub(super) async fn switched(&self) {
        self.switched.notified().await;
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
