//! The index only nominates files. These checks consult Lustre just before each action.

use std::time::Duration;

use super::Context;
use super::results::StepResults;
use super::selection::{Candidate, fids_of};
use crate::decision::{Reason, Verdict};
use crate::deleted::{CopyState, Deleted};
use crate::documents::{self, IndexerState};
use crate::file::Details;
use crate::policy::Rule;
use crate::ports::{Lookup, Result};

/// An MDT stores a new atime only if it is this much later (`mdd.*.atime_diff`).
const ATIME_PRECISION: Duration = Duration::from_secs(60);

/// Reads the candidates from Lustre, and returns those to which the rule still applies.
///
/// Each other candidate is recorded in `results` as skipped or failed, which delays its next attempt.
pub(super) fn living_files(
    context: &Context<'_>,
    batch: &[Candidate],
    results: &mut StepResults<'_>,
) -> Result<Vec<(Candidate, Details)>> {
    let Context { ports, decider } = context;
    let fids = fids_of(batch);
    let rows = ports.index.rows(&fids)?;
    let lookups = ports.file_system.inspect(&fids, &decider.policy.xattrs());

    let mut due = Vec::new();
    for ((candidate, lookup), row) in batch.iter().zip(lookups).zip(rows) {
        let mut file = match lookup {
            Ok(Lookup::Found(file)) => file,
            Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => {
                results.skip(candidate, Reason::Deleted);
                continue;
            }
            Err(error) => {
                results.fail(candidate, error);
                continue;
            }
        };

        // Only the index has the time of the last restore.
        file.attributes.restored = row.and_then(|row| row.entry.attributes.restored);

        match decider.inspected(&file) {
            Verdict::No(reason) => results.skip(candidate, reason),
            Verdict::NotBefore(_) => results.postpone(candidate, "the file has changed recently"),
            Verdict::Unknown => results.skip(candidate, "an attribute that the policy tests is unknown"),
            Verdict::Due if is_ranked_too_early(decider.rule, candidate, &file) => {
                results.skip(candidate, "the file was read again");
            }
            Verdict::Due => due.push((Candidate { size: file.attributes.size, ..*candidate }, file)),
        }
    }
    Ok(due)
}

/// A watermark rule takes the least recently used files first. Reads leave no changelog record, so the index
/// can rank a file too early. After one skip, its row is as current as the MDT can make it.
fn is_ranked_too_early(rule: &Rule, candidate: &Candidate, file: &Details) -> bool {
    rule.action.watermark().is_some()
        && candidate.attempts == 0
        && file.attributes.last_access() > candidate.since.plus(ATIME_PRECISION)
}

/// Returns the deleted files whose copies may be removed, after marking them as [`CopyState::Removing`].
///
/// The mark is written to the index at once, and prevents an undelete. Each other candidate is recorded in
/// `results` as skipped or failed. If its file turns out to exist, its record is deleted.
pub(super) fn deleted_files(
    context: &Context<'_>,
    batch: &[Candidate],
    results: &mut StepResults<'_>,
) -> Result<Vec<(Candidate, Deleted)>> {
    let Context { ports, decider } = context;
    let fids = fids_of(batch);
    let settled = documents::load::<IndexerState>(ports.index, IndexerState::KEY)?.settled;
    let lookups = ports.file_system.look_up(&fids);
    let rows = ports.index.rows(&fids)?;
    let records = ports.index.deleted(&fids)?;

    // The mark prevents an undelete, so only the active engine may set it.
    ports.actions.confirm_claim()?;

    let mut due = Vec::new();
    for (((candidate, record), lookup), row) in batch.iter().zip(records).zip(lookups).zip(rows) {
        let Some(file) = record.filter(|file| decider.deleted(file, settled) == Verdict::Due) else {
            results.skip(candidate, "the file was undeleted, or the rule no longer applies to it");
            continue;
        };

        // The copy may be the file's only data, so the MDT itself must confirm that the FID no longer exists.
        match lookup {
            Err(error) => results.fail(candidate, error),
            Ok(Lookup::Unlinked) => results.skip(candidate, "a process still has the deleted file open"),
            // The file exists, so its record as a deleted file is wrong. Drop that record.
            Ok(Lookup::Found(_) | Lookup::Internal) => {
                ports.index.swap_copy_state(file.fid, file.copy, None)?;
                results.skip(candidate, Reason::NotDeleted);
            }
            // The record is from a deletion that the MDT lost in a crash. The indexer will replace it.
            Ok(Lookup::Gone) if row.is_some() => results.postpone(candidate, "the file was deleted again"),
            Ok(Lookup::Gone) => {
                // An undelete swaps the same state, so only one of the two gets the copy.
                if ports.index.swap_copy_state(file.fid, file.copy, Some(CopyState::Removing))? {
                    due.push((*candidate, file));
                } else {
                    results.skip(candidate, Reason::Undeleting);
                }
            }
        }
    }
    Ok(due)
}
