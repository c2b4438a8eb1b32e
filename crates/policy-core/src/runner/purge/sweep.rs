//! The stage that looks after the quarantine: it deletes the files whose time there has ended, and finishes
//! the lots of interrupted runs.

use std::time::Duration;

use super::Work;
use super::lots::{self, Fate};
use crate::Step;
use crate::file::Amount;
use crate::ports::{Error, Result};
use crate::purge::lot::{self, Lot, LotState, PurgedFile};

/// An unfinished lot stays protected for this long after it was first seen. Its engine may still be alive, or
/// its request may wait for the failover of an MDT. A late removal then finds the name in the lot, and stops.
const UNFINISHED_LOT_WAIT: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// The lots that need work. `None` before the first step.
    lots: Option<Vec<Lot>>,
    error: Option<String>,
}

impl Sweep {
    /// Works on one lot. An error leaves that lot to the next sweep.
    pub(super) fn step(&mut self, work: &mut Work<'_, '_>) -> Result<Step> {
        let Some(lots) = &mut self.lots else {
            let mut lots = list_lots(work)?;
            lots.retain(|lot| needs_work(lot, work));
            self.lots = Some(lots);
            return Ok(Step::Busy);
        };
        let Some(lot) = lots.pop() else {
            list_lots(work)?;
            work.state.quarantine_error = self.error.take();
            return Ok(Step::Idle);
        };

        match sweep_lot(&lot, work) {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            Err(error) => self.error = Some(error.to_string()),
            Ok(()) => {}
        }
        Ok(Step::Busy)
    }
}

/// Returns the lots of this rule, and updates the state with them. The first purge rule also has the lots of
/// the rules that the policy no longer has.
fn list_lots(work: &mut Work<'_, '_>) -> Result<Vec<Lot>> {
    let rules: Vec<_> =
        work.context.decider.policy.purge_rules().map(|(rule, _)| rule.name.as_str()).collect();
    let takes_orphans = rules.first() == Some(&work.rule());
    let mut lots = work.ports.quarantine.lots()?;
    lots.retain(|lot| lot.rule == work.rule() || (takes_orphans && !rules.contains(&lot.rule.as_str())));

    let now = work.uptime();
    let first_seen = std::mem::take(&mut work.books.unfinished_lots);
    let mut total = Amount::default();
    for lot in &lots {
        match lot.state {
            LotState::Unfinished => {
                work.books
                    .unfinished_lots
                    .insert(lot.serial, first_seen.get(&lot.serial).copied().unwrap_or(now));
            }
            LotState::Quarantined => {
                total.files = total.files.saturating_add(lot.files);
                total.bytes = total.bytes.saturating_add(lot.bytes);
            }
            LotState::Expired => {}
        }
    }
    work.state.quarantined = total;
    Ok(lots)
}

fn needs_work(lot: &Lot, work: &Work<'_, '_>) -> bool {
    let now = work.uptime();
    match lot.state {
        LotState::Unfinished => work
            .books
            .unfinished_lots
            .get(&lot.serial)
            .is_some_and(|seen| now.since(*seen) > UNFINISHED_LOT_WAIT),
        LotState::Quarantined => is_foreign(lot, work) || now.since(lot.start) > lot.period,
        LotState::Expired => true,
    }
}

/// Returns whether the lot's start is by another uptime than that of this rule and index.
fn is_foreign(lot: &Lot, work: &Work<'_, '_>) -> bool {
    lot.epoch != work.state.epoch || lot.rule != work.rule()
}

fn sweep_lot(lot: &Lot, work: &mut Work<'_, '_>) -> Result<()> {
    work.confirm_still_active()?;
    let files = match work.ports.quarantine.record(lot)? {
        None => Vec::new(),
        Some(record) => lot::decode_record(&record).ok_or_else(|| {
            Error::Lustre(format!("the record of the lot {lot} is damaged, or is from a later version"))
        })?,
    };

    let fates = match lot.state {
        LotState::Unfinished => lots::finish(lot, &files, None, work)?,
        LotState::Quarantined if is_foreign(lot, work) => return adopt(lot, &files, work),
        LotState::Quarantined | LotState::Expired => lots::delete(lot, &files, None, work)?,
    };
    for (file, fate) in files.iter().zip(fates) {
        match fate {
            Fate::Failed(error) => return Err(error),
            Fate::Stranded => tracing::warn!(
                rule = work.rule(),
                "{} was used during its purge, and its names are taken; it stays in the lot {lot}",
                file.fid
            ),
            Fate::Left | Fate::Purged => {}
        }
    }
    Ok(())
}

/// Starts the quarantine of a lot again, because it is unknown how much of it has passed.
fn adopt(lot: &Lot, files: &[PurgedFile], work: &mut Work<'_, '_>) -> Result<()> {
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut remaining = Vec::new();
    for (file, attributes) in files.iter().zip(work.ports.quarantine.attributes(lot, &fids)) {
        if attributes?.is_some() {
            remaining.push(file);
        }
    }

    lots::store_records(&remaining, false, work)?;
    lots::start_quarantine(lot, lot.amount(), work)
}
