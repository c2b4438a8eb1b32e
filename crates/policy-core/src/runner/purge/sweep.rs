//! The stage that looks after the quarantine: it deletes the files whose time there has ended, and finishes
//! the batches of interrupted runs.

use std::time::Duration;

use super::PurgeContext;
use super::batches::{self, FileOutcome};
use crate::Step;
use crate::file::Amount;
use crate::ports::{Error, Result};
use crate::purge::batch::{self, BatchState, PurgedFile, QuarantineBatch};

/// An unfinished batch stays protected for this long after it was first seen. Its engine may still be alive,
/// or its request may wait for the failover of an MDT. A late removal then finds the name in the batch, and
/// stops.
const UNFINISHED_BATCH_WAIT: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The batches that need work. `None` before the first step.
    batches: Option<Vec<QuarantineBatch>>,
    error: Option<String>,
}

impl Sweep {
    /// Works on one batch. An error leaves that batch to the next sweep.
    pub(super) fn step(&mut self, run: &mut PurgeContext<'_, '_>) -> Result<Step> {
        let Some(batches) = &mut self.batches else {
            let mut batches = list_batches(run)?;
            batches.retain(|batch| needs_work(batch, run));
            self.batches = Some(batches);
            return Ok(Step::Busy);
        };
        let Some(batch) = batches.pop() else {
            list_batches(run)?;
            run.state.quarantine_error = self.error.take();
            return Ok(Step::Idle);
        };

        match sweep_batch(&batch, run) {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            Err(error) => self.error = Some(error.to_string()),
            Ok(()) => {}
        }
        Ok(Step::Busy)
    }
}

/// Returns the batches of this rule, and updates the state with them. The first purge rule also has the
/// batches of the rules that the policy no longer has.
fn list_batches(run: &mut PurgeContext<'_, '_>) -> Result<Vec<QuarantineBatch>> {
    let rules: Vec<_> =
        run.context.decider.policy.purge_rules().map(|(rule, _)| rule.name.as_str()).collect();
    let takes_orphans = rules.first() == Some(&run.rule());
    let mut batches = run.ports.quarantine.batches()?;
    batches
        .retain(|batch| batch.rule == run.rule() || (takes_orphans && !rules.contains(&batch.rule.as_str())));

    let now = run.uptime();
    let first_seen = std::mem::take(&mut run.bookkeeping.unfinished_batches);
    let mut total = Amount::default();
    for batch in &batches {
        if batch.state == BatchState::Unfinished {
            let seen = first_seen.get(&batch.serial).copied().unwrap_or(now);
            run.bookkeeping.unfinished_batches.insert(batch.serial, seen);
        }
        total.files = total.files.saturating_add(batch.files);
        total.bytes = total.bytes.saturating_add(batch.bytes);
    }
    run.state.quarantined = total;
    Ok(batches)
}

fn needs_work(batch: &QuarantineBatch, run: &PurgeContext<'_, '_>) -> bool {
    let now = run.uptime();
    match batch.state {
        BatchState::Unfinished => run
            .bookkeeping
            .unfinished_batches
            .get(&batch.serial)
            .is_some_and(|seen| now.since(*seen) > UNFINISHED_BATCH_WAIT),
        BatchState::Quarantined => is_foreign(batch, run) || now.since(batch.start) > run.period_of(batch),
        BatchState::Expired => true,
    }
}

/// Returns whether the batch's start is by another uptime than that of this rule and index.
fn is_foreign(batch: &QuarantineBatch, run: &PurgeContext<'_, '_>) -> bool {
    batch.epoch != run.state.epoch || batch.rule != run.rule()
}

fn sweep_batch(batch: &QuarantineBatch, run: &mut PurgeContext<'_, '_>) -> Result<()> {
    run.confirm_still_active()?;
    let files = match run.ports.quarantine.record(batch)? {
        None => Vec::new(),
        Some(record) => batch::decode_record(&record).ok_or_else(|| {
            Error::Lustre(format!("the record of the batch {batch} is damaged, or is from a later version"))
        })?,
    };

    let outcomes = match batch.state {
        BatchState::Unfinished => batches::finish(batch, &files, None, run)?,
        BatchState::Quarantined if is_foreign(batch, run) => return adopt(batch, &files, run),
        BatchState::Quarantined | BatchState::Expired => batches::delete(batch, &files, None, run)?,
    };
    for (file, outcome) in files.iter().zip(outcomes) {
        match outcome {
            FileOutcome::Failed(error) => return Err(error),
            FileOutcome::Stranded => {
                let path =
                    file.names.first().map(|name| name.path.escape_ascii().to_string()).unwrap_or_default();
                return Err(Error::Lustre(format!(
                    "{path} must be kept, but its name is taken or its directory is gone; \
                     undelete it with --to"
                )));
            }
            FileOutcome::Left | FileOutcome::Purged => {}
        }
    }
    Ok(())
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

    batches::store_records(&remaining, false, run)?;
    batches::start_quarantine(batch, batch.amount(), run)
}
