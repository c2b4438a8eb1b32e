//! Tracks the movers that a term must list in its store, so that a successor waits for their claims.
//!
//! A request may run twice if redis has lost its mover's entry in that list. The checker must not read the
//! list from the daemon's records, because a daemon that lists no mover would then excuse every duplicate.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_sim_common::network::LinkId;

use super::duplicates::at_least;
use super::scenario::Scenario;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Connected(LinkId),
    /// The mover may still have requests, and must stay listed until this time.
    Absent {
        until: u64,
    },
}

/// The movers that have asked one term, or its predecessors, for work.
#[derive(Debug, Default)]
pub struct WorkingMovers(BTreeMap<usize, Presence>);

impl WorkingMovers {
    /// Starts with the movers of a recovered queue.
    pub fn inherit(now: u64, movers: &BTreeSet<usize>, scenario: &Scenario) -> Self {
        let until = now + at_least(scenario.grace.min(scenario.settle));
        Self(movers.iter().map(|mover| (*mover, Presence::Absent { until })).collect())
    }

    pub fn asked_for_work(&mut self, mover: usize, link: LinkId) {
        self.0.insert(mover, Presence::Connected(link));
    }

    pub fn introduced(&mut self, now: u64, mover: usize, link: LinkId) {
        if self.must_list(now).contains(&mover) {
            self.0.insert(mover, Presence::Connected(link));
        }
    }

    pub fn disconnected(&mut self, now: u64, mover: usize, link: LinkId, scenario: &Scenario) {
        // Change nothing if the mover already has a newer connection.
        if self.0.get(&mover) == Some(&Presence::Connected(link)) {
            self.0.insert(mover, Presence::Absent { until: now + at_least(scenario.grace) });
        }
    }

    /// Returns the movers that the store must list now.
    pub fn must_list(&self, now: u64) -> BTreeSet<usize> {
        let is_due = |presence: &Presence| match presence {
            Presence::Connected(_) => true,
            Presence::Absent { until } => now < *until,
        };
        self.0.iter().filter(|(_, presence)| is_due(presence)).map(|(mover, _)| *mover).collect()
    }
}
