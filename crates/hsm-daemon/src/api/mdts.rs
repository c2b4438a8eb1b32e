//! Requests by MDT: those that are here, and those that the MDTs have not handed over.
//!
//! Which MDT has a file follows from the sequence of its FID, and Lustre says which. It is asked in the background and for a
//! bounded time only, since an MDT that is away may keep it from answering.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_core::Coordinator;
use coordinatool_hsm_core::listing::{BySequence, ListCursor};
use coordinatool_hsm_core::ops::{MdtLoad, Top};
use coordinatool_lustre::tunables::Remark;

use super::Context;
use crate::handle::Stopping;

/// How long Lustre may take to say where sequences are.
const PATIENCE: Duration = Duration::from_secs(2);

/// What the MDTs have here, and what may keep them from handing out more.
#[derive(Debug, Default)]
pub struct Mdts {
    /// By MDT and action.
    pub loads: Vec<MdtLoad>,
    /// What keeps MDTs from handing out requests.
    pub obstacles: Vec<Remark>,
}

impl Mdts {
    /// Adds it to what is going on.
    pub fn shown_in(self, top: Top) -> Top {
        Top { mdts: self.loads, obstacles: self.obstacles.iter().map(ToString::to_string).collect(), ..top }
    }
}

/// Counts all requests, in pieces small enough for the loop.
async fn count(context: &Context) -> Result<BySequence, Stopping> {
    let mut counts = BySequence::new();
    let mut next = Some(ListCursor::default());
    while let Some(from) = next {
        let part = move |core: &Coordinator, _| {
            let next = core.count_by_sequence(from, &mut counts);
            (counts, next)
        };
        (counts, next) = context.core.look(part).await?;
    }
    Ok(counts)
}

/// On which MDTs these sequences are, as far as that can be found out in time.
pub async fn places(context: &Context, sequences: BTreeSet<u64>) -> BTreeMap<u64, u32> {
    let intake = context.intake.clone();
    let wanted = sequences.clone();
    let asked = tokio::task::spawn_blocking(move || intake.find_mdts(&wanted));
    // What is not known then is known the next time.
    let _ = tokio::time::timeout(PATIENCE, asked).await;
    context.intake.known_mdts(&sequences)
}

/// Everything at this moment.
pub async fn gather(context: &Context) -> Result<Mdts, Stopping> {
    let here = count(context).await?;
    let there = context.core.look(|core, _| core.waiting_at_mdts().clone()).await?;
    let sequences = here.keys().map(|(seq, _)| *seq).chain(there.keys().map(|(seq, _)| *seq)).collect();
    let places = places(context, sequences).await;
    let mut loads: BTreeMap<(Option<u32>, &str), MdtLoad> = BTreeMap::new();
    let mut given: BTreeMap<u32, u64> = BTreeMap::new();
    for (&(seq, action), states) in &here {
        let mdt = places.get(&seq).copied();
        let load = loads.entry((mdt, action.name())).or_default();
        for (state, count) in states {
            *load.states.entry(state.name().to_owned()).or_insert(0) += count;
            if let Some(mdt) = mdt {
                *given.entry(mdt).or_insert(0) += count;
            }
        }
    }
    for (&(seq, action), count) in &there {
        loads.entry((places.get(&seq).copied(), action.name())).or_default().at_mdt += count;
    }
    let loads =
        loads.into_iter().map(|((mdt, action), load)| MdtLoad { mdt, action: action.to_owned(), ..load });
    Ok(Mdts { loads: loads.collect(), obstacles: context.intake.obstacles(&given) })
}
