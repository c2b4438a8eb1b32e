//! Selects the candidates of one round of a run, in one pass over the index. Memory is bounded by
//! [`Limits::round_files`].
//!
//! The *quiet time* of a rule is the time for which a file must have been unchanged. `max_share` limits a run
//! to a percentage of all regular files.

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::rule::{Overdue, RunEnd};
use coordinatool_policy_api::time::{Timestamp, Uptime};

use super::results::MAX_DEFERRAL;
use super::smallest::Smallest;
use super::space_to_free::SpaceToFree;
use crate::decision::{Decider, Verdict};
use crate::documents;
use crate::documents::IndexerState;
use crate::file::{FileType, Row};
use crate::paths::Paths;
use crate::policy::{Action, Limits, Rule};
use crate::ports::{Deferral, Index, PAGE_ROWS, Result, Transaction};
use crate::{Fid, Step};

/// `max_share` never limits a run to fewer files than this.
const MIN_SHARE_FILES: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    /// The file will probably be skipped. Such files come last, so that they cannot crowd out the others.
    pub is_likely_skipped: bool,
    /// The oldest candidates are taken first.
    pub since: Timestamp,
    pub fid: Fid,
    pub size: u64,
    /// How often the file has been deferred.
    pub attempts: u32,
}

impl Candidate {
    pub(super) fn new(since: Timestamp, fid: Fid, size: u64) -> Self {
        Self { is_likely_skipped: false, since, fid, size, attempts: 0 }
    }
}

/// The files that a rule could take, before its `limits` apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Nominated {
    pub eligible: Amount,
    /// Files for which the rule tests something that the index lacks, such as an xattr or a second name.
    pub uncertain: Amount,
    /// Files that wait for a retry.
    pub deferred: Amount,
    /// Files whose quiet time or grace period has not ended.
    pub waiting: Amount,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Table {
    #[default]
    Living,
    Deleted,
}

#[derive(Debug, Default)]
pub struct Selection {
    space_to_free: Option<SpaceToFree>,
    table: Table,
    after: Fid,
    page: Vec<Row>,
    paths: Paths,
    indexed_files: u64,
    nominated: Nominated,
    oldest: Smallest<Candidate>,
    expired_deferrals: Vec<Fid>,
    /// If present, only the files whose notice periods have ended by this uptime of the rule are candidates.
    pub(super) notices_ended_by: Option<Uptime>,
    /// What earlier rounds have used of the run's limits.
    pub(super) used_limits: Amount,
    /// Present for a purge, whose `max_share` is per day: the files that it has taken in that time.
    pub(super) purged_today: Option<u64>,
    counts_waiting_files: bool,
}

/// The result of a [`Selection`].
#[derive(Debug)]
pub struct Selected {
    pub nominated: Nominated,
    /// In the order in which the run takes them.
    pub candidates: Vec<Candidate>,
    pub amount: Amount,
    /// An upper bound of `amount` together with that of all further rounds.
    pub amount_of_all_rounds: Amount,
    /// How the run ends if it processes all candidates, and has no further round.
    pub end_if_exhausted: RunEnd,
    /// The files that this round leaves out.
    pub(super) overdue: Option<Overdue>,
    /// The rule's limits allow more of these files.
    pub(super) allows_further_round: bool,
    /// What earlier rounds have used of the run's limits.
    pub(super) used_limits: Amount,
    pub(super) space_to_free: Option<SpaceToFree>,
}

impl Selection {
    pub fn new(space_to_free: Option<SpaceToFree>) -> Self {
        Self { space_to_free, ..Self::default() }
    }

    /// Makes [`Nominated::waiting`] exact, for which the pass needs the paths of young files too.
    pub fn counting_waiting_files(self) -> Self {
        Self { counts_waiting_files: true, ..self }
    }

    /// Reads one page of the index, and collects its candidates. Returns `Step::Idle` at the end.
    pub fn read_next_page(&mut self, decider: &Decider<'_>, index: &dyn Index) -> Result<Step> {
        let mut found = Vec::new();
        let last_fid = match self.table {
            Table::Living => self.read_living(decider, index, &mut found)?,
            Table::Deleted => self.read_deleted(decider, index, &mut found)?,
        };

        if matches!(decider.rule.action, Action::Remove { .. }) && self.table == Table::Living {
            self.continue_counting_living_files(last_fid, &decider.rule.limits);
            return Ok(Step::Busy);
        }
        let Some(last_fid) = last_fid else { return Ok(Step::Idle) };

        if let Some(uptime) = self.notices_ended_by {
            let fids: Vec<_> = found.iter().map(|(candidate, _)| candidate.fid).collect();
            let mut notices = index.notices(&fids)?.into_iter();
            found.retain(|_| {
                let notice = notices.next().flatten();
                notice.is_some_and(|notice| {
                    notice.rule == decider.rule.name && notice.has_ended(decider.now, uptime)
                })
            });
        }
        self.nominate_page(found, last_fid, decider, index)?;
        Ok(Step::Busy)
    }

