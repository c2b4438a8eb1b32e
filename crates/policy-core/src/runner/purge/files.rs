//! The stage that purges the files whose notice periods have ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::batches::{self, FileOutcome, Removals};
use super::goal::Goal;
use super::{PurgeContext, RunKind, with_names};
use crate::decision::{Reason, Verdict};
use crate::documents::{self, MdtIndex};
use crate::ports::{
    Error, Examined, Linking, Lookup, Place, Privilege, PurgeEvent, Removal, Result, Transaction,
};
use crate::purge::batch::{self, BatchState, PurgedFile, QuarantineBatch};
use crate::purge::{Notice, PurgeBookkeeping};
use crate::runner::selection::{Candidate, Selection, fids_of};
use crate::{Fid, Step};

/// The size of a batch adapts to the speed of the MDTs, so that a batch takes at most about this long. That
/// is far below `MAX_GAP`.
const BATCH_TIME: Duration = Duration::from_secs(5);
const MIN_BATCH_FILES: usize = 16;
const MAX_BATCH_FILES: usize = 2048;

const LOST_PROTECTION: &str = "the file was deleted without a quarantine or a second check, because the \
     MDT has ignored the batch's protection";

#[derive(Debug, Default)]
pub(super) struct Files {
    selection: Option<Selection>,
    /// `None` until the selection has ended.
    candidates: Option<VecDeque<Candidate>>,
    batch_files: usize,
}

/// A file that has passed the last check.
struct DueFile {
    candidate: Candidate,
    notice: Notice,
    file: PurgedFile,
    privilege: Privilege,
}

/// Why a listed file is not purged.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum Obstacle {
    #[error(transparent)]
    Ineligible(Reason),
    #[error("the file was used or has a new owner, or it is exempt")]
    Changed,
    #[error("a name of the file, or an attribute that the policy tests, is unknown")]
    Unknown,
    #[error("the file's notice period has not ended")]
    NotDue,
    #[error("the file is open")]
    Open,
    #[error("the file is immutable or append-only")]
    Protected,
    #[error("the file was used, renamed or linked during its purge, or its directory is append-only")]
    Survived,
    #[error("the file's check took too long")]
    TooLate,
}

impl Files {
    pub(super) fn step(&mut self, run: &mut PurgeContext<'_, '_>, goal: &mut Goal) -> Result<Step> {
        if run.purge.age.is_none() || goal.is_reached() {
            return Ok(Step::Idle);
        }
        let Some(candidates) = &mut self.candidates else { return self.select(run, goal) };
        if candidates.is_empty() || run.setup.kind == RunKind::Dry {
            return Ok(Step::Idle);
        }

        // Users or other rules may have freed space since the last batch.
        if let Some(space) = goal.space_mut() {
            space.update(&run.context.ports.file_system.osts()?);
        }
        self.batch_files = self.batch_files.clamp(MIN_BATCH_FILES, MAX_BATCH_FILES);
        let next = take_candidates(candidates, self.batch_files, run, goal)?;

        let checked = run.now();
        for (mdt, files) in check(&next, run)? {
            if !goal.is_abandoned {
                purge_files(files, mdt, checked, run, goal)?;
            }
        }

        let duration = run.now().since(checked);
        if duration > BATCH_TIME {
            self.batch_files /= 2;
        } else if duration < BATCH_TIME / 2 {
            self.batch_files *= 2;
        }
        Ok(Step::Busy)
    }

    /// Reads one page of the index. A dry run has no notices, and counts all files that are old enough.
    fn select(&mut self, run: &mut PurgeContext<'_, '_>, goal: &mut Goal) -> Result<Step> {
        let decider = &run.context.decider;
        let index = run.context.ports.index;
        let mut selection = self.selection.take().unwrap_or_else(|| Selection::new(goal.space_filter()));
        if run.setup.kind != RunKind::Dry {
            selection.notices_ended_by = Some(run.uptime());
        }

        let step = selection.read_next_page(decider, index)?;
        selection.drop_old_deferrals(decider.rule, run.results.transaction);
        if step == Step::Busy {
            self.selection = Some(selection);
            return Ok(Step::Busy);
        }

        let selected = selection.finish(&decider.rule.limits, index)?;
        run.results.set_selected(selected.amount);
        goal.end_if_exhausted = Some(selected.end_if_exhausted);
        self.candidates = Some(selected.candidates.into());
        Ok(Step::Busy)
    }
}

/// Takes up to `count` candidates, and no more than the goal needs.
fn take_candidates(
    candidates: &mut VecDeque<Candidate>,
    count: usize,
    run: &PurgeContext<'_, '_>,
    goal: &Goal,
) -> Result<Vec<Candidate>> {
    let next: Vec<_> = candidates.iter().take(count).copied().collect();
    let rows = run.context.ports.index.rows(&fids_of(&next))?;

    let mut after_batch = goal.clone();
    let mut taken = Vec::new();
    for (candidate, row) in next.into_iter().zip(rows) {
        if let Some(file) = row.map(|row| row.entry.attributes).filter(|file| goal.needs(file)) {
            // If the batch frees less than expected, the next one starts with this file.
            if !after_batch.needs(&file) {
                break;
            }
            after_batch.count_as_freed(&file);
            taken.push(candidate);
        }
        candidates.pop_front();
    }
    Ok(taken)
}

