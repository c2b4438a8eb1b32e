//! The state of a server, as reported by its observer.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::from_str;

use super::ConnectionState;
use super::activity::Activity;
use super::interval::Disks;
use super::quotas::Quotas;
use super::report::{Host, Network, Pacemaker, Pools, Problems, Report, Restriction, Storage, Targets};
use super::storage::{self, Components};
use super::target::{State, Target};
use crate::metrics::Kind;
use crate::time::span;

/// Age at which the reading of a source with a 10 s period counts as stale.
const STALE_AFTER_SECONDS: u64 = 35;

/// The state of a server. Data that changes rarely is shared with earlier states through `Arc`.
#[derive(Debug, Clone, Default)]
pub struct Server {
    pub(crate) contact: ConnectionState,
    /// The Unix time of the observer's last response.
    pub(crate) responded_at: u64,
    /// The status of each source, by source name.
    pub(crate) sources: BTreeMap<String, Source>,
    pub(crate) host: Host,
    /// CPU usage, from 0 to 1.
    pub(crate) cpu: Option<f64>,
    pub(crate) targets: BTreeMap<String, Arc<Target>>,
    /// The Unix time at which the observer read `targets`.
    pub(crate) targets_read_at: u64,
    pub(crate) disks: Arc<Disks>,
    /// The targets that the MDTs of this server avoid.
    pub(crate) restrictions: Arc<[Restriction]>,
    pub(crate) pools: Pools,
    pub(crate) quotas: Arc<Quotas>,
    /// The file systems whose MGS runs on this server.
    pub(crate) mgs_of: Vec<String>,
    pub(crate) jobs: Arc<Activity>,
    pub(crate) clients: Arc<Activity>,
    pub(crate) network: Arc<Network>,
    pub(crate) storage: Arc<Storage>,
    /// The storage components, by source name.
    pub(crate) components: BTreeMap<String, Arc<Components>>,
    pub(crate) pacemaker: Arc<Pacemaker>,
}

/// The status of one observer source.
#[derive(Debug, Clone, Default)]
pub(crate) struct Source {
    uptime_ms: Option<u64>,
    /// Age of the reading in seconds, at the time of the observer's response.
    pub age: Option<u64>,
    /// The error or timeout that prevents a new reading.
    pub stuck: Option<String>,
    /// Errors for the parts of the source that could not be read.
    pub problems: Vec<String>,
    /// Number of consecutive readings that had `problems`.
    failed_readings: u32,
}

impl Source {
    /// Returns a problem if at least two consecutive readings had one. A single failure is normal while a
    /// target or LNet stops.
    pub fn lasting_problem(&self) -> Option<&String> {
        self.problems.first().filter(|_| self.failed_readings > 1)
    }
}

