//! The stage that purges the files whose notice periods have ended.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::goal::Goal;
use super::lots::{self, Fate, Removals};
use super::{RunKind, Work, with_names};
use crate::decision::{Reason, Verdict};
use crate::documents::MdtIndex;
use crate::file::Amount;
use crate::ports::{Error, Examined, Linking, Lookup, Place, Removal, Result};
use crate::purge::Notice;
use crate::purge::lot::{self, Lot, LotState, PurgedFile};
use crate::runner::selection::{Candidate, Selection, fids_of};
use crate::{Fid, Step};

/// The size of a batch adapts to the speed of the MDTs, so that a batch takes at most about this long. That
/// is far below `MAX_GAP`.
const BATCH_TIME: Duration = Duration::from_secs(5);
const MIN_BATCH_FILES: usize = 16;
const MAX_BATCH_FILES: usize = 2048;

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
    pub(super) fn step(&mut self, work: &mut Work<'_, '_>, goal: &mut Goal) -> Result<Step> {
        if work.purge.age.is_none() || goal.is_reached() {
            return Ok(Step::Idle);
        }
        let Some(candidates) = &mut self.candidates else { return self.select(work, goal) };
        if candidates.is_empty() || work.setup.kind == RunKind::Dry {
            return Ok(Step::Idle);
        }

        // Users or other rules may have freed space since the last batch.
        if let Some(space) = goal.space_mut() {
            space.update(&work.context.ports.file_system.osts()?);
        }
        self.batch_files = self.batch_files.clamp(MIN_BATCH_FILES, MAX_BATCH_FILES);
        let batch = take_batch(candidates, self.batch_files, work, goal)?;

        let checked = work.now();
        for (mdt, files) in check(&batch, work)? {
            purge_files(files, mdt, checked, work, goal)?;
        }

        let duration = work.now().since(checked);
        if duration > BATCH_TIME {
            self.batch_files /= 2;
        } else if duration < BATCH_TIME / 2 {
            self.batch_files *= 2;
        }
        Ok(Step::Busy)
    }

    /// Reads one page of the index. A dry run has no notices, and counts all files that are old enough.
    fn select(&mut self, work: &mut Work<'_, '_>, goal: &mut Goal) -> Result<Step> {
        let decider = &work.context.decider;
        let index = work.context.ports.index;
        let mut selection = self.selection.take().unwrap_or_else(|| Selection::new(goal.space_filter()));
        if work.setup.kind != RunKind::Dry {
            selection.notices_ended_by = Some(work.uptime());
        }

        let step = selection.read_next_page(decider, index)?;
        selection.drop_old_deferrals(decider.rule, work.results.transaction);
        if step == Step::Busy {
            self.selection = Some(selection);
            return Ok(Step::Busy);
        }

        let selected = selection.finish(&decider.rule.limits, index)?;
        work.results.set_selected(selected.amount);
        goal.end_if_exhausted = Some(selected.end_if_exhausted);
        self.candidates = Some(selected.candidates.into());
        Ok(Step::Busy)
    }
}

/// Takes up to `count` candidates, and no more than the goal needs.
fn take_batch(
    candidates: &mut VecDeque<Candidate>,
    count: usize,
    work: &Work<'_, '_>,
    goal: &Goal,
) -> Result<Vec<Candidate>> {
    let next: Vec<_> = candidates.iter().take(count).copied().collect();
    let rows = work.context.ports.index.rows(&fids_of(&next))?;

    let mut after_batch = goal.clone();
    let mut batch = Vec::new();
    for (candidate, row) in next.into_iter().zip(rows) {
        if let Some(file) = row.map(|row| row.entry.attributes).filter(|file| goal.needs(file)) {
            // If the batch frees less than expected, the next one starts with this file.
            if !after_batch.needs(&file) {
                break;
            }
            after_batch.count_as_freed(&file);
            batch.push(candidate);
        }
        candidates.pop_front();
    }
    Ok(batch)
}

/// Reads the times and all names of the candidates from Lustre, and returns the due ones by their MDT. The
/// others are recorded as skipped or failed.
fn check(batch: &[Candidate], work: &mut Work<'_, '_>) -> Result<BTreeMap<MdtIndex, Vec<DueFile>>> {
    let fids = fids_of(batch);
    let notices = work.notices(&fids)?;
    let lookups = work.examine(&fids)?;

    let mut due: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ((candidate, notice), lookup) in batch.iter().zip(notices).zip(lookups) {
        let Some(notice) = notice.filter(|notice| notice.has_ended(work.context.decider.now, work.uptime()))
        else {
            work.results.postpone(candidate, Obstacle::NotDue);
            continue;
        };
        let result = match lookup {
            Ok(Lookup::Found(file)) => judge(&file, &notice, work).map(|purged| (file.mdt, purged)),
            Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => {
                Err(Obstacle::Ineligible(Reason::Deleted))
            }
            Err(error) => {
                work.results.fail(candidate, error);
                continue;
            }
        };

        match result {
            Ok((mdt, file)) => {
                // The report counts the exact size. The index can have the MDT's estimate.
                let candidate = Candidate { size: file.attributes.size, ..*candidate };
                due.entry(mdt).or_default().push(DueFile { candidate, notice, file });
            }
            Err(obstacle) => {
                work.drop_notice(&notice);
                work.results.postpone(candidate, obstacle);
            }
        }
    }
    Ok(due)
}