/// Reads the times and all names of the candidates from Lustre, and returns the due ones by their MDT. The
/// others are recorded as skipped or failed.
fn check(
    candidates: &[Candidate],
    run: &mut PurgeContext<'_, '_>,
) -> Result<BTreeMap<MdtIndex, Vec<DueFile>>> {
    let fids = fids_of(candidates);
    let notices = run.notices(&fids)?;
    let lookups = run.examine(&fids)?;

    let mut due: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ((candidate, notice), lookup) in candidates.iter().zip(notices).zip(lookups) {
        let Some(notice) = notice.filter(|notice| notice.has_ended(run.context.decider.now, run.uptime()))
        else {
            run.results.postpone(candidate, Obstacle::NotDue);
            continue;
        };
        let result = match lookup {
            Ok(Lookup::Found(file)) => judge(&file, &notice, run).map(|purged| (file, purged)),
            Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => {
                Err(Obstacle::Ineligible(Reason::Deleted))
            }
            Err(error) => {
                run.results.fail(candidate, error);
                continue;
            }
        };

        match result {
            Ok((Examined { mdt, has_sticky_parent, .. }, file)) => {
                // The report counts the exact size. The index can have the MDT's estimate.
                let candidate = Candidate { size: file.attributes.size, ..*candidate };
                let privilege = if has_sticky_parent { Privilege::Full } else { Privilege::Reduced };
                due.entry(mdt).or_default().push(DueFile { candidate, notice, file, privilege });
            }
            Err(obstacle) => {
                run.drop_notice(&notice);
                run.results.postpone(candidate, obstacle);
            }
        }
    }
    Ok(due)
}

fn judge(
    file: &Examined,
    notice: &Notice,
    run: &PurgeContext<'_, '_>,
) -> std::result::Result<PurgedFile, Obstacle> {
    match run.context.decider.decide_from_lustre(&file.details) {
        Verdict::Ineligible(reason) => Err(Obstacle::Ineligible(reason)),
        Verdict::NotBefore(_) => Err(Obstacle::Changed),
        Verdict::Unknown => Err(Obstacle::Unknown),
        Verdict::Eligible if !notice.still_applies_to(&file.details.attributes, run.purge) => {
            Err(Obstacle::Changed)
        }
        Verdict::Eligible => with_names(file).ok_or(Obstacle::Unknown),
    }
}

/// Purges files of one MDT through a new batch, and records the result of each. An error of Lustre counts as
/// a failure of all files, and can leave the batch to a later sweep.
fn purge_files(
    due: Vec<DueFile>,
    mdt: MdtIndex,
    checked: Mono,
    run: &mut PurgeContext<'_, '_>,
    goal: &mut Goal,
) -> Result<()> {
    let mut results = match purge_through_batch(&due, mdt, checked, run, goal) {
        Ok(results) => results,
        Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
        Err(error) => due.iter().map(|due| (due.file.fid, Err(error.clone()))).collect(),
    };

    for DueFile { candidate, file, .. } in due {
        match results.remove(&file.fid).unwrap_or(Ok(Some(Obstacle::Survived))) {
            Ok(None) => {
                run.results.done(&candidate);
                goal.count_as_freed(&file.attributes);
            }
            Ok(Some(obstacle)) => run.results.postpone(&candidate, obstacle),
            Err(error) => run.results.fail(&candidate, error),
        }
    }
    Ok(())
}

/// For each file, why it was not purged, or `None` if it was.
type FileResults = BTreeMap<Fid, Result<Option<Obstacle>>>;

