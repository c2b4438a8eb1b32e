//! A manager's own configuration files. With etcd, they follow the configuration in force.
//!
//! The *base* records the content and modification time of each file when it last matched the configuration
//! in force. It is stored in the state directory. A file that differs from it in either may have been edited.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use coordinatool_ha_model::config::replication::{
    Base, Document, FileId, LocalFile, ModificationTime, Stored, Update, UpdateMode, VersionNumber,
    configuration_line, plan_update,
};
use coordinatool_ha_model::config::{self, Loaded};
use coordinatool_system::files::read_whole;
use coordinatool_system::logging::NOTICE;
use parking_lot::Mutex;

use super::file_set::{self, FileSet, ModificationTimes};
use super::saved;
use crate::journal;

const BASE_FILE: &str = "configuration-base";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a failed update is tried again, unless a file changes earlier.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// After a standby's files were loaded as a new version, that version is expected to reach the standby's copy
/// of the state within this time.
const MAX_STATE_COPY_LAG: Duration = Duration::from_secs(30);
const MAX_STATE_BYTES: u64 = 1 << 30;
const AUTOMATIC_BACKUP_SUFFIX: &str = ".previous";
const PULL_BACKUP_SUFFIX: &str = ".edited";

pub(super) type Files = BTreeMap<FileId, LocalFile>;

/// The configuration files of this manager. Its methods block on disk I/O, except for
/// [`Self::start_following_stored_configuration`] and [`Self::rejected_key`].
#[derive(Debug)]
pub(crate) struct WorkingCopy {
    /// The main file.
    pub path: PathBuf,
    /// The name of this manager's host.
    pub host: String,
    pub(super) state_directory: PathBuf,
    /// This lock also keeps the files consistent with the stored `Base`, which records their last unedited
    /// state.
    poll_state: Mutex<PollState>,
    /// A cached copy of the files. It is used only if the main file is a pipe, because a pipe can be read
    /// only once.
    piped: OnceLock<FileSet>,
    /// A key in the stored configuration that this release rejects. It has its own lock, which is never held
    /// during disk I/O.
    rejected_key: Mutex<Option<String>>,
}

#[derive(Debug, Default)]
struct PollState {
    /// The modification times of the state file and of the configuration files at the last poll.
    times_at_last_poll: Option<(Option<ModificationTime>, ModificationTimes)>,
    /// The checksum of the stored configuration, and the modification times of the files that were last
    /// compared with it.
    last_compared: Option<(u32, ModificationTimes)>,
    failed_at: Option<Instant>,
    /// The configuration version under which these files were last loaded, and when.
    last_loaded: Option<(VersionNumber, Instant)>,
    /// The last warning, which is not logged again.
    warning: Option<String>,
}

/// The valid content of the files.
pub(super) struct Reading {
    pub loaded: Loaded,
    pub files: Files,
    /// The configuration from which the files were derived.
    pub origin: Document,
}

/// The result of an update of the files.
struct UpdateReport {
    /// A line for each changed file.
    changes: Vec<String>,
    /// The paths of the files that remain outdated.
    outdated: Vec<String>,
}

/// A file to add to `ha.d`.
#[derive(Clone)]
pub(crate) struct NewFile {
    pub file_system: String,
    pub text: String,
}

impl WorkingCopy {
    pub(crate) fn new(path: PathBuf, state_directory: &Path, host: String) -> Self {
        Self {
            path,
            host,
            state_directory: state_directory.to_owned(),
            poll_state: Mutex::default(),
            piped: OnceLock::new(),
            rejected_key: Mutex::default(),
        }
    }

    /// Validates the files and returns their configuration.
    pub(crate) fn load(&self) -> Result<Loaded, Vec<String>> {
        self.read_files()?.load()
    }

