//! Writes new readings to the activity history.
//!
//! A reading describes the past minute, and each server takes it at a different time. The minutes that a new
//! reading overlaps are therefore written again, so that the load is stored at the time when it occurred.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::ActorKind;
use super::history::{ActivityHistory, MINUTE, Place};
use super::ranking::{Ranking, Selection};
use crate::site::Site;
use crate::site::activity::KEPT_SECONDS;

/// Records the readings that `site` has and `before` does not. If one file fails, the others are still
/// written and the last error is returned.
pub fn record(site: &Site, before: &Site, history: &ActivityHistory, now: u64) -> io::Result<()> {
    let mut result = Ok(());
    for start in (now.saturating_sub(KEPT_SECONDS).next_multiple_of(MINUTE)..now).step_by(MINUTE as usize) {
        for kind in ActorKind::ALL {
            for (place, ranking) in changed_rankings(site, before, kind, start) {
                result = history.record(place, kind, start, ranking).and(result);
            }
        }
    }
    result
}

/// Returns the rankings of the minute at `start` that new readings have changed.
fn changed_rankings<'a>(
    site: &'a Site,
    before: &Site,
    kind: ActorKind,
    start: u64,
) -> impl Iterator<Item = (Place<'a>, Ranking)> {
    let minute = start..start + MINUTE;
    let mut parts = BTreeMap::<Place<'a>, Vec<_>>::new();
    let mut changed = BTreeSet::new();
    for (name, server) in &site.servers {
        let recorded = before.servers.get(name).and_then(|server| server.activity(kind).latest(kind));
        let recorded_until = recorded.map_or(0, |window| window.time.end);
        let windows = server.activity(kind).during(kind, &minute, server.is_fresh(kind.source()));
        let is_new = windows.iter().any(|(window, _)| window.time.end > recorded_until);
        for (window, weight) in windows {
            let file_systems =
                window.file_systems.iter().map(|(name, ranking)| (Place::FileSystem(name), ranking));
            let targets = window.targets.iter().map(|(name, ranking)| (Place::Target(name), ranking));
            // The sum of a file system also needs the servers without a new reading.
            for (place, ranking) in file_systems.chain(targets.take_while(|_| is_new)) {
                parts.entry(place).or_default().push((ranking, weight));
                changed.extend(is_new.then_some(place));
            }
        }
    }
    changed
        .into_iter()
        .filter_map(move |place| Some((place, Ranking::sum(parts.remove(&place)?, Selection::All)?)))
}
