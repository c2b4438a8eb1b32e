//! The stage that looks after the quarantine: it deletes the files whose time there has ended, and finishes
//! the batches of interrupted runs.

use std::time::Duration;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::purge::{Emptying, QuarantineProblem};

use super::goal::Goal;
use super::survivors::{self, FileOutcome, files_with, unreturned_files};
use super::{PurgeContext, RunKind, allocated_amount, batches, markers, records};
use crate::Step;
use crate::documents::{self, Controls};
use crate::ports::{Error, Result, Transaction};
use crate::purge::batch::{self, BatchState, PurgedFile, QuarantineBatch};

/// No file leaves an interrupted batch for this long after the batch was first seen. Its engine may still be
/// alive, or a removal may wait for the failover of an MDT.
const INTERRUPTED_BATCH_WAIT: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The batches that need work. `None` before the first step.
    batches: Option<Vec<QuarantineBatch>>,
    problem: Option<QuarantineProblem>,
}

impl Sweep {
    /// Works on one batch. An error leaves that batch to a later sweep.
    pub(super) fn step(&mut self, run: &mut PurgeContext<'_, '_>, goal: &Goal) -> Result<Step> {
        let Some(batches) = &mut self.batches else {
            let mut batches = list_batches(run)?;
            // Without a marker, each run would start the waits of the batches again.
            if !batches.is_empty() && run.bookkeeping.markers.is_empty() {
                markers::replace(Transaction::default(), run)?;
            }
            let is_recounted =
                |batch: &QuarantineBatch| goal.is_above_watermark && batch.state == BatchState::Quarantined;
            batches.retain(|batch| needs_work(batch, run) || is_recounted(batch));

            // The paused rule may be the one that has purged an inherited batch under its former name.
            let controls: Controls = documents::load(run.context.ports.index, Controls::KEY)?;
            batches.retain(|batch| {
                let is_held = batch.state == BatchState::Quarantined && run.setup.kind != RunKind::Emptying;
                let mut names = run.rules_of(batch).map(|(rule, _)| &rule.name);
                let Some(rule) = names.find(|name| is_held && controls.paused_rules.contains(*name)) else {
                    return true;
                };
                let error = format!(
                    "they are from a renamed or removed rule, and wait until you resume the purge rule {rule}"
                );
                self.problem = Some(QuarantineProblem::CallFailed { error });
                false
            });
            if batches.is_empty() {
                self.report_problem(run);
                return Ok(Step::Idle);
            }
            self.batches = Some(batches);
            return Ok(Step::Busy);
        };
        let Some(batch) = batches.pop() else {
            list_batches(run)?;
            self.report_problem(run);
            return Ok(Step::Idle);
        };

        let result = if needs_work(&batch, run) {
            sweep_batch(&batch, run)
        } else {
            recount(&batch, run).map(|()| None)
        };
        match result {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            Err(error) => self.problem = Some(QuarantineProblem::CallFailed { error: error.to_string() }),
            Ok(problem) => self.problem = problem.or(self.problem.take()),
        }
        Ok(Step::Busy)
    }

    /// An earlier problem lasts while a batch waits for its next attempt.
    fn report_problem(&mut self, run: &mut PurgeContext<'_, '_>) {
        if self.problem.is_some() || run.bookkeeping.interrupted_batches.is_empty() {
            run.state.quarantine_problem = self.problem.take();
        }
    }
}

/// Returns the batches of this rule, and updates the state with them. The first purge rule also has the
/// batches of the rules that the policy no longer has.
pub(super) fn list_batches(run: &mut PurgeContext<'_, '_>) -> Result<Vec<QuarantineBatch>> {
    let rules: Vec<_> =
        run.context.decider.policy.purge_rules().map(|(rule, _)| rule.name.as_str()).collect();
    let takes_orphans = rules.first() == Some(&run.rule());
    let mut batches = run.ports.quarantine.batches()?;
    batches
        .retain(|batch| batch.rule == run.rule() || (takes_orphans && !rules.contains(&batch.rule.as_str())));

    let now = run.uptime();
    let first_seen = std::mem::take(&mut run.bookkeeping.interrupted_batches);
    let inherited = std::mem::take(&mut run.bookkeeping.inherited_batches);
    for batch in &batches {
        if batch.rule != run.rule() || inherited.contains(&batch.serial) {
            run.bookkeeping.inherited_batches.insert(batch.serial);
        }
        if matches!(batch.state, BatchState::Unfinished | BatchState::Expired) {
            let seen = first_seen.get(&batch.serial).copied().unwrap_or(now);
            run.bookkeeping.interrupted_batches.insert(batch.serial, seen);
        }
    }

    if let Some(Emptying::InterruptedAt(time)) = run.state.emptying
        && !batches.iter().any(|batch| batch.state == BatchState::Quarantined && batch.created() <= time)
    {
        run.state.emptying = None;
    }

    run.bookkeeping.last_sweep = Some(run.context.decider.now);
    run.bookkeeping.longest_quarantine = batches.iter().map(|batch| batch.period).max().unwrap_or_default();
    run.state.quarantined = batch::total_amount(&batches);
    Ok(batches)
}