    fn read_files(&self) -> Result<FileSet, Vec<String>> {
        if let Some(set) = self.piped.get() {
            return Ok(set.clone());
        }

        let set = FileSet::read(&self.path)?;
        if set.is_from_pipe() {
            self.piped.get_or_init(|| set.clone());
        }
        Ok(set)
    }

    pub(super) fn read(&self) -> Result<Reading, Vec<String>> {
        let _lock = self.poll_state.lock();
        self.reading(&self.read_files()?)
    }

    /// Adds a file if the configuration is valid with it, and returns the resulting content.
    pub(super) fn add(&self, file: NewFile, dry_run: bool) -> Result<Reading, Vec<String>> {
        let _lock = self.poll_state.lock();
        let id = FileId::FileSystem(file.file_system);
        let set = self.read_files()?;
        let preview = self.reading(&set.with_file(id.clone(), file.text.clone())?)?;
        if dry_run {
            return Ok(preview);
        }
        set.write(&[(id, Some(file.text))].into(), AUTOMATIC_BACKUP_SUFFIX)
            .map_err(|error| vec![format!("cannot write the new file: {error}")])?;
        // Read again for the modification time of the new file.
        self.reading(&self.read_files()?)
    }

    fn reading(&self, set: &FileSet) -> Result<Reading, Vec<String>> {
        let loaded = set.load()?;
        let files = set.parse()?;
        Ok(Reading { loaded, origin: self.base(&files).origin_of(&files), files })
    }

    fn base_path(&self) -> PathBuf {
        self.state_directory.join(BASE_FILE)
    }

    fn base(&self, files: &Files) -> Base {
        saved::read(&self.base_path()).unwrap_or_else(|| Base::unconfirmed(files))
    }

    /// Records that `files` were loaded, and are now version `version` of the configuration in force.
    pub(crate) fn record_loaded(&self, files: &Files, version: VersionNumber) {
        let mut poll_state = self.poll_state.lock();
        poll_state.last_loaded = Some((version, Instant::now()));
        let document = Document::join(files.values().map(|file| &file.content));
        if let Ok(update) = plan_update(files, &self.base(files), (version, &document), UpdateMode::Automatic)
        {
            saved::write(&self.base_path(), &update.base);
        }
    }

    /// Starts the task that keeps the files up to date. Call this with the state directory locked.
    pub(crate) fn start_following_stored_configuration(self: &Arc<Self>) {
        // Record the current state of the files before the API is served, so that later edits can be
        // detected.
        if !self.base_path().exists()
            && let Ok(files) = self.read_files().and_then(|set| set.parse())
        {
            saved::write(&self.base_path(), &Base::unconfirmed(&files));
        }
        let copy = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                let copy = Arc::clone(&copy);
                let _ = tokio::task::spawn_blocking(move || copy.poll()).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
    }

    /// Compares the files with the configuration in the local copy of the state, if either has changed.
    /// Rewrites the outdated files that were not edited, and logs a warning about the others. A failed update
    /// is repeated after `RETRY_INTERVAL`, or after the next change.
    fn poll(&self) {
        let mut poll_state = self.poll_state.lock();

        // To retry a failed update, forget that the files were compared.
        if poll_state.failed_at.take_if(|at| at.elapsed() > RETRY_INTERVAL).is_some() {
            poll_state.times_at_last_poll = None;
            poll_state.last_compared = None;
        }

        let Some(stored) = self.take_configuration_to_compare(&mut poll_state) else { return };

        // A standby reports that it is not ready to lead if its release cannot load the configuration.
        *self.rejected_key.lock() = first_rejected_key(&stored);

        let dry_run = false;
        let warning = match self.update(&stored, UpdateMode::Automatic, dry_run) {
            Ok(report) => {
                report.changes.iter().for_each(|line| tracing::info!(target: NOTICE, "{line}"));
                outdated_warning(&report.outdated, stored.history.number())
            }
            Err(errors) => {
                poll_state.failed_at = Some(Instant::now());
                Some(errors.join("; "))
            }
        };

        // Log each warning only once.
        if warning != poll_state.warning
            && let Some(warning) = &warning
        {
            tracing::warn!("{warning}");
        }
        poll_state.warning = warning;
    }

