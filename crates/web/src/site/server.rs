//! A server, as its observer tells of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::from_str;

use super::Contact;
use super::activity::Activity;
use super::report::{Host, Network, Pacemaker, Problems, Report, Storage, Targets};
use super::storage::{self, Components};
use super::target::{State, Target};
use crate::figures::Kind;
use crate::time::span;

/// Seconds after which a reading of what is read every ten seconds is not what is.
const STALE: u64 = 35;

/// A server. What is read seldom is shared with its earlier states.
#[derive(Debug, Clone, Default)]
pub struct Server {
    pub(crate) contact: Contact,
    /// By the name of the source.
    pub(crate) sources: BTreeMap<String, Source>,
    pub(crate) host: Host,
    /// From 0 to 1.
    pub(crate) cpu: Option<f64>,
    pub(crate) targets: BTreeMap<String, Arc<Target>>,
    /// When the observer read `targets`, in seconds since 1970.
    pub(crate) targets_read_at: u64,
    /// File systems whose MGS it runs.
    pub(crate) mgs_of: Vec<String>,
    pub(crate) jobs: Arc<Activity>,
    pub(crate) clients: Arc<Activity>,
    pub(crate) network: Arc<Network>,
    pub(crate) storage: Arc<Storage>,
    /// By the name of the source.
    pub(crate) components: BTreeMap<String, Arc<Components>>,
    pub(crate) pacemaker: Arc<Pacemaker>,
}

/// How the reading of one source goes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Source {
    uptime_ms: Option<u64>,
    /// In seconds, when the observer answered.
    pub age: Option<u64>,
    /// Why there is nothing new.
    pub stuck: Option<String>,
    /// What was left out.
    pub problems: Vec<String>,
    /// How many readings in a row had `problems`.
    failed_readings: u32,
}

impl Source {
    /// A problem that has outlasted one reading. A single failure is normal while a target or LNet stops.
    pub fn lasting_problem(&self) -> Option<&String> {
        self.problems.first().filter(|_| self.failed_readings > 1)
    }
}

impl Server {
    /// The server of this name after an answer of its observer.
    ///
    /// # Errors
    /// When that is not what an observer says.
    pub fn next(&self, name: &str, answer: &[u8], now: u64) -> serde_json::Result<Self> {
        let mut next = Self { contact: Contact::Answers, sources: BTreeMap::new(), ..self.clone() };
        for (part, told) in serde_json::from_slice::<Report<'_>>(answer)?.sources {
            let before = self.sources.get(&part).cloned().unwrap_or_default();
            let waiting =
                told.reading_seconds.map(|seconds| seconds as u64).filter(|seconds| *seconds > STALE);
            let mut source = Source {
                uptime_ms: told.uptime_ms,
                age: told.age_seconds.map(|age| age as u64),
                stuck: waiting.map(|seconds| format!("no answer for {}", span(seconds))).or(told.problem),
                problems: before.problems,
                failed_readings: before.failed_readings,
            };
            if let Some(facts) = told.facts.filter(|_| told.uptime_ms != before.uptime_ms) {
                // By the observer's clock: when we happen to ask says little about when it read.
                let elapsed =
                    told.uptime_ms.zip(before.uptime_ms).and_then(|(now, before)| now.checked_sub(before));
                let seconds = elapsed.filter(|_| self.is_fresh(&part)).map(|elapsed| elapsed as f64 / 1000.0);
                source.problems = from_str::<Problems>(facts.get())?.problems;
                source.failed_readings =
                    if source.problems.is_empty() { 0 } else { before.failed_readings.saturating_add(1) };
                match part.as_str() {
                    "host" => next.take_host(from_str(facts.get())?),
                    "targets" => {
                        next.take_targets(
                            from_str(facts.get())?,
                            name,
                            now.saturating_sub(source.age.unwrap_or(0)),
                            seconds,
                        );
                    }
                    "jobs" => next.jobs = self.jobs.next(from_str(facts.get())?, seconds).into(),
                    "clients" => next.clients = self.clients.next(from_str(facts.get())?, seconds).into(),
                    "network" => next.network = from_str(facts.get())?,
                    "storage" => next.storage = from_str(facts.get())?,
                    "cluster" => next.pacemaker = from_str(facts.get())?,
                    _ => {}
                }
                if part == storage::LINUX || part.starts_with(storage::PLUGIN) {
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

    fn take_targets(&mut self, told: Targets, server: &str, read_at: u64, seconds: Option<f64>) {
        let before = std::mem::take(&mut self.targets);
        for target in told.targets.into_iter().filter_map(Target::new) {
            let name = target.name().to_owned();
            let before = before.get(&name).map(Arc::as_ref).zip(seconds);
            let since = before.map_or(read_at, |(before, _)| before.since);
            let mut target =
                Target { server: server.to_owned(), since, read_at, state: State::Mounted, ..target };
            target.measure(before, self.clients.connected(&name));
            self.targets.insert(name, target.into());
        }
        self.targets_read_at = read_at;
        self.mgs_of = told.mgs_of;
    }

    /// Whether what a source said last can be taken for what is.
    pub(crate) fn is_fresh(&self, source: &str) -> bool {
        let oldest = if matches!(source, "host" | "targets" | "network") { STALE } else { 6 * STALE };
        self.contact == Contact::Answers
            && self.sources.get(source).and_then(|source| source.age).is_some_and(|age| age <= oldest)
    }

    /// A figure of [`Kind::Server`].
    pub(crate) fn figure(&self, name: &str) -> Option<f64> {
        match name {
            _ if !self.is_fresh("host") => None,
            "cpu" => self.cpu,
            "memory" => self.host.memory_used,
            _ => self.host.load,
        }
    }

    pub(crate) fn values(&self) -> Vec<f32> {
        Kind::Server.values(|name| self.figure(name))
    }
}