fn judge(file: &Examined, notice: &Notice, work: &Work<'_, '_>) -> std::result::Result<PurgedFile, Obstacle> {
    match work.context.decider.decide_from_lustre(&file.details) {
        Verdict::Ineligible(reason) => Err(Obstacle::Ineligible(reason)),
        Verdict::NotBefore(_) => Err(Obstacle::Changed),
        Verdict::Unknown => Err(Obstacle::Unknown),
        Verdict::Eligible if !notice.still_applies_to(&file.details.attributes, work.purge) => {
            Err(Obstacle::Changed)
        }
        Verdict::Eligible => with_names(file).ok_or(Obstacle::Unknown),
    }
}

/// Purges files of one MDT through a new lot, and records the result of each. An error of Lustre counts as a
/// failure of all files, and can leave the lot to a later sweep.
fn purge_files(
    due: Vec<DueFile>,
    mdt: MdtIndex,
    checked: Mono,
    work: &mut Work<'_, '_>,
    goal: &mut Goal,
) -> Result<()> {
    let files: Vec<_> = due.iter().map(|due| due.file.clone()).collect();
    let mut outcomes = match purge_through_lot(&files, mdt, checked, work) {
        Ok(outcomes) => outcomes,
        Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
        Err(error) => files.iter().map(|file| (file.fid, Err(error.clone()))).collect(),
    };

    for DueFile { candidate, notice, file } in due {
        match outcomes.remove(&file.fid).unwrap_or(Ok(Some(Obstacle::Survived))) {
            Ok(None) => {
                work.drop_notice(&notice);
                work.results.done(&candidate);
                goal.count_as_freed(&file.attributes);
            }
            Ok(Some(obstacle)) => {
                work.drop_notice(&notice);
                work.results.postpone(&candidate, obstacle);
            }
            Err(error) => work.results.fail(&candidate, error),
        }
    }
    Ok(())
}

/// For each file, why it was not purged, or `None` if it was.
type Outcomes = BTreeMap<Fid, Result<Option<Obstacle>>>;

fn purge_through_lot(
    files: &[PurgedFile],
    mdt: MdtIndex,
    checked: Mono,
    work: &mut Work<'_, '_>,
) -> Result<Outcomes> {
    // The record comes first, so that a crash cannot leave a file whose names are forgotten.
    let lot = new_lot(files, mdt, work);
    work.confirm_still_active()?;
    work.ports.quarantine.create_protected(&lot, mdt, &lot::encode_record(files))?;

    let mut outcomes = Outcomes::new();
    let linked = link_into(&lot, files, &mut outcomes, work);
    let unchanged = files_with_same_names(&lot, &linked, &mut outcomes, work);
    let removals: Removals = unchanged.iter().copied().zip(work.remove(&unchanged, checked)?).collect();

    for (file, fate) in files.iter().zip(lots::finish(&lot, files, Some(&removals), work)?) {
        let outcome = match (fate, removals.get(&file.fid)) {
            (Fate::Purged, _) => Ok(None),
            (Fate::Failed(error), _) => Err(error),
            (_, Some(Removal::Failed(error))) => Err(error.clone()),
            (_, Some(Removal::Open)) => Ok(Some(Obstacle::Open)),
            (_, Some(Removal::TooLate)) => Ok(Some(Obstacle::TooLate)),
            _ => Ok(Some(Obstacle::Survived)),
        };
        outcomes.entry(file.fid).or_insert(outcome);
    }
    Ok(outcomes)
}

fn new_lot(files: &[PurgedFile], mdt: MdtIndex, work: &Work<'_, '_>) -> Lot {
    let mut amount = Amount::default();
    for file in files {
        amount.add_file(file.attributes.size);
    }
    Lot {
        state: LotState::Unfinished,
        epoch: work.state.epoch,
        start: work.uptime(),
        period: work.purge.quarantine,
        serial: work.context.ports.clock.now().wall.0.unsigned_abs().wrapping_add(mdt.0.into()),
        files: amount.files,
        bytes: amount.bytes,
        rule: work.rule().to_owned(),
    }
}

/// Returns the files that have got a name in the lot, and adds the others to `outcomes`.
fn link_into<'f>(
    lot: &Lot,
    files: &'f [PurgedFile],
    outcomes: &mut Outcomes,
    work: &Work<'_, '_>,
) -> Vec<&'f PurgedFile> {
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut linked = Vec::new();
    for (file, linking) in files.iter().zip(work.ports.quarantine.link(lot, &fids)) {
        let outcome = match linking {
            Ok(Linking::Linked) => {
                linked.push(file);
                continue;
            }
            Ok(Linking::Gone) => Ok(Some(Obstacle::Ineligible(Reason::Deleted))),
            Ok(Linking::Protected) => Ok(Some(Obstacle::Protected)),
            Err(error) => Err(error),
        };
        outcomes.insert(file.fid, outcome);
    }
    linked
}

/// Returns the files whose names before the one in the lot are exactly those of the check. A name that a user
/// creates from now on comes after the one in the lot, where the removal stops.
fn files_with_same_names(
    lot: &Lot,
    files: &[&PurgedFile],
    outcomes: &mut Outcomes,
    work: &Work<'_, '_>,
) -> Vec<Fid> {
    let counts: Vec<_> = files.iter().map(|file| (file.fid, file.names.len() + 1)).collect();
    let mut unchanged = Vec::new();
    for (file, places) in files.iter().zip(work.ports.files.first_places(&counts)) {
        let checked = file.names.iter().map(|name| Place::Visible(name.path.clone()));
        let expected: Vec<_> = checked.chain([Place::InLot(lot.clone())]).collect();
        match places {
            Ok(Some(places)) if places == expected => unchanged.push(file.fid),
            Ok(_) => {}
            Err(error) => drop(outcomes.insert(file.fid, Err(error))),
        }
    }
    unchanged
}
