//! The recent rankings of jobs, users and clients on one server.

mod old_observers;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use coordinatool_observer_api::activity::{ActivityReading, ActorRates, CurrentRates, TargetActivity};

use self::old_observers::compute_rates;
use super::target::split_name;
use super::{Server, Site};
use crate::activity::history::{Place, overlap_seconds};
use crate::activity::ranking::{Details, Ranking, Rates, Row};
use crate::activity::{Actor, ActorKind, EMPTY_JOB_ID};

/// How long a `Window` is kept. After this time, the other servers have reported their load for the same
/// minutes.
pub(crate) const KEPT_SECONDS: u64 = 200;

/// The load between two readings of an observer.
#[derive(Debug)]
pub(crate) struct Window {
    kind: ActorKind,
    pub time: Range<u64>,
    pub targets: BTreeMap<Arc<str>, Ranking>,
    /// For the targets whose job ids contain a host name, the sums over the nodes of each job.
    whole_jobs: BTreeMap<Arc<str>, Ranking>,
    /// The sums over this server's targets.
    pub file_systems: BTreeMap<String, Ranking>,
}

/// The state of the `jobs` or `clients` source.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The per-target data of the latest reading, except for the rates, which are in `windows`.
    targets: Vec<TargetActivity>,
    read_at: u64,
    /// Oldest first.
    windows: Vec<Arc<Window>>,
}

impl Activity {
    /// Adds a reading of `source` that was taken at `read_at`. `seconds` is the time since the previous
    /// reading that the web UI received.
    pub(crate) fn next(
        &self,
        source: &str,
        mut reading: ActivityReading,
        read_at: u64,
        seconds: Option<f64>,
    ) -> Self {
        if reading.file_systems.is_some() {
            reading.targets.iter_mut().for_each(|target| target.busiest = Vec::new());
        } else if let Some(seconds) = seconds {
            compute_rates(&mut reading, &self.targets, seconds);
        }
        let mut windows = self.windows.clone();
        windows.retain(|window| (read_at.saturating_sub(KEPT_SECONDS)..read_at).contains(&window.time.end));
        if let Some(current) = reading.targets.iter().find_map(|target| target.current.as_ref()) {
            let time =
                read_at.saturating_sub(current.seconds.unwrap_or_default().round().max(1.0) as u64)..read_at;
            let kinds = ActorKind::ALL.into_iter().filter(|kind| kind.source() == source);
            windows.extend(kinds.map(|kind| Window::new(kind, time.clone(), &reading).into()));
        }
        reading.targets.iter_mut().for_each(|target| target.current = None);
        Self { targets: reading.targets, read_at, windows }
    }

    /// Returns the window of the latest reading, if that reading had rates.
    pub(crate) fn latest(&self, kind: ActorKind) -> Option<&Window> {
        self.windows
            .iter()
            .find(|window| window.kind == kind && window.time.end == self.read_at)
            .map(Arc::as_ref)
    }

    /// Returns the window before the latest one.
    pub(crate) fn previous(&self, kind: ActorKind) -> Option<&Window> {
        self.windows
            .iter()
            .rfind(|window| window.kind == kind && window.time.end < self.read_at)
            .map(Arc::as_ref)
    }

    /// Returns the windows that overlap `range`, with weights that add up to 1. While the source `is_fresh`,
    /// its latest rates stand in for the time that it has not reported yet.
    pub(crate) fn during(&self, kind: ActorKind, range: &Range<u64>, is_fresh: bool) -> Vec<(&Window, f32)> {
        let overlaps = self.windows.iter().filter(|window| window.kind == kind).map(|window| {
            let end = if is_fresh && window.time.end == self.read_at { u64::MAX } else { window.time.end };
            (&**window, overlap_seconds(&(window.time.start..end), range))
        });
        let total: f32 = overlaps.clone().map(|(_, seconds)| seconds).sum();
        overlaps
            .filter(|(_, seconds)| *seconds > 0.0)
            .map(|(window, seconds)| (window, seconds / total))
            .collect()
    }

    /// Returns the number of clients that are connected to an MDT.
    pub(crate) fn connected(&self, target: &str) -> Option<f64> {
        Some(self.targets.iter().find(|one| one.target == target)?.connected?.clients? as f64)
    }
}

