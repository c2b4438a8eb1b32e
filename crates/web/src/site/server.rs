//! The state of a server, as reported by its observer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_observer_api::cluster::Pacemaker;
use coordinatool_observer_api::host::Host;
use coordinatool_observer_api::kernel::Kernel;
use coordinatool_observer_api::network::{ConnectionOwner, DEACTIVATED, Network};
use coordinatool_observer_api::probe::Probe;
use coordinatool_observer_api::quotas::Quotas;
use coordinatool_observer_api::report::{ObserverReport, Problems, SourceReport};
use coordinatool_observer_api::storage::Storage;
use coordinatool_observer_api::targets::{Backlog, Pools, Restriction, Targets};
use coordinatool_observer_api::{disks, source_name};
use serde_json::from_str;
use serde_json::value::RawValue;

use super::ConnectionState;
use super::activity::Activity;
use super::interval::{Disks, Period, QueueWait, TcpSegments};
use super::storage::Components;
use super::target::{MountState, Target, split_name};
use crate::metrics::ObjectKind;
use crate::time::span;

/// Age at which the reading of a source with a 10 s period counts as stale.
const STALE_AFTER_SECONDS: u64 = 35;
/// The sources that the observer reads at least every 10 seconds.
const FREQUENT_SOURCES: [&str; 6] = [
    source_name::HOST,
    source_name::TARGETS,
    source_name::DISKS,
    source_name::NETWORK,
    source_name::KERNEL,
    source_name::PROBE,
];

/// The state of a host with an observer, which is usually a server. Data that changes rarely is shared with
/// earlier states through `Arc`.
#[derive(Debug, Clone, Default)]
pub struct Server {
    pub(crate) connection: ConnectionState,
    /// Whether the last poll failed because the TLS settings of the observer and the web UI do not match.
    pub(crate) has_tls_mismatch: bool,
    /// The Unix time of the observer's last response.
    pub(crate) responded_at: u64,
    /// The status of each source, by source name.
    pub(crate) sources: BTreeMap<String, Source>,
    pub(crate) host: Host,
    /// CPU usage, from 0 to 1.
    pub(crate) cpu: Option<f64>,
    pub(crate) queue_waits: Arc<[QueueWait]>,
    pub(crate) targets: BTreeMap<String, Arc<Target>>,
    /// The Unix time at which the observer read `targets`.
    pub(crate) targets_read_at: u64,
    pub(crate) disks: Arc<Disks>,
    /// The targets that the MDTs of this server avoid.
    pub(crate) restrictions: Arc<[Restriction]>,
    pub(crate) backlogs: Arc<[Backlog]>,
    pub(crate) pools: Pools,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) has_mgs: bool,
    /// The file systems whose MGS runs on this server.
    pub(crate) mgs_of: Vec<String>,
    pub(crate) jobs: Arc<Activity>,
    pub(crate) clients: Arc<Activity>,
    pub(crate) network: Arc<Network>,
    pub(crate) tcp_segments: Option<TcpSegments>,
    /// By target name.
    pub(crate) lost_connections: Arc<BTreeMap<String, LostConnection>>,
    pub(crate) storage: Arc<Storage>,
    /// The storage components, by source name.
    pub(crate) components: BTreeMap<String, Arc<Components>>,
    pub(crate) pacemaker: Arc<Pacemaker>,
    pub(crate) kernel: Arc<Kernel>,
    pub(crate) probe: Arc<Probe>,
    /// The file systems that this client has probed. A file system stays in the set after the client unmounts
    /// it, so that the missing probe is noticed.
    pub(crate) probed_file_systems: BTreeSet<String>,
}

/// A connection that cannot carry requests from this host to a target.
#[derive(Debug)]
pub(crate) struct LostConnection {
    /// The time of the first reading that showed the connection as lost. All later readings have shown the
    /// same.
    pub since: u64,
    pub owner: ConnectionOwner,
    /// An administrator has deactivated the connection.
    pub is_deactivated: bool,
}

/// When a reading was taken.
#[derive(Debug, Clone, Copy)]
struct ReadingTime {
    /// Unix time.
    at: u64,
    /// `None` after a gap in the readings or a reboot, across which no rates are computed.
    seconds_since_previous: Option<f64>,
}

impl ReadingTime {
    /// Returns the period since the previous reading, if rates can be computed across it.
    fn period(self) -> Option<Period> {
        Some(Period { from: self.at.saturating_sub(self.seconds_since_previous? as u64), to: self.at })
    }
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
    pub(crate) fn lasting_problem(&self) -> Option<&String> {
        if self.failed_readings > 1 { self.problems.first() } else { None }
    }

