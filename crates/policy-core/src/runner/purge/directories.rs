//! The stage that removes old empty directories.
//!
//! Purging a file sets the times of its directory, so that directory gets a full period of its own. Removing
//! a directory sets the times of its parent too, but an old parent still goes in the same run. Otherwise a
//! deep tree would take one period per level.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::{PurgeContext, RunKind, with_names};
use crate::condition::FileView;
use crate::decision::Verdict;
use crate::file::{FileType, Row};
use crate::paths::Paths;
use crate::ports::{Examined, Lookup, Privilege, PurgeEvent, Removal, Result};
use crate::purge::batch::PurgedFile;
use crate::runner::selection::{Candidate, file_limit};
use crate::time::Timestamp;
use crate::{Fid, Step};

const BATCH_DIRECTORIES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Directories {
    after: Fid,
    page: Vec<Row>,
    paths: Paths,
    indexed_directories: u64,
    candidates: VecDeque<Fid>,
    /// How many more directories the run may try to remove. `None` until the whole index has been read.
    allowance: Option<usize>,
    /// The directories that were old until this run changed them, with the ctime after that change.
    changed_by_run: BTreeMap<Fid, Timestamp>,
}

impl Directories {
    pub(super) fn step(&mut self, run: &mut PurgeContext<'_, '_>) -> Result<Step> {
        let Some(age) = run.purge.empty_directories else { return Ok(Step::Idle) };
        let Some(allowance) = self.allowance else { return self.select(age, run) };

        let is_dry_run = run.setup.kind == RunKind::Dry;
        run.state.old_directories = if is_dry_run { self.candidates.len() as u64 } else { 0 };
        let count = self.candidates.len().min(BATCH_DIRECTORIES).min(allowance);
        if count == 0 || is_dry_run {
            return Ok(Step::Idle);
        }
        let batch: BTreeSet<_> = self.candidates.drain(..count).collect();
        self.remove_batch(&Vec::from_iter(batch), age, run)?;
        Ok(Step::Busy)
    }

    /// Collects the directories in the next page that are old and empty according to the index.
    fn select(&mut self, age: Duration, run: &PurgeContext<'_, '_>) -> Result<Step> {
        let decider = &run.context.decider;
        let index = run.context.ports.index;
        index.rows_after(self.after, &mut self.page)?;
        let Some(last) = self.page.last() else {
            self.allowance = Some(file_limit(self.indexed_directories, &decider.rule.limits));
            return Ok(Step::Busy);
        };
        self.after = last.entry.fid;

        let mut children = Vec::new();
        for Row { entry, .. } in
            self.page.iter().filter(|row| row.entry.attributes.file_type == FileType::Directory)
        {
            self.indexed_directories += 1;
            let view = FileView::at(self.paths.of(entry, index)?, &entry.attributes, None);
            let is_full = self.candidates.len() >= decider.rule.limits.max_files;
            if is_full || decider.purges_directory(run.purge, &view, age) < Verdict::Unknown {
                continue;
            }

            index.children_after(entry.fid, Fid::default(), &mut children)?;
            if children.is_empty() {
                self.candidates.push_back(entry.fid);
            }
        }
        Ok(Step::Busy)
    }

    /// Checks directories in Lustre, and removes the old and empty ones. Their old parents become candidates.
    fn remove_batch(&mut self, fids: &[Fid], age: Duration, run: &mut PurgeContext<'_, '_>) -> Result<()> {
        let checked = run.now();
        let due = self.old_directories(fids, age, run)?;
        let due: Vec<PurgedFile> =
            due.iter().filter(|found| found.is_empty_directory).filter_map(with_names).collect();
        self.allowance = self.allowance.map(|allowance| allowance.saturating_sub(due.len()));

        let parents: BTreeSet<_> =
            due.iter().flat_map(|directory| &directory.names).map(|name| name.parent).collect();
        let old_parents = self.old_directories(&Vec::from_iter(parents), age, run)?;

        // The MDT itself refuses a directory that is open or no longer empty.
        let fids: Vec<_> = due.iter().map(|directory| directory.fid).collect();
        run.ports.log.write(run.rule(), PurgeEvent::Deleted, &Vec::from_iter(&due))?;
        let mut kept = Vec::new();
        for (directory, removal) in due.iter().zip(run.remove(&fids, Privilege::Full, checked)?) {
            run.results.read_again(directory.fid);
            if removal == Removal::Removed {
                run.state.removed_directories += 1;
                continue;
            }
            kept.push(directory);
            if let Removal::Failed(error) = removal {
                run.results.fail(&Candidate::new(directory.attributes.ctime, directory.fid, 0), error);
            }
        }
        run.ports.log.write(run.rule(), PurgeEvent::Kept, &kept)?;

        // A parent whose subdirectory has stayed may have been changed by a user.
        let is_untouched =
            |fid: &Fid| !kept.iter().flat_map(|kept| &kept.names).any(|name| name.parent == *fid);
        let parents: Vec<_> =
            old_parents.iter().map(|parent| parent.details.fid).filter(is_untouched).collect();
        for lookup in run.examine(&parents)? {
            let Ok(Lookup::Found(parent)) = lookup else { continue };
            self.changed_by_run.insert(parent.details.fid, parent.details.attributes.ctime);
            if parent.is_empty_directory {
                self.candidates.push_back(parent.details.fid);
            }
        }
        Ok(())
    }

    /// Reads directories from Lustre, and returns those that the rule would remove if they were empty.
    fn old_directories(
        &self,
        fids: &[Fid],
        age: Duration,
        run: &mut PurgeContext<'_, '_>,
    ) -> Result<Vec<Examined>> {
        let decider = run.context.decider;
        let mut old = Vec::new();
        for (fid, lookup) in fids.iter().zip(run.examine(fids)?) {
            match lookup {
                Ok(Lookup::Found(directory)) if self.is_old(&directory, age, run) => old.push(directory),
                Ok(_) => run.results.read_again(*fid),
                Err(error) => run.results.skip(&Candidate::new(decider.now, *fid, 0), error),
            }
        }
        Ok(old)
    }

    fn is_old(&self, directory: &Examined, age: Duration, run: &PurgeContext<'_, '_>) -> bool {
        let details = &directory.details;
        let mut attributes = details.attributes.clone();
        if self.changed_by_run.get(&details.fid) == Some(&attributes.ctime) {
            attributes.mtime = Timestamp::default();
            attributes.ctime = Timestamp::default();
        }

        let path = details.paths.as_ref().and_then(|paths| paths.first());
        let view = FileView::at(path.map(Vec::as_slice), &attributes, Some(&details.xattrs));
        run.context.decider.purges_directory(run.purge, &view, age) == Verdict::Eligible
    }
}
