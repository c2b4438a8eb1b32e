//! Request counts per MDT, both in this daemon and still queued on the MDTs.
//!
//! The sequence of a file's FID determines its MDT. Lustre is queried for that mapping in the background and
//! with a timeout, because an unavailable MDT can block the query.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_core::Coordinator;
use coordinatool_hsm_core::listing::{BySequence, ListCursor};
use coordinatool_hsm_core::ops::{MdtLoad, Top};
use coordinatool_lustre::tunables::Remark;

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
    pub obstacles: Vec<Remark>,
}

impl Mdts {
    /// Returns `top` with the MDT data added.
    pub(super) fn add_to(self, top: Top) -> Top {
        Top { mdts: self.loads, obstacles: self.obstacles.iter().map(ToString::to_string).collect(), ..top }
    }
}

/// Counts all requests by FID sequence, in steps short enough for the main loop.
async fn count(context: &Context) -> Result<BySequence, Stopping> {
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

/// Collects the current per-MDT counts and obstacles.
///
/// Requests whose MDT is not found within `MDT_LOOKUP_TIMEOUT` are counted under the MDT `None`, and are left
/// out of the check for obstacles.
pub(super) async fn gather(context: &Context) -> Result<Mdts, Stopping> {
    let in_daemon = count(context).await?;
    let on_mdts = context.core.query(|core, _| core.waiting_at_mdts().clone()).await?;
    let sequences =
        in_daemon.keys().map(|(seq, _)| *seq).chain(on_mdts.keys().map(|(seq, _)| *seq)).collect();
    let mdt_indexes = mdt_indexes(context, sequences).await;

    // `given` counts the requests that each MDT has sent, which its `max_requests` limits.
    let mut loads: BTreeMap<(Option<u32>, &str), MdtLoad> = BTreeMap::new();
    let mut given: BTreeMap<u32, u64> = BTreeMap::new();
    for (&(seq, action), states) in &in_daemon {
        let mdt = mdt_indexes.get(&seq).copied();
        let load = loads.entry((mdt, action.name())).or_default();
        for (state, count) in states {
            *load.states.entry(state.name().to_owned()).or_insert(0) += count;
            if let Some(mdt) = mdt {
                *given.entry(mdt).or_insert(0) += count;
            }
        }
    }
    for (&(seq, action), count) in &on_mdts {
        loads.entry((mdt_indexes.get(&seq).copied(), action.name())).or_default().at_mdt += count;
    }

    let loads =
        loads.into_iter().map(|((mdt, action), load)| MdtLoad { mdt, action: action.to_owned(), ..load });
    Ok(Mdts { loads: loads.collect(), obstacles: context.intake.obstacles(&given) })
}
