//! The recent rankings of jobs, users and clients on one server.

mod reading;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use self::reading::{Current, Entry, Reading, TargetReading};
use super::target::split_name;
use super::{Server, Site};
use crate::activity::history::{Place, overlap_seconds};
use crate::activity::ranking::{Details, Ranking, Row};
use crate::activity::{Actor, ActorKind, EMPTY_JOB_ID};

/// How long a window is kept. By then, the other servers have reported the same minutes.
pub const KEPT_SECONDS: u64 = 200;

/// The load between two readings of an observer.
#[derive(Debug)]
pub struct Window {
    kind: ActorKind,
    pub time: Range<u64>,
    pub targets: BTreeMap<Arc<str>, Ranking>,
    /// The sums over this server's targets.
    pub file_systems: BTreeMap<String, Ranking>,
}

/// The state of the `jobs` or `clients` source.
#[derive(Debug, Default)]
pub struct Activity {
    /// The parts of the latest reading that are not in a window.
    targets: Vec<TargetReading>,
    read_at: u64,
    /// Oldest first.
    windows: Vec<Arc<Window>>,
}

impl Activity {
    /// Adds a reading of `source` that was taken at `read_at`, `seconds` after the previous one that we received.
    pub fn next(&self, source: &str, mut reading: Reading, read_at: u64, seconds: Option<f64>) -> Self {
        if reading.file_systems.is_some() {
            reading.targets.iter_mut().for_each(|target| target.busiest = Vec::new());
        } else if let Some(seconds) = seconds {
            reading.compute_rates(&self.targets, seconds);
        }
        let mut windows = self.windows.clone();
        windows.retain(|window| (read_at.saturating_sub(KEPT_SECONDS)..read_at).contains(&window.time.end));
        if let Some(current) = reading.targets.iter().find_map(|target| target.current.as_ref()) {
            let time = read_at.saturating_sub(current.seconds.round().max(1.0) as u64)..read_at;
            let kinds = ActorKind::ALL.into_iter().filter(|kind| kind.source() == source);
            windows.extend(kinds.map(|kind| Window::new(kind, time.clone(), &reading).into()));
        }
        reading.targets.iter_mut().for_each(|target| target.current = None);
        Self { targets: reading.targets, read_at, windows }
    }

    /// Returns the window of the latest reading, if that reading had rates.
    pub fn latest(&self, kind: ActorKind) -> Option<&Window> {
        self.windows
            .iter()
            .find(|window| window.kind == kind && window.time.end == self.read_at)
            .map(Arc::as_ref)
    }

    /// Returns the window before the latest one.
    pub fn previous(&self, kind: ActorKind) -> Option<&Window> {
        self.windows
            .iter()
            .rfind(|window| window.kind == kind && window.time.end < self.read_at)
            .map(Arc::as_ref)
    }

    /// Returns the windows that overlap `range`, with weights that add up to 1. While the source `is_fresh`, its
    /// latest rates stand in for the time that it has not reported yet.
    pub fn during(&self, kind: ActorKind, range: &Range<u64>, is_fresh: bool) -> Vec<(&Window, f32)> {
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
    pub fn connected(&self, target: &str) -> Option<f64> {
        self.targets.iter().find(|one| one.target == target)?.clients
    }
}

impl Window {
    fn new(kind: ActorKind, time: Range<u64>, reading: &Reading) -> Self {
        let mut window = Self { kind, time, targets: BTreeMap::new(), file_systems: BTreeMap::new() };
        let mut texts = SharedTexts::default();
        let mut targets_of_actors = HashMap::<(&str, &str), Vec<_>>::new();
        for target in &reading.targets {
            let Some((current, (_, file_system))) = target.current.as_ref().zip(split_name(&target.target))
            else {
                continue;
            };
            let name = texts.share(&target.target);
            for entry in entries(current, kind) {
                targets_of_actors
                    .entry((file_system, &entry.id))
                    .or_default()
                    .push((name.clone(), entry.rates));
            }
            let rows = entries(current, kind).iter().map(|entry| texts.row(entry)).collect();
            window.targets.insert(name, Ranking { total: current.total, rows });
        }
        for (file_system, current) in reading.file_systems.iter().flatten() {
            let mut rows = Vec::new();
            for entry in entries(current, kind) {
                let operations =
                    entry.by_operation.iter().map(|(name, rate)| (texts.share(name), *rate)).collect();
                let targets =
                    targets_of_actors.remove(&(file_system.as_str(), entry.id.as_str())).unwrap_or_default();
                rows.push(Row {
                    details: Some(Details::new(operations, targets, entry.rates).into()),
                    ..texts.row(entry)
                });
            }
            window.file_systems.insert(file_system.clone(), Ranking { total: current.total, rows });
        }
        window
    }

    pub fn ranking(&self, place: Place<'_>) -> Option<&Ranking> {
        match place {
            Place::FileSystem(name) => self.file_systems.get(name),
            Place::Target(name) => self.targets.get(name),
        }
    }
}

fn entries(current: &Current, kind: ActorKind) -> &[Entry] {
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

    fn row(&mut self, entry: &Entry) -> Row {
        Row {
            id: self.share(if entry.id.is_empty() { EMPTY_JOB_ID } else { &entry.id }),
            rates: entry.rates,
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
        self.activity(kind).latest(kind).filter(|_| self.is_fresh(kind.source()))
    }
}

impl Site {
    /// Returns the actors that are currently among the busiest of a server.
    pub fn current_actors(&self, kind: ActorKind) -> impl Iterator<Item = Actor> {
        let windows = self.servers.values().filter_map(|server| server.current_window(kind));
        let rows = windows.flat_map(|window| window.file_systems.values()).flat_map(|ranking| &ranking.rows);
        rows.map(|row| &row.id).collect::<BTreeSet<_>>().into_iter().map(move |id| kind.actor(id))
    }
}
