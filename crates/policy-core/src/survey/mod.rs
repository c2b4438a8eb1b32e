//! Reads the whole index from time to time, to sum up its files and to expire old records of deleted files.

mod directories;
mod expiry;
pub mod history;
pub mod report;
pub mod totals;
mod usage;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::survey::usage::Headline;
use coordinatool_policy_api::time::Timestamp;
use lustreapi_sys::abi::HS_NOARCHIVE;

pub use self::directories::Directories;
use self::directories::DirectorySums;
use self::expiry::Expiry;
use self::report::{LARGEST_FILES, ProfileSums, Report, VERSION, Versioned};
use self::totals::LargestFiles;
use self::usage::summarize;
pub use self::usage::{USAGE_KEY, load_usage};
use crate::condition::FileView;
use crate::config::Config;
use crate::decision::{Decider, Verdict};
use crate::documents;
use crate::documents::{Cursors, IndexerState};
use crate::file::{Entry, FileType, Row};
use crate::paths::Paths;
use crate::policy::{Action, Policy};
use crate::ports::{Change, Clock, Index, Queue, Result, Transaction};
use crate::status::index_status;
use crate::{Fid, Step};

/// The pause after a pass over the index, as a multiple of its duration. Surveys thus use about 5% of one
/// core.
const REST_FACTOR: u32 = 20;
const MIN_REST: Duration = Duration::from_secs(2);
/// Limits the pause after a pass that had to wait for a database that hung.
const MAX_REST: Duration = Duration::from_secs(6 * 3600);
/// A smaller index is read in a fraction of a second, so `ctool du` need not answer from a survey.
pub const LARGE_INDEX_FILES: u64 = 200_000;
/// The number of files with a provisional block count that are queued at once for a new reading. More would
/// delay the processing of changelog records.
const RECOUNT_BATCH_FILES: usize = 1024;

#[derive(Debug)]
pub struct Survey {
    /// The MDTs that have a changelog reader.
    mdts: Vec<MdtIndex>,
    pass: Option<Pass>,
    next_pass: Mono,
}

impl Survey {
    pub fn new(mdts: Vec<MdtIndex>) -> Self {
        Self { mdts, pass: None, next_pass: Mono::default() }
    }

    /// Reads one page of the index. A pass ends by storing the `Usage`, [`Report`] and [`history`].
    pub fn step(&mut self, config: &Config, index: &dyn Index, clock: &dyn Clock) -> Result<Step> {
        let now = clock.now();
        let mut pass = match self.pass.take() {
            Some(pass) => pass,
            None if now.mono < self.next_pass => return Ok(Step::Idle),
            None => Pass::start(config, &self.mdts, index, now)?,
        };
        if pass.advance(config, index)? == Step::Busy {
            self.pass = Some(pass);
            return Ok(Step::Busy);
        }

        let rest = now.mono.since(pass.started).saturating_mul(REST_FACTOR);
        pass.store(index)?;
        self.next_pass = now.mono + rest.clamp(MIN_REST, MAX_REST);
        Ok(Step::Idle)
    }
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    CountLiving,
    CountDeleted,
    Expire,
}

#[derive(Debug)]
struct Pass {
    started: Mono,
    phase: Phase,
    after: Fid,
    page: Vec<Row>,
    paths: Paths,
    headline: Headline,
    profiles: ProfileSums,
    directories: DirectorySums,
    largest: LargestFiles,
    /// The files that the indexer should read again, because their block count is provisional.
    to_recount: Vec<Change>,
    expiry: Expiry,
}

impl Pass {
    fn start(config: &Config, mdts: &[MdtIndex], index: &dyn Index, now: Now) -> Result<Self> {
        let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
        let keep = config.keep_deleted.max(expiry::needed_by_quarantine(&config.policy, index, now.into())?);
        let expiry = Expiry::new(indexer.changes_applied_until, keep);
        let complete = index_status(indexer, &Cursors::load(index, mdts)?, index)?.complete;
        Ok(Self {
            started: now.mono,
            phase: Phase::CountLiving,
            after: Fid::default(),
            page: Vec::new(),
            paths: Paths::default(),
            headline: Headline { time: now.into(), complete, ..Headline::default() },
            profiles: ProfileSums::default(),
            directories: DirectorySums::new(),
            largest: LargestFiles::new(LARGEST_FILES),
            to_recount: Vec::new(),
            expiry,
        })
    }

    /// Returns [`Step::Idle`] at the end.
    fn advance(&mut self, config: &Config, index: &dyn Index) -> Result<Step> {
        let last = match self.phase {
            Phase::CountLiving => self.count_living(config, index)?,
            Phase::CountDeleted => self.count_deleted(index)?,
            Phase::Expire => {
                let page = index.deleted_after(self.after)?;
                self.expiry.expire(&page, index)?;
                page.last().map(|file| file.fid)
            }
        };
        self.after = last.unwrap_or_default();
        if last.is_none() {
            self.phase = match self.phase {
                Phase::CountLiving => Phase::CountDeleted,
                Phase::CountDeleted if self.expiry.has_old_records() => Phase::Expire,
                Phase::CountDeleted | Phase::Expire => return Ok(Step::Idle),
            };
        }
        Ok(Step::Busy)
    }