    /// A remove rule takes only deleted files. It reads the living ones to count them for `max_share`, and
    /// stops counting when that share no longer limits the run. `last_fid` is `None` after the last page.
    fn continue_counting_living_files(&mut self, last_fid: Option<Fid>, limits: &Limits) {
        match last_fid {
            Some(last_fid) if self.file_limit(limits) < limits.max_files => self.after = last_fid,
            _ => {
                self.table = Table::Deleted;
                self.after = Fid::default();
            }
        }
    }

    /// Adds the files of the page that ends with `last_fid` to the candidates, except for deferred ones. A
    /// deferral delays the next attempt for a file that was skipped or has failed.
    fn nominate_page(
        &mut self,
        found: Vec<(Candidate, Verdict)>,
        last_fid: Fid,
        decider: &Decider<'_>,
        index: &dyn Index,
    ) -> Result<()> {
        // One query returns the deferrals of the whole page, sorted by FID.
        let deferrals = index.deferrals(&decider.rule.name, self.after, last_fid)?;
        self.after = last_fid;
        for (candidate, verdict) in found {
            let position = deferrals.binary_search_by_key(&candidate.fid, |deferral| deferral.fid);
            let deferral = position.ok().map(|position| &deferrals[position]);
            self.nominate(candidate, verdict, deferral, decider);
        }

        // A deferral is kept for a while after it ends, because its count of attempts sets the next delay.
        let expired = deferrals.iter().filter(|deferral| deferral.until.plus(MAX_DEFERRAL) < decider.now);
        self.expired_deferrals.extend(expired.map(|deferral| deferral.fid));
        Ok(())
    }

    /// Deletes the deferrals that ended long ago, among those of the pages read so far.
    pub(super) fn drop_old_deferrals(&mut self, rule: &Rule, transaction: &mut Transaction) {
        let expired = self.expired_deferrals.drain(..);
        transaction.drop_deferrals.extend(expired.map(|fid| (rule.name.clone(), fid)));
    }

    /// Adds the candidates in the next page of living files to `found`. Returns the page's last FID.
    ///
    /// Returns `None` at the end of the index. With a watermark, only files with data on a full OST are
    /// candidates. This also counts the regular files, for `max_share`, and the files whose quiet time has
    /// not ended.
    fn read_living(
        &mut self,
        decider: &Decider<'_>,
        index: &dyn Index,
        found: &mut Vec<(Candidate, Verdict)>,
    ) -> Result<Option<Fid>> {
        index.rows_after(self.after, &mut self.page)?;
        for row in &self.page {
            let file = &row.entry.attributes;
            if file.file_type == FileType::File {
                self.indexed_files += 1;
            }

            // A file with an unknown verdict also becomes a candidate. It is checked again in Lustre before
            // the action, and all attributes are available there.
            let verdict = decider.decide_from_index(&row.entry, &mut self.paths, index)?;
            match verdict {
                Verdict::Eligible | Verdict::Unknown => {}
                Verdict::NotBefore(_) => {
                    if self.counts_waiting_files
                        && decider.may_take_later(&row.entry, &mut self.paths, index)?
                    {
                        self.nominated.waiting.add_file(file.size);
                    }
                    continue;
                }
                Verdict::Ineligible(_) => continue,
            }
            if self.space_to_free.as_ref().is_some_and(|space_to_free| !space_to_free.needs_space_of(file)) {
                continue;
            }

            // A run starts with the oldest candidate. Rules that free space go by the last use. The others go
            // by the time since which the data has had no copy, or else by the last change.
            let since = match decider.rule.action {
                Action::Release { .. } | Action::Migrate { .. } => file.last_access(),
                Action::Mirror { watermark: Some(_), .. } => file.last_access(),
                Action::Purge(ref purge) => purge.last_use(file),
                _ => row.lacks_copy_since.unwrap_or(file.ctime),
            };
            found.push((Candidate::new(since, row.entry.fid, file.size), verdict));
        }
        Ok(self.page.last().map(|row| row.entry.fid))
    }