fn purge_through_batch(
    due: &[DueFile],
    mdt: MdtIndex,
    checked: Mono,
    run: &mut PurgeContext<'_, '_>,
    goal: &mut Goal,
) -> Result<FileResults> {
    let files: &[_] = &due.iter().map(|due| due.file.clone()).collect::<Vec<_>>();

    // No file may lose its names while the log cannot be written.
    run.ports
        .log
        .write(run.rule(), PurgeEvent::Started, &Vec::from_iter(files))
        .inspect_err(|_| goal.is_abandoned = true)?;

    // The record comes first, so that a crash cannot leave a file whose names are forgotten.
    let batch = new_batch(files, mdt, run);
    run.confirm_still_active()?;
    run.ports.quarantine.create_protected(&batch, mdt, &batch::encode_record(files))?;
    use_up_notices(due, run)?;

    let mut results = FileResults::new();
    let linked = link_into(&batch, files, &mut results, run);
    let unchanged = files_with_same_names(&batch, &linked, &mut results, run);
    let removals = remove_names(due, &unchanged, checked, run)?;

    let deleted: Vec<_> =
        files.iter().filter(|file| removals.get(&file.fid) == Some(&Removal::Removed)).collect();
    if !deleted.is_empty() {
        goal.is_abandoned = true;
        run.ports.log.write(run.rule(), PurgeEvent::Deleted, &deleted)?;
        results.extend(deleted.iter().map(|file| (file.fid, Err(Error::Lustre(LOST_PROTECTION.to_owned())))));
    }

    for (file, outcome) in files.iter().zip(batches::finish(&batch, files, Some(&removals), run)?) {
        let result = match (outcome, removals.get(&file.fid)) {
            (FileOutcome::Purged, _) => Ok(None),
            (FileOutcome::Failed(error), _) => Err(error),
            (_, Some(Removal::Failed(error))) => Err(error.clone()),
            (_, Some(Removal::Open)) => Ok(Some(Obstacle::Open)),
            (_, Some(Removal::TooLate)) => Ok(Some(Obstacle::TooLate)),
            _ => Ok(Some(Obstacle::Survived)),
        };
        results.entry(file.fid).or_insert(result);
    }
    Ok(results)
}

fn remove_names(
    due: &[DueFile],
    fids: &BTreeSet<Fid>,
    checked: Mono,
    run: &PurgeContext<'_, '_>,
) -> Result<Removals> {
    let mut removals = Removals::new();
    for privilege in [Privilege::Reduced, Privilege::Full] {
        let group = due.iter().filter(|due| due.privilege == privilege && fids.contains(&due.file.fid));
        let group: Vec<_> = group.map(|due| due.file.fid).collect();
        removals.extend(group.iter().copied().zip(run.remove(&group, privilege, checked)?));
    }
    Ok(removals)
}

/// Drops the notices at once. If they outlived a crash, an undeleted file could be purged again without a
/// notice.
fn use_up_notices(due: &[DueFile], run: &mut PurgeContext<'_, '_>) -> Result<()> {
    let mut transaction = Transaction::default();
    for DueFile { notice, .. } in due {
        run.drop_notice(notice);
        transaction.drop_notices.push((notice.rule.clone(), notice.fid));
    }
    documents::commit(
        run.context.ports.index,
        &PurgeBookkeeping::key(run.rule()),
        &*run.bookkeeping,
        transaction,
    )
}

fn new_batch(files: &[PurgedFile], mdt: MdtIndex, run: &PurgeContext<'_, '_>) -> QuarantineBatch {
    let amount = batches::amount_of(files);
    QuarantineBatch {
        state: BatchState::Unfinished,
        epoch: run.state.epoch,
        start: run.uptime(),
        period: run.purge.quarantine,
        serial: run.context.ports.clock.now().wall.0.unsigned_abs().wrapping_add(mdt.0.into()),
        files: amount.files,
        bytes: amount.bytes,
        rule: run.rule().to_owned(),
    }
}

/// Returns the files that have got a name in the batch, and adds the others to `results`.
fn link_into<'f>(
    batch: &QuarantineBatch,
    files: &'f [PurgedFile],
    results: &mut FileResults,
    run: &PurgeContext<'_, '_>,
) -> Vec<&'f PurgedFile> {
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut linked = Vec::new();
    for (file, linking) in files.iter().zip(run.ports.quarantine.link(batch, &fids)) {
        let result = match linking {
            Ok(Linking::Linked) => {
                linked.push(file);
                continue;
            }
            Ok(Linking::Gone) => Ok(Some(Obstacle::Ineligible(Reason::Deleted))),
            Ok(Linking::Protected) => Ok(Some(Obstacle::Protected)),
            Err(error) => Err(error),
        };
        results.insert(file.fid, result);
    }
    linked
}

/// Returns the files whose names before the one in the batch are exactly those of the check. A name that a
/// user creates from now on comes after the one in the batch, where the removal stops.
fn files_with_same_names(
    batch: &QuarantineBatch,
    files: &[&PurgedFile],
    results: &mut FileResults,
    run: &PurgeContext<'_, '_>,
) -> BTreeSet<Fid> {
    let counts: Vec<_> = files.iter().map(|file| (file.fid, file.names.len() + 1)).collect();
    let mut unchanged = BTreeSet::new();
    for (file, places) in files.iter().zip(run.ports.files.first_places(&counts)) {
        let checked = file.names.iter().map(|name| Place::Visible(name.path.clone()));
        let expected: Vec<_> = checked.chain([Place::InQuarantine(batch.clone())]).collect();
        match places {
            Ok(Some(places)) if places == expected => unchanged.extend([file.fid]),
            Ok(_) => {}
            Err(error) => drop(results.insert(file.fid, Err(error))),
        }
    }
    unchanged
}
