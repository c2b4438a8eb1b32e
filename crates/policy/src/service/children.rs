//! Runs commands of the engine's own program as child processes, and lets them end before the engine exits.

use std::sync::Arc;
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::{OwnedRwLockReadGuard, RwLock, watch};
use tokio::time::timeout;

/// How long the engine waits for its children at its exit. Shorter than the unit's `TimeoutStopSec`.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a command that runs the same version of the program as this process, also after an upgrade has
/// replaced the program's file.
pub(super) fn own_program() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("coordinatool-policy");
    command
}

/// Delays the engine's exit until it is dropped.
pub(super) type ExitGuard = OwnedRwLockReadGuard<()>;

#[derive(Default)]
pub(super) struct Children {
    is_stopping: watch::Sender<bool>,
    /// Locked for reading while a child runs.
    running: Arc<RwLock<()>>,
}

impl Children {
    /// Returns `None` if the engine is stopping, so that no further child starts.
    pub(super) async fn delay_exit(&self) -> Option<ExitGuard> {
        let guard = Arc::clone(&self.running).read_owned().await;
        if *self.is_stopping.borrow() { None } else { Some(guard) }
    }

    /// Returns as soon as the engine is stopping.
    pub(super) async fn stopping(&self) {
        let _ = self.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await;
    }

    /// Waits for the undeletes that are running. systemd kills them as soon as the engine has exited.
    pub(super) async fn stop(&self) {
        self.is_stopping.send_replace(true);
        let _ = timeout(EXIT_TIMEOUT, self.running.write()).await;
    }
}