    /// Returns the status after a response. `problems` stays as it is until there is a new reading.
    fn next(&self, reported: &SourceReport<&RawValue>) -> Self {
        let stuck = match reported.reading_seconds.map(|seconds| seconds as u64) {
            Some(seconds) if seconds > STALE_AFTER_SECONDS => {
                Some(format!("the read has been blocked for {}", span(seconds)))
            }
            _ => reported.problem.clone(),
        };
        Self {
            uptime_ms: reported.uptime_ms,
            age: reported.age_seconds.map(|age| age as u64),
            stuck,
            ..self.clone()
        }
    }

    /// Stores the problems of a new reading.
    fn set_problems(&mut self, problems: Vec<String>) {
        self.failed_readings = if problems.is_empty() { 0 } else { self.failed_readings.saturating_add(1) };
        self.problems = problems;
    }

    /// Returns the time between two readings, or `None` after a reboot. It uses the observer's clock, because
    /// the time of our poll says little about when a reading was taken.
    fn seconds_since(&self, before: &Self) -> Option<f64> {
        Some(self.uptime_ms?.checked_sub(before.uptime_ms?)? as f64 / 1000.0)
    }
}

/// Returns the busy fraction of the CPU ticks between two readings.
fn cpu_usage(before: &Host, now: &Host) -> Option<f64> {
    let [busy_before, total_before] = before.cpu_ticks?;
    let [busy, total] = now.cpu_ticks?;
    Some(busy.checked_sub(busy_before)? as f64 / total.checked_sub(total_before)? as f64)
}

impl Server {
    /// Returns the new state of the server `name` after a response from its observer.
    ///
    /// # Errors
    /// Fails if the response is not valid observer JSON.
    pub fn next(&self, name: &str, response: &[u8], now: u64) -> serde_json::Result<Self> {
        let report: ObserverReport<&RawValue> = serde_json::from_slice(response)?;
        let mut next = Self {
            connection: ConnectionState::Responding,
            has_tls_mismatch: false,
            responded_at: now,
            sources: BTreeMap::new(),
            ..self.clone()
        };

        for (name_of_source, reported) in report.sources {
            let before = self.sources.get(&name_of_source).cloned().unwrap_or_default();
            let mut source = before.next(&reported);

            // The observer repeats a reading until it has a new one, which then has another `uptime_ms`.
            if let Some(facts) = reported.facts
                && source.uptime_ms != before.uptime_ms
            {
                source.set_problems(from_str::<Problems>(facts.get())?.problems);
                let follows_gap = !self.is_fresh(&name_of_source);
                let time = ReadingTime {
                    at: now.saturating_sub(source.age.unwrap_or(0)),
                    seconds_since_previous: if follows_gap { None } else { source.seconds_since(&before) },
                };
                next.store_reading(name, &name_of_source, facts.get(), time)?;
            }
            next.sources.insert(name_of_source, source);
        }

        // A plugin or the probe may have been removed from the observer. Drop their old data.
        next.components.retain(|source, _| next.sources.contains_key(source));
        if !next.sources.contains_key(source_name::PROBE) {
            next.probe = Arc::default();
            next.probed_file_systems.clear();
        }
        Ok(next)
    }

    /// Parses and stores `json`, a new reading of `source` on the host `server`. Ignores an unknown source,
    /// which a newer observer can report.
    fn store_reading(
        &mut self,
        server: &str,
        source: &str,
        json: &str,
        time: ReadingTime,
    ) -> serde_json::Result<()> {
        let ReadingTime { at, seconds_since_previous: seconds } = time;
        match source {
            source_name::HOST => self.store_host(from_str(json)?, time),
            source_name::TARGETS => self.store_targets(from_str(json)?, server, time),
            source_name::DISKS => self.store_disks(from_str(json)?, time),
            source_name::USAGE => self.quotas = from_str(json)?,
            source_name::JOBS => self.jobs = self.jobs.next(source, from_str(json)?, at, seconds).into(),
            source_name::CLIENTS => {
                self.clients = self.clients.next(source, from_str(json)?, at, seconds).into()
            }
            source_name::NETWORK => self.store_network(from_str(json)?, time),
            source_name::STORAGE => self.storage = from_str(json)?,
            source_name::CLUSTER => self.pacemaker = from_str(json)?,
            source_name::KERNEL => self.kernel = from_str(json)?,
            source_name::PROBE => self.store_probe(from_str(json)?),
            _ => {}
        }

        // Besides its lists of devices and pools, `storage` has components in the same format as a plugin.
        if source == source_name::STORAGE || source.starts_with(source_name::PLUGIN_PREFIX) {
            self.components.insert(source.to_owned(), from_str(json)?);
        }
        Ok(())
    }