impl Server {
    /// Returns the new state of the server `name` after a response from its observer.
    ///
    /// # Errors
    /// Fails if the response is not valid observer JSON.
    pub fn next(&self, name: &str, answer: &[u8], now: u64) -> serde_json::Result<Self> {
        let mut next =
            Self { contact: ConnectionState::Responding, sources: BTreeMap::new(), ..self.clone() };
        next.responded_at = now;
        for (part, reported) in serde_json::from_slice::<Report<'_>>(answer)?.sources {
            let before = self.sources.get(&part).cloned().unwrap_or_default();
            let waiting = reported
                .reading_seconds
                .map(|seconds| seconds as u64)
                .filter(|seconds| *seconds > STALE_AFTER_SECONDS);
            let mut source = Source {
                uptime_ms: reported.uptime_ms,
                age: reported.age_seconds.map(|age| age as u64),
                stuck: waiting
                    .map(|seconds| format!("the read has been blocked for {}", span(seconds)))
                    .or(reported.problem),
                problems: before.problems,
                failed_readings: before.failed_readings,
            };
            if let Some(facts) = reported.facts.filter(|_| reported.uptime_ms != before.uptime_ms) {
                // Use the observer's clock for rates, because the time of our poll says little about when the
                // reading was taken.
                let elapsed = reported
                    .uptime_ms
                    .zip(before.uptime_ms)
                    .and_then(|(now, before)| now.checked_sub(before));
                let seconds = elapsed.filter(|_| self.is_fresh(&part)).map(|elapsed| elapsed as f64 / 1000.0);
                source.problems = from_str::<Problems>(facts.get())?.problems;
                source.failed_readings =
                    if source.problems.is_empty() { 0 } else { before.failed_readings.saturating_add(1) };
                let read_at = now.saturating_sub(source.age.unwrap_or(0));
                match part.as_str() {
                    "host" => next.take_host(from_str(facts.get())?),
                    "targets" => next.take_targets(from_str(facts.get())?, name, read_at, seconds),
                    "disks" => {
                        next.disks =
                            self.disks.next(from_str(facts.get())?, read_at, seconds.is_some()).into()
                    }
                    "usage" => next.quotas = from_str(facts.get())?,
                    "jobs" | "clients" => {
                        let activity = if part == "jobs" { &mut next.jobs } else { &mut next.clients };
                        *activity = activity.next(&part, from_str(facts.get())?, read_at, seconds).into();
                    }
                    "network" => next.network = from_str(facts.get())?,
                    "storage" => next.storage = from_str(facts.get())?,
                    "cluster" => next.pacemaker = from_str(facts.get())?,
                    _ => {}
                }
                if part == storage::LINUX_SOURCE || part.starts_with(storage::PLUGIN_PREFIX) {
                    next.components.insert(part.clone(), from_str(facts.get())?);
                }
            }
            next.sources.insert(part, source);
        }
        next.components.retain(|source, _| next.sources.contains_key(source));
        Ok(next)
    }

    fn take_host(&mut self, host: Host) {
        let ticks = |part: usize| Some(host.cpu_ticks?[part].checked_sub(self.host.cpu_ticks?[part])? as f64);
        self.cpu = ticks(0).zip(ticks(1)).map(|(busy, all)| busy / all);
        self.host = host;
    }

    fn take_targets(&mut self, reported: Targets, server: &str, read_at: u64, seconds: Option<f64>) {
        let before = std::mem::take(&mut self.targets);
        for target in reported.targets.into_iter().filter_map(Target::new) {
            let name = target.name().to_owned();
            let before = before.get(&name).map(Arc::as_ref).zip(seconds);
            let since = before.map_or(read_at, |(before, _)| before.since);
            let mut target =
                Target { server: server.to_owned(), since, read_at, state: State::Mounted, ..target };
            target.measure(before, self.clients.connected(&name));
            self.targets.insert(name, target.into());
        }
        self.targets_read_at = read_at;
        self.mgs_of = reported.mgs_of;
        self.restrictions = reported.restrictions.into();
        self.pools = reported.pools;
    }

    /// Returns the age of a source's reading in seconds. It keeps growing while the observer is silent.
    pub(crate) fn age(&self, source: &Source, now: u64) -> Option<u64> {
        Some(source.age?.saturating_add(now.saturating_sub(self.responded_at)))
    }

    /// Returns whether the observer is responding and the latest reading of `source` is recent enough to
    /// count as current.
    pub(crate) fn is_fresh(&self, source: &str) -> bool {
        let oldest = if matches!(source, "host" | "targets" | "disks" | "network") {
            STALE_AFTER_SECONDS
        } else {
            6 * STALE_AFTER_SECONDS
        };
        self.contact == ConnectionState::Responding
            && self.sources.get(source).and_then(|source| source.age).is_some_and(|age| age <= oldest)
    }

    /// Returns the current value of a metric of [`Kind::Server`].
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        match name {
            _ if !self.is_fresh("host") => None,
            "cpu" => self.cpu,
            "memory" => self.host.memory_used,
            _ => self.host.load,
        }
    }

    pub(crate) fn values(&self) -> Vec<f32> {
        Kind::Server.values(|name| self.metric(name))
    }
}