    /// Like [`Self::read_living`], for the records of deleted files.
    fn read_deleted(
        &mut self,
        decider: &Decider<'_>,
        index: &dyn Index,
        found: &mut Vec<(Candidate, Verdict)>,
    ) -> Result<Option<Fid>> {
        let changes_applied_until =
            documents::load::<IndexerState>(index, IndexerState::KEY)?.changes_applied_until;
        let page = index.deleted_after(self.after)?;
        for file in &page {
            if file.attributes.file_type == FileType::File {
                self.indexed_files += 1;
            }

            // A deleted file cannot be read again, so an unknown verdict does not make it a candidate.
            let verdict = decider.decide_for_deleted(file, changes_applied_until);
            if let Verdict::NotBefore(_) = verdict {
                self.nominated.waiting.add_file(file.attributes.size);
            } else if verdict == Verdict::Eligible {
                let candidate = Candidate::new(file.time, file.fid, file.attributes.size);
                found.push((candidate, Verdict::Eligible));
            }
        }
        Ok(page.last().map(|file| file.fid))
    }

    fn nominate(
        &mut self,
        mut candidate: Candidate,
        verdict: Verdict,
        deferral: Option<&Deferral>,
        decider: &Decider<'_>,
    ) {
        if let Some(deferral) = deferral {
            // A deferral that ends later than the longest possible delay was made while the clock was wrong,
            // and is ignored.
            if deferral.until > decider.now && deferral.until <= decider.now.plus(MAX_DEFERRAL) {
                self.nominated.deferred.add_file(candidate.size);
                return;
            }
            candidate.attempts = deferral.attempts;
        }

        candidate.is_likely_skipped = verdict == Verdict::Unknown
            && (candidate.attempts > 0 || matches!(decider.rule.action, Action::Archive { .. }));
        match verdict {
            Verdict::Eligible => self.nominated.eligible.add_file(candidate.size),
            _ => self.nominated.uncertain.add_file(candidate.size),
        }
        self.oldest.offer(candidate, kept_candidates(&decider.rule.limits));
    }

    /// Returns how many files this round and all further ones may take.
    fn file_limit(&self, limits: &Limits) -> usize {
        let used = self.used_limits.files as usize;
        let by_share = match self.purged_today {
            Some(purged) => rest_of_daily_share(self.indexed_files, purged, limits),
            None => share_of(self.indexed_files, limits).saturating_sub(used),
        };
        by_share.min(limits.max_files.saturating_sub(used))
    }

    /// Keeps the oldest candidates that fit the rule's limits on files and bytes.
    ///
    /// The limit on files is the lower of `max_files` and `max_share`, but the share allows at least
    /// `MIN_SHARE_FILES`. Files that will probably be skipped come after all others.
    pub fn finish(self, limits: &Limits, index: &dyn Index) -> Result<Selected> {
        // `max_share` depends on the total number of files, which is known only now. The pass has therefore
        // collected as many candidates as any share could allow.
        let file_limit = self.file_limit(limits);
        let byte_limit = limits.max_bytes.saturating_sub(self.used_limits.bytes);
        let mut candidates = self.oldest.into_sorted(kept_candidates(limits));

        // The file that reaches `max_bytes` is included. Otherwise a larger file than that would never be
        // taken.
        let mut amount = Amount::default();
        for candidate in candidates.iter().take(file_limit.min(limits.round_files)) {
            if amount.bytes >= byte_limit {
                break;
            }
            amount.add_file(candidate.size);
        }

        let mut nominated = self.nominated.eligible;
        nominated.add(self.nominated.uncertain);
        let overdue = candidates.get(amount.files as usize).map(|oldest| Overdue {
            amount: Amount {
                files: nominated.files - amount.files,
                bytes: nominated.bytes.saturating_sub(amount.bytes),
            },
            oldest: oldest.since,
        });
        candidates.truncate(amount.files as usize);

        let allows_further_round =
            overdue.is_some() && candidates.len() < file_limit && amount.bytes < byte_limit;
        let end_if_exhausted = if overdue.is_some() {
            RunEnd::Capped
        } else if self.space_to_free.is_some() {
            // A watermark run stops when it has freed enough space. If it reaches the end of its candidates,
            // it has freed too little.
            RunEnd::OutOfCandidates
        } else {
            RunEnd::Completed
        };

        // A watermark run reports only the amount that it needs. It keeps the other candidates, to replace
        // those that it has to skip.
        if let Some(space_to_free) = &self.space_to_free {
            amount = Amount::default();
            take_needed_candidates(space_to_free.clone(), &candidates, index, |file| {
                amount.add_file(file.size)
            })?;
        }

        let amount_of_all_rounds = if allows_further_round && self.space_to_free.is_none() {
            Amount { files: nominated.files.min(file_limit as u64), bytes: nominated.bytes.min(byte_limit) }
        } else {
            amount
        };
        Ok(Selected {
            nominated: self.nominated,
            candidates,
            amount,
            amount_of_all_rounds,
            overdue,
            allows_further_round,
            used_limits: self.used_limits,
            end_if_exhausted,
            space_to_free: self.space_to_free,
        })
    }
}