    /// Returns the stored configuration, and marks it as compared with the current files. Returns `None` if
    /// the two were already compared.
    fn take_configuration_to_compare(&self, poll_state: &mut PollState) -> Option<Stored> {
        // Modification times are enough to skip most polls without reading the state.
        let modification_times = file_set::modification_times(&self.path);
        let state_file_time = file_set::modification_time(&self.state_directory.join(journal::FILE));
        let current_times = Some((state_file_time, modification_times.clone()));
        if poll_state.times_at_last_poll == current_times {
            return None;
        }
        poll_state.times_at_last_poll = current_times;

        // The configuration is stored as one line of the state file. Most changes of the state leave that
        // line unchanged, so compare its checksum first.
        let line = self.read_stored_configuration_line()?;
        let checksum_and_times = Some((crc32fast::hash(&line), modification_times));
        if poll_state.last_compared == checksum_and_times {
            return None;
        }

        // If these files were just loaded as a new version, the local copy of the state may still have the
        // previous version. Do not update the files to the previous version, because that would undo the
        // operator's edit.
        let stored = Stored::from_line(&line)?;
        let version = stored.history.number();
        if let Some((loaded_version, loaded_at)) = poll_state.last_loaded
            && version < loaded_version
            && loaded_at.elapsed() < MAX_STATE_COPY_LAG
        {
            return None;
        }
        poll_state.last_compared = checksum_and_times;
        Some(stored)
    }

    /// Returns a key of the configuration in force that this release rejects. A leader of a newer release may
    /// have accepted the key, but this manager could not load the configuration if it were elected.
    pub(crate) fn rejected_key(&self) -> Option<String> {
        self.rejected_key.lock().clone()
    }

    fn read_stored_configuration_line(&self) -> Option<Vec<u8>> {
        let state = read_whole(&self.state_directory.join(journal::FILE), MAX_STATE_BYTES).ok()?;
        configuration_line(&state).map(<[u8]>::to_vec)
    }

    /// Returns the configuration in the local copy of the state. A manager without etcd has none.
    pub(crate) fn stored(&self) -> Option<Stored> {
        Stored::from_line(&self.read_stored_configuration_line()?)
    }

    /// Makes the files match `stored`, even if they were edited. Returns a line for each file.
    pub(crate) fn pull(&self, stored: &Stored, dry_run: bool) -> Result<Vec<String>, Vec<String>> {
        let _lock = self.poll_state.lock();
        self.update(stored, UpdateMode::DiscardEdits, dry_run).map(|report| report.changes)
    }

    /// Brings the files to the version of `stored`, as far as `mode` allows.
    fn update(&self, stored: &Stored, mode: UpdateMode, dry_run: bool) -> Result<UpdateReport, Vec<String>> {
        self.try_update(stored, mode, dry_run).map_err(|mut causes| {
            let version = stored.history.number();
            causes.insert(
                0,
                format!("cannot update the configuration files on {} to version {version}", self.host),
            );
            causes
        })
    }