fn needs_work(batch: &QuarantineBatch, run: &PurgeContext<'_, '_>) -> bool {
    let now = run.uptime();
    match batch.state {
        BatchState::Unfinished | BatchState::Expired => {
            let first_seen = run.bookkeeping.interrupted_batches.get(&batch.serial);
            first_seen.is_some_and(|seen| now.since(*seen) > INTERRUPTED_BATCH_WAIT)
        }
        BatchState::Quarantined if run.setup.kind == RunKind::Emptying => true,
        BatchState::Quarantined => is_foreign(batch, run) || now.since(batch.start) > run.period_of(batch),
        BatchState::Stranded => true,
    }
}

/// Returns whether the batch's start is by another uptime than that of this rule and index.
fn is_foreign(batch: &QuarantineBatch, run: &PurgeContext<'_, '_>) -> bool {
    batch.epoch != run.state.epoch || batch.rule != run.rule()
}

fn sweep_batch(batch: &QuarantineBatch, run: &mut PurgeContext<'_, '_>) -> Result<Option<QuarantineProblem>> {
    run.confirm_still_active()?;
    let files = match run.ports.quarantine.record(batch)?.as_deref().map(batch::decode_record) {
        None => Vec::new(),
        Some(Some(files)) => files,
        Some(None) => return Ok(Some(QuarantineProblem::DamagedRecord { batch: batch.to_string() })),
    };

    // This attempt can leave another removal on its way, so the wait starts again.
    run.bookkeeping.interrupted_batches.remove(&batch.serial);
    markers::replace(Transaction::default(), run)?;

    let outcomes = match batch.state {
        BatchState::Unfinished => batches::finish(batch, &files, None, run)?,
        BatchState::Quarantined if is_foreign(batch, run) && run.setup.kind != RunKind::Emptying => {
            return adopt(batch, &files, run).map(|()| None);
        }
        BatchState::Quarantined | BatchState::Expired => batches::delete(batch, &files, None, run)?,
        BatchState::Stranded => return_stranded_files(batch, &files, run)?,
    };
    for (file, outcome) in files.iter().zip(outcomes) {
        match outcome {
            FileOutcome::Failed(error) => return Err(error),
            FileOutcome::Stranded | FileOutcome::Unreturned(_) => {
                return Ok(Some(QuarantineProblem::StrandedFile { fid: file.fid.to_string() }));
            }
            FileOutcome::Left | FileOutcome::Purged => {}
        }
    }
    Ok(None)
}

/// Takes the undeleted files off the amount of a batch, which a watermark counts as freed.
fn recount(batch: &QuarantineBatch, run: &PurgeContext<'_, '_>) -> Result<()> {
    let fids = run.ports.quarantine.files(batch)?;
    if fids.len() as u64 >= batch.files {
        return Ok(());
    }

    let record = run.ports.quarantine.record(batch)?;
    let files = record.as_deref().and_then(batch::decode_record).unwrap_or_default();
    let remaining: Vec<_> = files.iter().filter(|file| fids.contains(&file.fid)).collect();
    let Amount { files, bytes } = allocated_amount(&remaining);
    run.ports.quarantine.rename(batch, &QuarantineBatch { files, bytes, ..batch.clone() })
}

/// Their names may have become free.
fn return_stranded_files(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    run: &mut PurgeContext<'_, '_>,
) -> Result<Vec<FileOutcome>> {
    run.ports.quarantine.unprotect(batch)?;
    let outcomes = survivors::take_out(batch, files, None, run)?;
    let mut nameless = files_with(files, &outcomes, &FileOutcome::Stranded);
    nameless.extend(unreturned_files(files, &outcomes));
    survivors::report_as_nameless(&nameless, run)?;
    run.ports.quarantine.remove_if_empty(batch)?;
    Ok(outcomes)
}

/// Starts the quarantine of a batch again, because it is unknown how much of it has passed.
fn adopt(batch: &QuarantineBatch, files: &[PurgedFile], run: &mut PurgeContext<'_, '_>) -> Result<()> {
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut remaining = Vec::new();
    for (file, attributes) in files.iter().zip(run.ports.quarantine.attributes(batch, &fids)) {
        if attributes?.is_some() {
            remaining.push(file);
        }
    }

    records::store(&remaining, false, run)?;
    batches::start_quarantine(batch, batch.amount(), run)
}
