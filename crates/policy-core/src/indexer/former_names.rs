//! The names that files and directories have lost, as the changelog readers have stored them.

use std::time::Duration;

use coordinatool_policy_api::time::Timestamp;
use rustc_hash::FxHashMap;

use super::{Indexer, Ports};
use crate::Fid;
use crate::documents::Cursors;
use crate::ports::{FormerName, Index, Position, Queue, Result, Transaction};
use crate::time::RecordTime;

/// Former names are deleted only this often, because that takes a pass over all of them.
const RETENTION: Duration = Duration::from_secs(600);
/// How long former names are kept while a file or directory cannot be read, because its retry needs them. The
/// limit keeps a lasting fault from filling the index.
const RETENTION_DURING_ERRORS: Duration = Duration::from_secs(86_400);

/// The former names of some files, each list with the oldest first.
#[derive(Debug, Default)]
pub(super) struct FormerNames(FxHashMap<Fid, Vec<FormerName>>);

impl FormerNames {
    /// Loads the former names of `fids`. Skips the files whose names are already loaded.
    pub(super) fn load(&mut self, fids: &[Fid], index: &dyn Index) -> Result<()> {
        let mut missing: Vec<Fid> = fids.iter().copied().filter(|fid| !self.0.contains_key(fid)).collect();
        missing.sort_unstable();
        missing.dedup();
        if missing.is_empty() {
            return Ok(());
        }

        let mut names = index.former_names(&missing)?;
        names.sort_by_key(|name| name.until.order());
        self.0.extend(missing.into_iter().map(|fid| (fid, Vec::new())));
        for name in names {
            self.0.entry(name.lost.fid).or_default().push(name);
        }
        Ok(())
    }

    pub(super) fn of(&self, fid: Fid) -> &[FormerName] {
        self.0.get(&fid).map_or(&[], Vec::as_slice)
    }

    /// Returns the name that a directory had at `moment`, if it has lost that name since.
    pub(super) fn name_at(&self, directory: Fid, moment: Position) -> Option<&FormerName> {
        self.of(directory).iter().find(|name| name.until.order() > moment.order())
    }
}

impl Indexer {
    /// Deletes the former names that no deletion can need any more.
    ///
    /// This takes at least two calls. The first call only chooses a cutoff time. A later call deletes the
    /// names that were lost before the cutoff. That call waits until all files that were deleted up to
    /// `RETENTION` after the first call have their final paths. While files or directories are unreadable, it
    /// waits for `RETENTION_DURING_ERRORS` instead.
    pub(super) fn forget_old_names(&mut self, cursors: &Cursors, ports: Ports<'_>) -> Result<()> {
        let Some((cutoff, chosen_at)) = self.state.next_names_cutoff else {
            self.choose_names_cutoff(cursors, ports);
            return Ok(());
        };

        let age = self.state.paths_final_until.since(chosen_at);
        if age < RETENTION {
            return Ok(());
        }

        // A deleted file that waits for a retry will still need the former names to find its path.
        let has_errors = self.state.last_unreadable_directory >= Some(chosen_at)
            || ports.index.queue_size(Queue::FailedChanges)?.changes > 0;
        if has_errors && age < RETENTION_DURING_ERRORS {
            return Ok(());
        }

        self.state.names_kept_since = cutoff;
        self.state.next_names_cutoff = None;
        self.commit(ports, Transaction { forget_names_before: Some(cutoff), ..Transaction::default() })
    }

    /// Chooses the time before which former names will be deleted. A time in the future would leave later
    /// deletions without paths. The cutoff is therefore the time of the latest changelog record, or the time
    /// of this host if that is earlier.
    fn choose_names_cutoff(&mut self, cursors: &Cursors, ports: Ports<'_>) {
        let now = RecordTime::from(Timestamp::from(ports.clock.now()));
        let latest = cursors.0.values().map(|cursor| cursor.after_latest_record).max();
        let cutoff = latest.unwrap_or_default().min(now);
        if cutoff > self.state.names_kept_since {
            self.state.next_names_cutoff = Some((cutoff, self.uptime(ports)));
        }
    }
}
