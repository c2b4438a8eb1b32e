//! What is only shown of the MDTs' side of requests.

use std::collections::BTreeMap;
use std::ops::Bound;

use coordinatool_hsm_protocol::action::Action;

use super::failed_request::Stage;
use super::{FailedRequest, Mdt, MissingCopies};
use crate::context::Context;
use crate::counters::Counters;
use crate::ids::Handle;
use crate::outcome::Attempt;
use crate::selection::Select;

/// Failed requests looked at in one step.
const LOOK: usize = 512;
/// Files without a copy that are told by name.
const MOST_NAMED: usize = 3;

/// This part, lent for reading.
#[derive(Clone, Copy)]
pub struct MdtView<'a>(pub(super) &'a Mdt);

impl<'a> MdtView<'a> {
    /// Requests that are set aside for their check, from here on.
    pub fn checked_from(&self, from: Bound<Handle>) -> impl Iterator<Item = Handle> {
        self.0.checks.aside.range((from, Bound::Unbounded)).copied()
    }

    /// All bound restores, in a fixed order.
    pub fn bound_restores(&self) -> impl Iterator<Item = Handle> {
        self.0.bound.of.keys().copied()
    }

    pub fn waiting_at_mdts(&self) -> &'a BTreeMap<(u64, Action), u64> {
        self.0.waiting_at_mdts.counts()
    }

    /// How many attempts at this action failed for the file, as far as is known.
    pub fn failed_before(&self, cx: &Context, handle: Handle) -> u32 {
        self.0.failed.all.get(&cx.table.target(handle)).map_or(0, |failure| failure.failures)
    }

    /// Attempts at what this request does that failed.
    pub fn attempts(&self, cx: &Context, handle: Handle) -> Vec<Attempt> {
        let failure = self.0.failed.all.get(&cx.table.target(handle));
        failure.map_or_else(Vec::new, |failure| failure.attempts.iter().cloned().collect())
    }

    pub fn failed_counts(&self) -> (u64, u64) {
        (self.0.failed.dead as u64, (self.0.failed.all.len() - self.0.failed.alive) as u64)
    }

    pub fn failed_part(
        &self,
        cx: &Context,
        after: u64,
        select: &Select,
        trying: bool,
    ) -> (Vec<FailedRequest>, Option<u64>) {
        let mut last = None;
        let mut found = Vec::new();
        for (&number, target) in self.0.failed.order.range(after.saturating_add(1)..).take(LOOK) {
            last = Some(number);
            if let Some(failure) = self.0.failed.all.get(target)
                && (trying || failure.stage != Stage::Alive)
                && failure.fits(target, select)
            {
                found.push(failure.view(cx.now));
            }
        }
        (found, last)
    }

    pub fn missing_copies(&self) -> MissingCopies {
        count_files(self.0.failed.all.values().filter_map(|failure| failure.missing.as_ref()))
    }

    pub fn unconfirmed_copies(&self) -> MissingCopies {
        let failures = self.0.failed.all.values();
        let stopped = failures.filter(|failure| failure.stage == Stage::Dead && failure.missing.is_none());
        count_files(stopped.filter_map(|failure| failure.unconfirmed.as_ref()))
    }

    /// Fills in the gauges of this part.
    pub fn count(&self, counts: &mut Counters) {
        counts.ending = self.0.pending_ends.len() as u64;
        counts.asking = self.0.checks.len() as u64;
        counts.doubtful = self.0.lost.of.len() as u64;
        counts.letters = self.0.failed.all.len() as u64;
        counts.letters_unlisted = self.0.failed.unlisted;
    }
}

fn count_files<'a>(paths: impl Iterator<Item = &'a String>) -> MissingCopies {
    let mut missing = MissingCopies::default();
    for path in paths {
        missing.count += 1;
        if missing.files.len() < MOST_NAMED {
            missing.files.push(path.clone());
        }
    }
    missing
}