    /// Rewrites, creates and removes files so that they match `stored`, and keeps a backup of each old text.
    /// Returns the changes and the files that remain outdated. In the mode `Automatic`, files that may have
    /// been edited are only reported as outdated. A dry run writes nothing, but returns the same report.
    fn try_update(
        &self,
        stored: &Stored,
        mode: UpdateMode,
        dry_run: bool,
    ) -> Result<UpdateReport, Vec<String>> {
        // The `Base` records the content and modification time of each file when the file last matched the
        // configuration in force. `plan_update` finds edits by comparing the files with the `Base`, and
        // returns the next `Base`.
        let version = stored.history.number();
        let set = self.read_files()?;
        let files = set.parse()?;
        let Update { writes, outdated, mut base } =
            plan_update(&files, &self.base(&files), (version, &stored.document), mode)
                .map_err(|error| vec![error.to_string()])?;

        // Check that the updated files and the unchanged files together are a valid configuration. Otherwise
        // the next start of the manager would fail.
        if !writes.is_empty() {
            set.load_after(&writes)?;
        }

        let backup_suffix =
            if mode == UpdateMode::Automatic { AUTOMATIC_BACKUP_SUFFIX } else { PULL_BACKUP_SUFFIX };
        if !dry_run {
            if !writes.is_empty() {
                set.write(&writes, backup_suffix).map_err(|error| vec![error.to_string()])?;

                // The `base` from `plan_update` lacks the modification times of the written files, so read
                // the files again. If the read fails, keep that `base`. A file without a time counts as
                // edited, so it is not overwritten automatically. The next update records the time if the
                // file matches the configuration.
                base = self.base_with_new_modification_times(&base, stored).unwrap_or(base);
            }

            // Store the next base, against which later edits are detected.
            if saved::read(&self.base_path()).as_ref() != Some(&base) {
                saved::write(&self.base_path(), &base);
            }
        }

        let mut changes = Vec::new();
        for (id, text) in &writes {
            let path = set.path_of(id).display().to_string();
            let change = if !files.contains_key(id) {
                format!("create {path}")
            } else if text.is_some() {
                format!("update {path}, and keep the old text in {path}{backup_suffix}")
            } else {
                format!("remove {path}, and keep the old text in {path}{backup_suffix}")
            };
            changes.push(format!("configuration version {version}: {change}"));
        }
        let outdated = outdated.iter().map(|id| set.path_of(id).display().to_string()).collect();
        Ok(UpdateReport { changes, outdated })
    }

    /// Reads the files again, and returns `base` with the modification times of the files that were just
    /// written. Returns `None` if the files cannot be read or parsed.
    fn base_with_new_modification_times(&self, base: &Base, stored: &Stored) -> Option<Base> {
        let files = self.read_files().ok()?.parse().ok()?;
        let in_force = (stored.history.number(), &stored.document);
        Some(plan_update(&files, base, in_force, UpdateMode::Automatic).ok()?.base)
    }
}

fn outdated_warning(paths: &[String], version: VersionNumber) -> Option<String> {
    if paths.is_empty() {
        return None;
    }
    Some(format!(
        "not updating {} to configuration version {version}, because that could overwrite local edits; run \
         `ctool ha config diff` on this host",
        paths.join(", ")
    ))
}

/// Returns the first key of the configuration that this release rejects. The error message is not returned,
/// because it can quote a secret.
fn first_rejected_key(stored: &Stored) -> Option<String> {
    let problems = config::load(&String::from(stored.document.clone()), "the stored configuration").err()?;
    problems.into_iter().next().map(|problem| problem.key)
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_model::state::{State, log};

    use super::*;

    #[test]
    fn a_key_of_a_newer_release_is_reported_while_it_is_in_force() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ha.yaml");
        std::fs::write(&path, "hosts: [{hostname: oss1}]\n").unwrap();
        let copy = WorkingCopy::new(path, directory.path(), "mgmt2".to_owned());

        for (key, rejected) in [("added_later", Some("cluster.added_later")), ("agent_grace", None)] {
            let text = format!(r#"{{"cluster": {{"{key}": "9s"}}, "hosts": [{{"hostname": "oss1"}}]}}"#);
            let state = State { configuration: Some(text.into()), ..State::default() };
            std::fs::write(directory.path().join(journal::FILE), log::file(&state).unwrap()).unwrap();

            // Two writes within one clock tick have the same modification time.
            copy.poll_state.lock().times_at_last_poll = None;
            copy.poll();
            assert_eq!(copy.rejected_key().as_deref(), rejected);
        }
    }
}
