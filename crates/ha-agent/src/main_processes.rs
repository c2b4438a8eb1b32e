//! Records the main process of each operation, so that a restarted agent can distinguish a running operation
//! from one that has exited and left child processes behind.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_core::agent::IntentRecord;
use coordinatool_system::process_stat::{ProcessStat, ProcessState};

/// A directory with one pid file per state-changing operation.
#[derive(Debug, Clone)]
pub(crate) struct MainProcesses {
    directory: PathBuf,
}

/// The process that the agent started for an operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MainProcess {
    pub pid: i32,
    /// Start time in clock ticks since boot. It detects a reused pid.
    pub start_ticks: u64,
}

impl MainProcesses {
    /// Refers to the pid files in the state directory, without creating or removing any.
    pub(crate) fn at(state: &Path) -> Self {
        Self { directory: state.join("leaders") }
    }

    /// Returns the operations that have a pid file.
    pub(crate) fn operations(&self) -> Vec<OperationId> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    /// Returns the main process of an operation, or `None` if its pid file is missing or incomplete.
    pub(crate) fn read(&self, operation_id: OperationId) -> Option<MainProcess> {
        let text = fs::read_to_string(self.path(operation_id)).ok()?;
        let (pid, start) = text.trim_end().split_once(' ')?;
        Some(MainProcess { pid: pid.parse().ok()?, start_ticks: start.parse().ok()? })
    }

    /// Creates the directory if needed, and removes the pid files of operations that are not in `alive`.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or listed.
    pub(crate) fn open(state: &Path, alive: &[OperationId]) -> io::Result<Self> {
        let Self { directory } = Self::at(state);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        for entry in fs::read_dir(&directory)?.flatten() {
            let operation_id = entry.file_name().to_str().and_then(|name| name.parse().ok());
            if !operation_id.is_some_and(|operation_id| alive.contains(&operation_id)) {
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(Self { directory })
    }

    /// Returns the path of an operation's pid file.
    pub(crate) fn path(&self, operation_id: OperationId) -> PathBuf {
        self.directory.join(operation_id.to_string())
    }

    /// Filters `alive` down to the operations that are safe to report to the agent's state machine.
    ///
    /// The state machine kills operations without an intent, because they are normally leftover probes or
    /// monitors of an earlier run. If the intents were lost, however, these processes could be running
    /// resources.
    pub(crate) fn safe_to_report(
        &self,
        records: &[IntentRecord],
        alive: Vec<OperationId>,
    ) -> Vec<OperationId> {
        // A manager registers its epoch before it sends any operation. So if processes exist but no record of
        // a registration does, the intent file was lost.
        let has_registration = records.iter().any(|record| matches!(record, IntentRecord::Sealed { .. }));

        let mut reported = Vec::new();
        for operation_id in alive {
            let has_intent = records
                .iter()
                .any(|record| matches!(record, IntentRecord::Intent(intent) if intent.order == operation_id));
            if has_intent || (has_registration && !self.has_exited(operation_id)) {
                reported.push(operation_id);
            } else {
                tracing::error!(
                    "found processes of operation {operation_id}, but the agent's record of this operation \
                     is lost; leaving the processes running"
                );
            }
        }
        reported
    }

    /// Returns whether the operation's main process is known to have exited.
    pub(crate) fn has_exited(&self, operation_id: OperationId) -> bool {
        let Some(MainProcess { pid, start_ticks }) = self.read(operation_id) else { return false };
        match ProcessStat::read(pid) {
            // A different start time means that the pid was reused. A zombie no longer runs.
            Ok(stat) => {
                stat.start_ticks.is_some_and(|start| start != start_ticks)
                    || stat.state == ProcessState::Exited
            }
            // `ESRCH` is returned for a process that exits during the read.
            Err(error) => matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)),
        }
    }

    /// Removes the pid file of a finished operation.
    pub(crate) fn remove_pid_file(&self, operation_id: OperationId) {
        let _ = fs::remove_file(self.path(operation_id));
    }
}

/// Writes the pid and start time of this process to `path`. Errors are ignored, because they should not fail
/// the operation.
pub(crate) fn write_pid_file(path: &Path) {
    let Ok(ProcessStat { start_ticks: Some(start), .. }) = ProcessStat::read("self") else { return };
    let _ = fs::write(path, format!("{} {start}\n", std::process::id()));
}

/// Returns the start time of a process in clock ticks since boot.
pub(crate) fn start_ticks(pid: i32) -> Option<u64> {
    ProcessStat::read(pid).ok()?.start_ticks
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::{Epoch, ManagerRun};

    use super::*;

    fn operation_id(number: u64) -> OperationId {
        OperationId { epoch: Epoch(1), run: ManagerRun(1), number }
    }

    #[test]
    fn reused_pid_is_not_mistaken_for_the_main_process() {
        let directory = tempfile::tempdir().unwrap();
        let main_processes = MainProcesses::open(directory.path(), &[]).unwrap();
        assert!(!main_processes.has_exited(operation_id(1)), "without a pid file, the state is unknown");
        write_pid_file(&main_processes.path(operation_id(1)));
        assert!(!main_processes.has_exited(operation_id(1)));
        fs::write(main_processes.path(operation_id(2)), format!("{} 1\n", std::process::id())).unwrap();
        assert!(
            main_processes.has_exited(operation_id(2)),
            "a different start time means that the pid was reused"
        );
        fs::write(main_processes.path(operation_id(3)), "torn").unwrap();
        assert!(!main_processes.has_exited(operation_id(3)), "with a torn pid file, the state is unknown");
        // No process can have a pid this high.
        fs::write(main_processes.path(operation_id(3)), "999999999 5\n").unwrap();
        assert!(main_processes.has_exited(operation_id(3)));
        let again = MainProcesses::open(directory.path(), &[operation_id(1)]).unwrap();
        assert!(!again.has_exited(operation_id(1)) && again.path(operation_id(1)).exists());
        assert!(!again.path(operation_id(2)).exists());
    }
}
