//! Request counts per MDT, both in this daemon and still queued on the MDTs.
//!
//! The sequence of a file's FID determines its MDT. Lustre is queried for that mapping in the background and
//! with a timeout, because an unavailable MDT can block the query.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_core::Coordinator;
use coordinatool_hsm_core::listing::{BySequence, ListCursor};
use coordinatool_hsm_core::ops::{MdtLoad, Top};
use coordinatool_lustre::tunables::MdtWarning;

use super::Context;
use crate::handle::Stopping;

/// Timeout for mapping FID sequences to MDTs.
const MDT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The load of each MDT, and conditions that may stop MDTs from sending more requests.
#[derive(Debug, Default)]
pub(super) struct Mdts {
    /// Request counts by MDT and action.
    pub loads: Vec<MdtLoad>,
    /// Conditions that stop MDTs from sending requests.
    pub obstacles: Vec<MdtWarning>,
}

impl Mdts {
    /// Returns `top` with the MDT data added.
    pub(super) fn add_to(self, top: Top) -> Top {
        Top { mdts: self.loads, obstacles: self.obstacles.iter().map(ToString::to_string).collect(), ..top }
    }
}

/// Counts all requests by FID sequence, in steps short enough for the main loop.
async fn count_by_fid_sequence(context: &Context) -> Result<BySequence, Stopping> {
    let mut counts = BySequence::new();
    let mut next = Some(ListCursor::default());
    while let Some(from) = next {
        let part = move |core: &Coordinator, _| {
            let next = core.count_by_sequence(from, &mut counts);
            (counts, next)
        };
        (counts, next) = context.core.query(part).await?;
    }
    Ok(counts)
}

/// Maps FID sequences to MDT indexes. Sequences that cannot be resolved in time are omitted.
pub(super) async fn mdt_indexes(context: &Context, sequences: BTreeSet<u64>) -> BTreeMap<u64, u32> {
    let reconciler = context.intake.clone();
    let wanted = sequences.clone();
    let lookup = tokio::task::spawn_blocking(move || reconciler.find_mdts(&wanted));
    // After a timeout the lookup continues in the background, and the next call uses its result.
    let _ = tokio::time::timeout(MDT_LOOKUP_TIMEOUT, lookup).await;
    context.intake.known_mdts(&sequences)
}

/// Counts the requests of each MDT, and finds the obstacles: settings that keep an MDT from sending more.
///
/// Requests whose MDT is not found within `MDT_LOOKUP_TIMEOUT` are counted under the MDT `None`, and are left
/// out of the check for obstacles.
pub(super) async fn gather(context: &Context) -> Result<Mdts, Stopping> {
    let in_daemon = count_by_fid_sequence(context).await?;
    let waiting_at_mdts = context.core.query(|core, _| core.waiting_at_mdts().clone()).await?;
    let mut sequences = context.intake.sequences_for_obstacles();
    sequences.extend(in_daemon.keys().chain(waiting_at_mdts.keys()).map(|(sequence, _)| *sequence));
    let mdt_of_sequence = mdt_indexes(context, sequences).await;

    // Sum up by MDT and action. An MDT's `max_requests` limits the total that it has sent to this daemon.
    let mut loads: BTreeMap<(Option<u32>, &str), MdtLoad> = BTreeMap::new();
    let mut sent_by_mdt: BTreeMap<u32, u64> = BTreeMap::new();
    for (&(sequence, action), states) in &in_daemon {
        let mdt = mdt_of_sequence.get(&sequence).copied();
        let load = loads.entry((mdt, action.name())).or_default();
        for (state, count) in states {
            *load.states.entry(state.name().to_owned()).or_insert(0) += count;
            if let Some(mdt) = mdt {
                *sent_by_mdt.entry(mdt).or_insert(0) += count;
            }
        }
    }
    for (&(sequence, action), count) in &waiting_at_mdts {
        let mdt = mdt_of_sequence.get(&sequence).copied();
        loads.entry((mdt, action.name())).or_default().at_mdt += count;
    }

    let loads =
        loads.into_iter().map(|((mdt, action), load)| MdtLoad { mdt, action: action.to_owned(), ..load });
    let reconciler = &context.intake;
    Ok(Mdts { loads: loads.collect(), obstacles: reconciler.obstacles(&sent_by_mdt) })
}