    /// Adds the next page of living files to the sums. Returns the page's last FID.
    fn count_living(&mut self, config: &Config, index: &dyn Index) -> Result<Option<Fid>> {
        index.rows_after(self.after, &mut self.page)?;
        self.add_page_to_report(index)?;
        self.queue_provisional_blocks(index)?;

        let now = self.headline.time;
        // Data that has lacked a copy since this time is overdue, and raises an alert.
        let overdue_since =
            config.unarchived_alert.map(|age| Timestamp(now.0.saturating_sub_unsigned(age.as_secs())));

        for Row { entry, lacks_copy_since, .. } in &self.page {
            let file = &entry.attributes;

            // Each of the three sums is a part of the one before: files without a copy, those that an archive
            // rule selects (`covered`), and the overdue ones.
            let Some(since) = *lacks_copy_since else { continue };
            let headline = &mut self.headline;
            headline.unarchived.add_file(entry.fid, file.size, since);
            if !is_selected_by_archive_rule(&config.policy, entry, now, &mut self.paths, index)? {
                continue;
            }
            headline.covered.add_file(entry.fid, file.size, since);

            // A rule that tests the age of files may select a file only long after the file was written. The
            // file is therefore overdue only if a rule would already have selected it at `overdue_since`.
            if let Some(overdue_since) = overdue_since
                && since <= overdue_since
                && is_selected_by_archive_rule(&config.policy, entry, overdue_since, &mut self.paths, index)?
            {
                headline.overdue.add_file(entry.fid, file.size, since);
            }
        }
        Ok(self.page.last().map(|row| row.entry.fid))
    }

    fn add_page_to_report(&mut self, index: &dyn Index) -> Result<()> {
        for Row { entry, .. } in &self.page {
            let file = &entry.attributes;
            if file.file_type != FileType::File {
                continue;
            }

            let totals = totals::of_file(file);
            self.profiles.add(file, &totals, self.headline.time);
            self.directories.add(entry, &totals, &mut self.paths, index)?;
            if self.largest.has_room_for(entry.fid, file.size) {
                self.largest.add(totals::large_file(entry.fid, file, self.paths.of(entry, index)?));
            }
        }
        Ok(())
    }

    /// Makes the indexer read the files with a provisional block count again. This is necessary because no
    /// changelog record reports that a client has written back a file's data. If the indexer is busy, the
    /// files are left to the next survey.
    fn queue_provisional_blocks(&mut self, index: &dyn Index) -> Result<()> {
        // Queue nothing while the index is incomplete. Otherwise each survey would queue the unreadable files
        // again.
        if !self.headline.complete {
            return Ok(());
        }
        for Row { entry, .. } in &self.page {
            if entry.attributes.is_due_for_final_allocation(self.headline.time) {
                self.to_recount.push(Change::ReadAgain(entry.fid));
            }
        }

        let is_last_batch = self.page.is_empty() && !self.to_recount.is_empty();
        if self.to_recount.len() < RECOUNT_BATCH_FILES && !is_last_batch {
            return Ok(());
        }
        let mut transaction = Transaction::default();
        transaction.enqueue(Queue::Changes, &std::mem::take(&mut self.to_recount));
        if index.queue_size(Queue::Changes)?.changes < RECOUNT_BATCH_FILES as u64 {
            index.commit(&transaction)?;
        }
        Ok(())
    }

    fn store(self, index: &dyn Index) -> Result<()> {
        let profiles = self.profiles.finish(self.headline.time, self.headline.complete);
        let mut transaction = Transaction::default();
        documents::put(&mut transaction, USAGE_KEY, &summarize(self.headline, &profiles))?;
        // Only a complete survey enters the history. The numbers of an incomplete index would stay there for
        // a year, and look like a drop in usage.
        if profiles.complete {
            history::put(&mut transaction, &profiles)?;
        }

        // A small index is surveyed every few seconds, so its report must be small.
        let is_large = profiles.total.all.files >= LARGE_INDEX_FILES;
        let directories = if is_large { self.directories } else { self.directories.shortened() }.finish();
        let content = Report { profiles, largest: self.largest.into_largest_first(), directories };
        documents::commit(index, Report::KEY, &Versioned { version: VERSION, content }, transaction)
    }

    fn count_deleted(&mut self, index: &dyn Index) -> Result<Option<Fid>> {
        let page = index.deleted_after(self.after)?;
        self.expiry.observe(&page, index)?;
        for file in &page {
            if expiry::has_copy(file) {
                self.headline.deleted_with_copy.add_file(file.attributes.size);
            }
        }
        Ok(page.last().map(|file| file.fid))
    }
}

/// Returns whether an archive rule selects a file under its indexed name. Also returns `true` if the result
/// depends on an attribute that the index lacks, because a missed alert is worse than a needless one.
fn is_selected_by_archive_rule(
    policy: &Policy,
    entry: &Entry,
    now: Timestamp,
    paths: &mut Paths,
    index: &dyn Index,
) -> Result<bool> {
    if entry.attributes.hsm.has(HS_NOARCHIVE) {
        return Ok(false);
    }

    // Building the path needs queries, so first try to decide from the name alone.
    let verdict = match best_archive_verdict(policy, entry, None, now) {
        Some(Verdict::Unknown) => best_archive_verdict(policy, entry, paths.of(entry, index)?, now),
        verdict => verdict,
    };
    Ok(verdict >= Some(Verdict::Unknown))
}

/// Returns `None` if the policy has no archive rule.
fn best_archive_verdict(
    policy: &Policy,
    entry: &Entry,
    path: Option<&[u8]>,
    now: Timestamp,
) -> Option<Verdict> {
    let file = FileView { name: Some(&entry.name), path, ..FileView::indexed(entry) };
    let rules = policy.rules.iter().filter(|rule| matches!(rule.action, Action::Archive { .. }));
    rules.map(|rule| Decider { policy, rule, now }.selects(&file)).max()
}
