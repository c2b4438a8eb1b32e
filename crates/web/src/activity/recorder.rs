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
pub(crate) fn record(site: &Site, before: &Site, history: &ActivityHistory, now: u64) -> io::Result<()> {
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
///
/// A reading is new if `site` has it and `before`, the site at the previous recording, does not. A window is
/// the load between two readings of one server, and its weight is the share of the minute that it stands for.
fn changed_rankings<'a>(
    site: &'a Site,
    before: &Site,
    kind: ActorKind,
    start: u64,
) -> impl Iterator<Item = (Place<'a>, Ranking)> {
    let minute = start..start + MINUTE;
    let mut weighted_rankings = BTreeMap::<Place<'a>, Vec<_>>::new();
    let mut changed_places = BTreeSet::new();
    for (name, server) in &site.servers {
        let windows = server.activity(kind).during(kind, &minute, server.is_fresh(kind.source()));
        let recorded_until = end_of_latest_window(before, name, kind);
        let has_new_reading = windows.iter().any(|(window, _)| window.time.end > recorded_until);

        for (window, weight) in windows {
            // The sum for a file system must include all its servers, also those that have no new reading.
            for (name, ranking) in &window.file_systems {
                weighted_rankings.entry(Place::FileSystem(name)).or_default().push((ranking, weight));
            }
            if !has_new_reading {
                continue;
            }

            changed_places.extend(window.file_systems.keys().map(|name| Place::FileSystem(name)));
            for (name, ranking) in &window.targets {
                weighted_rankings.entry(Place::Target(name)).or_default().push((ranking, weight));
                changed_places.insert(Place::Target(name));
            }
        }
    }

    changed_places.into_iter().filter_map(move |place| {
        Some((place, Ranking::sum(weighted_rankings.remove(&place)?, Selection::All)?))
    })
}

/// Returns the time up to which a server has reported rates, or 0 if its latest reading had none.
fn end_of_latest_window(site: &Site, server: &str, kind: ActorKind) -> u64 {
    let window = site.servers.get(server).and_then(|server| server.activity(kind).latest(kind));
    window.map_or(0, |window| window.time.end)
}
