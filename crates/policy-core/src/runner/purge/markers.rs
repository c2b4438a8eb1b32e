//! Detects that the index has missed changes of the lists or the batches: it is new, it was restored from a
//! backup, or a standby with an index of its own has been active.
//!
//! A *marker* is a unique number next to the rule's lists. The engine replaces it before each such change,
//! and stores the new one in the index first. An index that does not have all present markers is outdated.

use coordinatool_policy_api::file::Amount;

use super::{PurgeContext, RunKind};
use crate::documents;
use crate::ports::{Result, Transaction};
use crate::purge::PurgeBookkeeping;

/// The first step of a run. Until it has discarded the drafts, a replaced engine can still publish a list, so
/// no notice may change before.
pub(super) fn take_over(run: &mut PurgeContext<'_, '_>) -> Result<()> {
    run.confirm_still_active()?;
    let lists = run.ports.lists.discard_drafts(run.rule())?;
    let is_index_outdated = lists.markers.is_empty() || !lists.markers.is_subset(&run.bookkeeping.markers);

    // The notices of an outdated index may have left the lists meanwhile. A dry run lists nothing.
    if is_index_outdated || run.setup.kind == RunKind::Dry {
        let rule = run.rule().to_owned();
        run.results.transaction.clear_notices.push(rule);
        run.state.listed = Amount::default();
    }
    if is_index_outdated {
        // The batches are dated by another uptime.
        run.state.epoch = run.unique_number();
        run.bookkeeping.interrupted_batches.clear();
        run.bookkeeping.markers = lists.markers;
    }
    if is_index_outdated || run.state.lists_outdated {
        run.bookkeeping.changed_owners.extend(&lists.owners);
        run.bookkeeping.last_addition = None;
    }
    *run.owners_with_lists = lists.owners;
    Ok(())
}

/// Commits the bookkeeping and `transaction` at once, and makes all earlier copies of the index outdated.
pub(super) fn replace(transaction: Transaction, run: &mut PurgeContext<'_, '_>) -> Result<()> {
    let earlier = run.bookkeeping.markers.clone();
    let marker = run.unique_number();
    run.bookkeeping.markers.insert(marker);
    let key = PurgeBookkeeping::key(run.rule());
    documents::commit(run.context.ports.index, &key, &*run.bookkeeping, transaction)?;

    run.ports.lists.add_marker(run.rule(), marker)?;
    for earlier in earlier.into_iter().filter(|earlier| *earlier != marker) {
        run.ports.lists.remove_marker(run.rule(), earlier)?;
        run.bookkeeping.markers.remove(&earlier);
    }
    Ok(())
}
