//! Computes the current and past rankings of the site, a file system, a server or a target.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coordinatool_observer_api::source_name;

use super::history::{ActivityHistory, Period, Place};
use super::ranking::{Ranking, Rates, Selection};
use super::{Actor, ActorKind};
use crate::history::Grid;
use crate::metrics::Aggregation;
use crate::site::Site;
use crate::site::activity::Window;
use crate::site::target::Target;

/// The part of the site that the URL parameter `only` selects.
pub(crate) struct ActivityScope<'a> {
    site: &'a Site,
    pub targets: Vec<&'a Target>,
    places: BTreeSet<Place<'a>>,
}

impl<'a> ActivityScope<'a> {
    /// `only` is the name of a file system, server or target, or empty for the whole site. As in the charts,
    /// a server stands for its current targets.
    pub(crate) fn new(site: &'a Site, only: &str) -> Self {
        let mut scope = Self { site, targets: Vec::new(), places: BTreeSet::new() };
        for target in site.targets.values() {
            if only.is_empty() || target.file_system == only {
                scope.places.insert(Place::FileSystem(&target.file_system));
            } else if target.name() == only || target.server == only {
                scope.places.insert(Place::Target(target.name()));
            } else {
                continue;
            }
            scope.targets.push(target);
        }
        scope
    }

    fn windows(&self, kind: ActorKind) -> impl Iterator<Item = &'a Window> {
        self.site.servers.values().filter_map(move |server| server.current_window(kind))
    }

    /// Returns the ranking from each server's latest reading, or `None` if there is none.
    pub(crate) fn current(&self, kind: ActorKind, selection: Selection<'_>) -> Option<Ranking> {
        let parts = self
            .windows(kind)
            .flat_map(|window| self.places.iter().filter_map(|place| window.ranking(*place)));
        Ranking::sum(parts.map(|ranking| (ranking, 1.0)), selection)
    }

    /// Returns the current ranking of each target.
    pub(crate) fn current_by_target(&self, kind: ActorKind) -> impl Iterator<Item = (&'a str, &'a Ranking)> {
        self.targets.iter().filter_map(move |target| {
            let window = self.site.servers.get(&target.server)?.current_window(kind)?;
            Some((target.name(), window.targets.get(target.name())?))
        })
    }

    /// Returns the servers whose load is missing from [`Self::current`].
    pub(crate) fn missing_servers(&self) -> BTreeSet<&'a str> {
        let mut names: BTreeSet<_> = self.targets.iter().map(|target| &*target.server).collect();
        // If the server of a target is unknown, the target may be on any server that has not responded yet.
        if names.remove("") {
            names.extend(self.site.servers.keys().map(String::as_str));
        }
        names.retain(|name| {
            self.site.servers.get(*name).is_some_and(|server| {
                !server.is_fresh(source_name::JOBS) || !server.is_fresh(source_name::CLIENTS)
            })
        });
        names
    }

    pub(crate) fn past(
        &self,
        history: &ActivityHistory,
        kind: ActorKind,
        range: &Range<u64>,
        selection: Selection<'_>,
    ) -> PastRankings {
        let read = |place: &Place<'_>| history.read(*place, kind, range, self.site.recorded, selection);
        PastRankings { range: range.clone(), by_place: self.places.iter().map(read).collect() }
    }
}

/// Returns the actors that are busy now or are in the history. Blocks on disk I/O.
pub(crate) fn known_actors(site: &Site, history: &ActivityHistory) -> BTreeSet<Actor> {
    let scope = ActivityScope::new(site, "");
    let mut actors = BTreeSet::new();
    for kind in ActorKind::ALL {
        let past = scope.past(history, kind, &(0..site.recorded), Selection::WithoutDetails);
        actors.extend(past.average().unwrap_or_default().rows.iter().map(|row| kind.actor(&row.id)));
        actors.extend(site.current_actors(kind));
    }
    actors
}

/// The stored rankings of a scope in a time range.
pub(crate) struct PastRankings {
    range: Range<u64>,
    by_place: Vec<Vec<Period>>,
}

impl PastRankings {
    /// Returns the average over the time that has data.
    pub(crate) fn average(&self) -> Option<Ranking> {
        Ranking::sum(self.weighted(&self.range), Selection::All)
    }

    /// Returns the ids, ordered by their highest load in any period. An average would hide a short spike.
    pub(crate) fn ids_by_peak(&self) -> Vec<&str> {
        let mut total = Rates::default();
        self.weighted(&self.range).for_each(|(ranking, weight)| total.add_weighted(ranking.total, weight));
        let mut peaks = BTreeMap::<&str, f32>::new();
        for row in self.by_place.iter().flatten().flat_map(|period| &period.ranking.rows) {
            let peak = peaks.entry(&row.id).or_default();
            *peak = peak.max(row.rates.largest_share(total));
        }
        let mut peaks: Vec<_> = peaks.into_iter().collect();
        peaks.sort_by(|a, b| b.1.total_cmp(&a.1));
        peaks.into_iter().map(|(id, _)| id).collect()
    }

    /// Returns the average of `value` at each point of `grid`. Points without data are NaN.
    pub(crate) fn series(&self, grid: &Grid, value: impl Fn(&Ranking) -> f32) -> Vec<f32> {
        let average = |point| {
            let step = grid.time(point)..grid.time(point + 1);
            Aggregation::Sum.of(self.weighted(&step).map(|(ranking, weight)| value(ranking) * weight))
        };
        (0..grid.points).map(average).collect()
    }

    /// Returns the rankings that overlap `range`, each with a weight. For each file system or target, the
    /// weights add up to 1.
    fn weighted(&self, range: &Range<u64>) -> impl Iterator<Item = (&Ranking, f32)> {
        self.by_place.iter().flat_map(move |periods| {
            let first = periods.partition_point(|period| period.time.end <= range.start);
            let inside = periods[first..].iter().take_while(move |period| period.time.start < range.end);
            let seconds: f32 = inside.clone().map(|period| period.seconds_in(range)).sum();
            inside.map(move |period| (&period.ranking, period.seconds_in(range) / seconds))
        })
    }
}