    fn store_host(&mut self, host: Host, time: ReadingTime) {
        self.cpu = cpu_usage(&self.host, &host);
        self.queue_waits = match time.period() {
            Some(period) => QueueWait::between(&self.host, &host, period).into(),
            None => Arc::default(),
        };
        self.host = host;
    }

    fn store_disks(&mut self, disks: disks::Disks, time: ReadingTime) {
        let components = self.components.get(source_name::STORAGE).map(Arc::as_ref);
        self.disks = Arc::new(match time.seconds_since_previous {
            Some(_) => self.disks.next(disks, time.at, components),
            None => Disks::first(disks, time.at),
        });
    }

    fn store_network(&mut self, network: Network, time: ReadingTime) {
        let mut lost = BTreeMap::new();
        for connection in &network.disconnected {
            let since = match (self.lost_connections.get(&connection.target), time.seconds_since_previous) {
                (Some(before), Some(_)) => before.since,
                _ => time.at,
            };
            let is_deactivated = connection.state == DEACTIVATED;
            lost.insert(
                connection.target.clone(),
                LostConnection { since, owner: connection.owner, is_deactivated },
            );
        }
        self.lost_connections = lost.into();
        self.tcp_segments =
            time.period().and_then(|period| TcpSegments::between(&self.network, &network, period));
        self.network = network.into();
    }

    fn store_probe(&mut self, probe: Probe) {
        let file_systems = probe.targets.iter().filter_map(|result| split_name(&result.target));
        self.probed_file_systems.extend(file_systems.map(|(_, file_system)| file_system.to_owned()));
        self.probe = probe.into();
    }

    fn store_targets(&mut self, reported: Targets, server: &str, time: ReadingTime) {
        let ReadingTime { at: read_at, seconds_since_previous: seconds } = time;
        let before = std::mem::take(&mut self.targets);
        let is_first_reading = self.targets_read_at == 0;
        for mut target in reported.targets.into_iter().filter_map(Target::new) {
            let name = target.name().to_owned();
            target.appeared_at = match before.get(&name) {
                Some(before) => before.appeared_at,
                None if is_first_reading => None,
                None => Some(read_at),
            };

            let before = before.get(&name).map(Arc::as_ref).zip(seconds);
            let since = before.map_or(read_at, |(before, _)| before.since);
            let mut target =
                Target { server: server.to_owned(), since, read_at, state: MountState::Mounted, ..target };
            target.measure(before, self.clients.connected(&name));
            self.targets.insert(name, target.into());
        }
        self.targets_read_at = read_at;
        self.has_mgs = reported.has_mgs;
        self.mgs_of = reported.mgs_of;
        self.backlogs = reported.backlogs.into();
        self.restrictions = reported.restrictions.into();
        self.pools = reported.pools;
    }

    /// Returns the file system of each target that the server last reported, followed by the file systems
    /// that the server probes.
    pub(crate) fn file_systems(&self) -> impl Iterator<Item = &str> {
        let of_targets = self.targets.values().map(|target| &target.file_system);
        of_targets.chain(&self.probed_file_systems).map(String::as_str)
    }

    /// Returns the Unix time of the latest reading of `source`, or 0 if there is none.
    pub(crate) fn read_at(&self, source: &str) -> u64 {
        let age = self.sources.get(source).and_then(|source| source.age);
        age.map_or(0, |age| self.responded_at.saturating_sub(age))
    }

    /// Returns whether the last poll of the observer has failed.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self.connection, ConnectionState::Lost(_))
    }

    /// Returns the age of a source's reading in seconds. It keeps growing while the observer is silent.
    pub(crate) fn age(&self, source: &Source, now: u64) -> Option<u64> {
        Some(source.age?.saturating_add(now.saturating_sub(self.responded_at)))
    }

    /// Returns whether the observer is responding and the latest reading of `source` is recent enough to
    /// count as current.
    pub(crate) fn is_fresh(&self, source: &str) -> bool {
        let oldest =
            if FREQUENT_SOURCES.contains(&source) { STALE_AFTER_SECONDS } else { 6 * STALE_AFTER_SECONDS };
        self.connection == ConnectionState::Responding
            && self.sources.get(source).and_then(|source| source.age).is_some_and(|age| age <= oldest)
    }

    /// Returns the current value of a metric of [`ObjectKind::Server`].
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        match name {
            _ if !self.is_fresh(source_name::HOST) => None,
            "cpu" => self.cpu,
            "memory" => self.host.memory_used,
            _ => self.host.load,
        }
    }

    pub(crate) fn values(&self) -> Vec<f32> {
        ObjectKind::Server.values(|name| self.metric(name))
    }
}
