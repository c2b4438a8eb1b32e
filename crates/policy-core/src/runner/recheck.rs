//! The index can be outdated, so it only suggests candidates. These checks consult Lustre just before each
//! action.
//!
//! A file that is recorded as *skipped* or *failed* is tried again after a delay that doubles each time. The
//! delay of a *postponed* file does not grow. Only failures can stop the run.

use std::time::Duration;

use super::Context;
use super::results::StepResults;
use super::selection::{Candidate, fids_of};
use crate::decision::{Reason, Verdict};
use crate::deleted::{CopyState, Deleted};
use crate::documents::{self, IndexerState};
use crate::file::Details;
use crate::policy::Rule;
use crate::ports::{Change, Lookup, Queue, Result, Transaction};

/// An MDT stores a new atime only if it is this much later (`mdd.*.atime_diff`).
const ATIME_PRECISION: Duration = Duration::from_secs(60);

/// Reads the candidates from Lustre, and returns those to which the rule still applies.
///
/// Each other candidate is recorded in `results` as skipped or failed, which delays its next attempt.
pub(super) fn eligible_living_files(
    context: &Context<'_>,
    batch: &[Candidate],
    results: &mut StepResults<'_>,
) -> Result<Vec<(Candidate, Details)>> {
    let Context { ports, decider } = context;
    let fids = fids_of(batch);
    let rows = ports.index.rows(&fids)?;
    let lookups = ports.file_system.inspect(&fids, &decider.policy.xattrs());

    let mut eligible = Vec::new();
    for ((candidate, lookup), row) in batch.iter().zip(lookups).zip(rows) {
        let mut file = match lookup {
            Ok(Lookup::Found(file)) => file,
            Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => {
                results.skip(candidate, Reason::Deleted);
                continue;
            }
            Err(error) => {
                results.fail_to_read(candidate, error);
                continue;
            }
        };

        // A restore counts as an access. Lustre does not record the time of a restore, so take it from the
        // index.
        file.attributes.restored = row.and_then(|row| row.entry.attributes.restored);

        match decider.decide_from_lustre(&file) {
            Verdict::Ineligible(reason) => results.skip(candidate, reason),
            Verdict::NotBefore(_) => results.postpone(candidate, "the file has changed recently"),
            Verdict::Unknown => results.skip(candidate, "an attribute that the policy tests is unknown"),
            // The run takes the least recently used files first, and this one is no longer among them.
            Verdict::Eligible if was_read_since_indexing(decider.rule, candidate, &file) => {
                results.skip(candidate, "the file was read after it was indexed");
            }
            Verdict::Eligible => {
                // The report counts the exact size. The index can have the MDT's estimate.
                let candidate = Candidate { size: file.attributes.size, ..*candidate };
                eligible.push((candidate, file));
            }
        }
    }
    Ok(eligible)
}

/// Returns whether the file was read since it was indexed. A watermark rule takes the least recently used
/// files first. Reads leave no changelog record, so the atime in the index can be too old. A file is skipped
/// only once for this reason, because the indexer then reads its atime from the MDT again.
fn was_read_since_indexing(rule: &Rule, candidate: &Candidate, file: &Details) -> bool {
    rule.action.watermark().is_some()
        && candidate.attempts == 0
        && file.attributes.last_access() > candidate.since.plus(ATIME_PRECISION)
}

/// Returns the deleted files whose copies may be removed, after marking them as [`CopyState::Removing`].
///
/// The mark is written to the index at once, and prevents an undelete. Each other candidate is recorded in
/// `results` as skipped or failed. If its file turns out to exist, its record is deleted.
pub(super) fn mark_copies_for_removal(
    context: &Context<'_>,
    batch: &[Candidate],
    results: &mut StepResults<'_>,
) -> Result<Vec<(Candidate, Deleted)>> {
    let Context { ports, decider } = context;
    let fids = fids_of(batch);
    let indexer: IndexerState = documents::load(ports.index, IndexerState::KEY)?;
    let lookups = ports.file_system.look_up(&fids);
    let living_rows = ports.index.rows(&fids)?;
    let deletion_records = ports.index.deleted(&fids)?;

    // The state `Removing` prevents an undelete, so only the active engine may set it.
    ports.actions.confirm_still_active()?;

    let mut marked = Vec::new();
    for (((candidate, record), lookup), living_row) in
        batch.iter().zip(deletion_records).zip(lookups).zip(living_rows)
    {
        let Some(file) = record.filter(|file| {
            decider.decide_for_deleted(file, indexer.changes_applied_until) == Verdict::Eligible
        }) else {
            results.skip(candidate, "the file was undeleted, or the rule no longer applies to it");
            continue;
        };

        // The copy may be the file's only data, so the MDT itself must confirm that the FID no longer exists.
        match lookup {
            Err(error) => results.fail_to_read(candidate, error),
            Ok(Lookup::Unlinked) => {
                results.skip(candidate, "the deleted file is still open, or in the quarantine")
            }
            // The file exists, so its record as a deleted file is wrong.
            Ok(Lookup::Found(_) | Lookup::Internal) => {
                // If the MDT has lost a deletion that no reader had seen, no gap starts a scan that would find the file.
                let mut read_again = Transaction::default();
                read_again.enqueue(Queue::Changes, &[Change::ReadAgain(file.fid)]);
                ports.index.commit(&read_again)?;

                ports.index.drop_record_if_copy_state_is(file.fid, file.copy)?;
                results.skip(candidate, Reason::NotDeleted);
            }
            // The indexer has seen the file exist after the recorded deletion, so the MDT lost that deletion
            // in a crash. The indexer will record the second deletion, with a new grace period.
            Ok(Lookup::Gone) if living_row.is_some() => {
                results.postpone(candidate, "the file was deleted again")
            }
            Ok(Lookup::Gone) => {
                // An undelete also changes the copy state atomically. So either this rule or the undelete
                // gets the copy, but never both.
                if ports.index.compare_and_set_copy_state(file.fid, file.copy, CopyState::Removing)? {
                    marked.push((*candidate, file));
                } else {
                    results.skip(candidate, Reason::Undeleting);
                }
            }
        }
    }
    Ok(marked)
}