impl Selected {
    /// Returns the candidates that a run takes if it skips none.
    pub fn into_expected(self, index: &dyn Index) -> Result<Vec<Candidate>> {
        let Some(space_to_free) = self.space_to_free else { return Ok(self.candidates) };
        let mut expected = Vec::new();
        take_needed_candidates(space_to_free, &self.candidates, index, |candidate| {
            expected.push(*candidate)
        })?;
        Ok(expected)
    }
}

/// Passes the candidates that are needed to reach the low watermark to `take`.
fn take_needed_candidates(
    mut space_to_free: SpaceToFree,
    candidates: &[Candidate],
    index: &dyn Index,
    mut take: impl FnMut(&Candidate),
) -> Result<()> {
    for chunk in candidates.chunks(PAGE_ROWS) {
        if space_to_free.needs_no_more_files() {
            break;
        }
        for (candidate, row) in chunk.iter().zip(index.rows(&fids_of(chunk))?) {
            if let Some(row) = row
                && space_to_free.needs_space_of(&row.entry.attributes)
            {
                space_to_free.count_size_as_freed(&row.entry.attributes);
                take(candidate);
            }
        }
    }
    Ok(())
}

/// The one candidate beyond a round is the oldest of those that it leaves out.
fn kept_candidates(limits: &Limits) -> usize {
    limits.max_files.min(limits.round_files) + 1
}

fn share_of(files: u64, limits: &Limits) -> usize {
    ((files as f64 * limits.max_share_percent / 100.0) as usize).max(MIN_SHARE_FILES)
}

/// Returns how many of `indexed_files` a purge may still take today. The `purged` files have left the index.
pub(super) fn rest_of_daily_share(indexed_files: u64, purged: u64, limits: &Limits) -> usize {
    share_of(indexed_files.saturating_add(purged), limits).saturating_sub(purged as usize)
}

pub(super) fn fids_of(candidates: &[Candidate]) -> Vec<Fid> {
    candidates.iter().map(|candidate| candidate.fid).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, NoAccounts};

    const POLICY: &str = "
mount: /mnt/lustre
changelog_user: cl1
rules:
  - {name: archive, action: archive, quiet: 1h, limits: {max_files: 1}}
  - {name: release, action: release, when: last_access > 1h, limits: {max_files: 1}}
";

    #[test]
    fn doubtful_files_do_not_crowd_out_newer_ones() {
        let policy = config::parse(POLICY, &NoAccounts).unwrap().config.policy;
        let old = Candidate::new(Timestamp(1), Fid::new(1, 1, 0), 1);
        let new = Candidate::new(Timestamp(2), Fid::new(1, 2, 0), 1);
        let cases = [
            (0, Verdict::Eligible, 1, old),
            (0, Verdict::Unknown, 0, new),
            (1, Verdict::Unknown, 0, old),
            (1, Verdict::Unknown, 1, new),
        ];
        for (rule, verdict, attempts, expected) in cases {
            let decider = Decider { policy: &policy, rule: &policy.rules[rule], now: Timestamp(3) };
            let deferral = Deferral { fid: old.fid, until: Timestamp(0), attempts, reason: String::new() };
            let mut selection = Selection::new(None);
            selection.nominate(old, verdict, Some(&deferral), &decider);
            selection.nominate(new, Verdict::Eligible, None, &decider);
            assert_eq!(
                fids_of(&selection.oldest.into_sorted(1)),
                [expected.fid],
                "{rule} {verdict:?} {attempts}"
            );
        }
    }
}