impl Window {
    /// Builds the rankings of one kind of actor (job, user or client) from a reading. Targets for which the
    /// reading has no rates are left out.
    fn new(kind: ActorKind, time: Range<u64>, reading: &ActivityReading) -> Self {
        let mut window = Self {
            kind,
            time,
            targets: BTreeMap::new(),
            whole_jobs: BTreeMap::new(),
            file_systems: BTreeMap::new(),
        };
        let mut texts = SharedTexts::default();

        // Build the ranking of each target. Also collect each actor's rates on each target, in a map whose
        // key is the file system's name and the actor's id.
        let mut rates_per_target = HashMap::<(&str, &str), Vec<_>>::new();
        for target in &reading.targets {
            let Some(current) = &target.current else { continue };
            let Some((_, file_system)) = split_name(&target.target) else { continue };
            let name = texts.share(&target.target);
            for entry in entries(current, kind) {
                rates_per_target
                    .entry((file_system, &entry.id))
                    .or_default()
                    .push((name.clone(), entry.rates.into()));
            }

            if kind == ActorKind::Job && !current.whole_jobs.is_empty() {
                window
                    .whole_jobs
                    .insert(name.clone(), texts.ranking(current.total.into(), &current.whole_jobs));
            }
            window.targets.insert(name, texts.ranking(current.total.into(), entries(current, kind)));
        }

        // Only the rows of a file system have details: the actor's operations, and its rates per target.
        for (file_system, current) in reading.file_systems.iter().flatten() {
            let mut rows = Vec::new();
            for entry in entries(current, kind) {
                let targets = rates_per_target.remove(&(file_system.as_str(), entry.id.as_str()));
                rows.push(texts.row_with_details(entry, targets.unwrap_or_default()));
            }
            window.file_systems.insert(file_system.clone(), Ranking { total: current.total.into(), rows });
        }
        window
    }

    /// Returns a target's ranking in which a parallel job has one row, whatever the format of the job ids is.
    pub(crate) fn ranking_of_whole_jobs(&self, target: &str) -> Option<&Ranking> {
        self.whole_jobs.get(target).or_else(|| self.targets.get(target))
    }

    pub(crate) fn ranking(&self, place: Place<'_>) -> Option<&Ranking> {
        match place {
            Place::FileSystem(name) => self.file_systems.get(name),
            Place::Target(name) => self.targets.get(name),
        }
    }
}

fn entries(current: &CurrentRates, kind: ActorKind) -> &[ActorRates] {
    if kind == ActorKind::User { &current.users } else { &current.top }
}

/// Stores each text once. The same ids occur on most targets of a server.
#[derive(Default)]
struct SharedTexts(HashSet<Arc<str>>);

impl SharedTexts {
    fn share(&mut self, text: &str) -> Arc<str> {
        self.0.get(text).cloned().unwrap_or_else(|| {
            let shared = Arc::<str>::from(text);
            self.0.insert(shared.clone());
            shared
        })
    }

    fn ranking(&mut self, total: Rates, entries: &[ActorRates]) -> Ranking {
        Ranking { total, rows: entries.iter().map(|entry| self.row(entry)).collect() }
    }

    fn row_with_details(&mut self, entry: &ActorRates, targets: Vec<(Arc<str>, Rates)>) -> Row {
        let operations = entry.by_operation.iter().flatten();
        let operations = operations.map(|(name, rate)| (self.share(name), *rate as f32)).collect();
        Row { details: Some(Details::new(operations, targets, entry.rates.into()).into()), ..self.row(entry) }
    }

    fn row(&mut self, entry: &ActorRates) -> Row {
        Row {
            id: self.share(if entry.id.is_empty() { EMPTY_JOB_ID } else { &entry.id }),
            rates: entry.rates.into(),
            user: entry.user.as_ref().and_then(|user| user.parse().ok()),
            details: None,
        }
    }
}

impl Server {
    pub(crate) fn activity(&self, kind: ActorKind) -> &Activity {
        if kind == ActorKind::Client { &self.clients } else { &self.jobs }
    }

    /// Returns the latest rates unless they are stale.
    pub(crate) fn current_window(&self, kind: ActorKind) -> Option<&Window> {
        if self.is_fresh(kind.source()) { self.activity(kind).latest(kind) } else { None }
    }
}

impl Site {
    /// Returns the actors that are currently among the busiest of a server.
    pub(crate) fn current_actors(&self, kind: ActorKind) -> impl Iterator<Item = Actor> {
        let windows = self.servers.values().filter_map(|server| server.current_window(kind));
        let rows = windows.flat_map(|window| window.file_systems.values()).flat_map(|ranking| &ranking.rows);
        rows.map(|row| &row.id).collect::<BTreeSet<_>>().into_iter().map(move |id| kind.actor(id))
    }
}
