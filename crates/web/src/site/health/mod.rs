//! Assesses the health of targets and LNet interfaces from consecutive readings.
//! `docs/reference/web-alerts.md` publishes the rules.
//!
//! An assessment runs after each round of polls. The alert rules and the pages only read its results.

pub(crate) mod burst;
mod episode;
mod packet_loss;
pub(crate) mod peers;
pub(crate) mod probe;
pub(crate) mod queues;
pub(crate) mod reported;
pub(crate) mod slow;
pub(crate) mod stall;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::targets::Pools;

use self::burst::Burst;
use self::peers::PeerGroup;
use self::reported::{ReportedState, ReportedStates};
use self::slow::{Comparison, LatencyCheck, Measure, Sample};
use self::stall::{Stall, StallCheck};
use super::Server;
use super::interval::{DiskInterval, Period, TargetInterval};
use super::target::Target;
use crate::metrics::ObjectKind;
use crate::time::HOUR;

/// This many evictions by one target within [`burst::WINDOW_SECONDS`] are a storm. A crashed client causes
/// only one eviction.
const EVICTION_THRESHOLD: u64 = 10;
/// An interface raises an alert if it has this many failed or dropped messages within
/// [`burst::WINDOW_SECONDS`].
const LNET_ERROR_THRESHOLD: u64 = 50;
/// The usual latency of an unmounted target is kept for this long, so that it survives a failover.
const KEEP_UNMOUNTED_SECONDS: u64 = HOUR;

type Servers = BTreeMap<String, Arc<Server>>;

/// The result of the latest assessment, and the state for the next one.
#[derive(Debug, Clone, Default)]
pub struct Health {
    pub(crate) targets: BTreeMap<String, TargetHealth>,
    /// The states that Lustre itself reports, such as read-only, by target name. A target without such a
    /// state has no entry.
    pub(crate) reported_states: BTreeMap<String, ReportedStates>,
    lasting_states: reported::LastingStates,
    /// By server name and NID.
    pub(crate) lnet_errors: BTreeMap<(String, String), Burst>,
    pub(crate) packet_loss: packet_loss::LossChecks,
    pub(crate) probes: probe::ProbeChecks,
    /// By target name.
    pub(crate) probe_slowdowns: BTreeMap<String, probe::SlowProbe>,
    pub(crate) queues: queues::QueueChecks,
    pub(crate) pools: Pools,
}

impl Health {
    /// Checks the readings that are new since the last call.
    pub fn assess(&mut self, servers: &Servers, now: u64) {
        self.reported_states = reported::find(servers, now);
        self.lasting_states.smooth(&mut self.reported_states, now);
        peers::update_pools(&mut self.pools, servers);

        for (group, members) in peers::groups(readings(servers), &self.pools) {
            let group = Arc::new(group);
            for reading in members {
                let name = reading.target.name();
                let is_deactivated =
                    self.reported_states_of(name).any(|state| state == ReportedState::Deactivated);
                let health = self.targets.entry(name.to_owned()).or_default();
                health.observe(reading, &group, is_deactivated, now);
            }
        }

        // A target that no server has listed in this assessment is unmounted.
        self.targets.retain(|_, target| now.abs_diff(target.seen_at) < KEEP_UNMOUNTED_SECONDS);
        self.targets.values_mut().filter(|target| target.seen_at != now).for_each(TargetHealth::restart);

        self.count_lnet_errors(servers, now);
        packet_loss::assess(&mut self.packet_loss, servers, now);
        probe::assess(&mut self.probes, servers, now);
        self.probe_slowdowns = probe::slowdowns(&self.probes);
        queues::assess(&mut self.queues, servers, now);
    }

    fn count_lnet_errors(&mut self, servers: &Servers, now: u64) {
        let mut before = std::mem::take(&mut self.lnet_errors);
        for (name, server) in servers {
            for interface in &server.network.interfaces {
                let key = (name.clone(), interface.nid.clone());
                let mut burst = before.remove(&key).unwrap_or_default();
                let errors = if server.is_fresh(source_name::NETWORK) { interface.errors() } else { None };
                burst.observe(errors, LNET_ERROR_THRESHOLD, now);
                self.lnet_errors.insert(key, burst);
            }
        }
    }

    /// Returns the names of the targets that are slow or stalled.
    pub fn impaired_targets(&self) -> impl Iterator<Item = &str> {
        self.targets.iter().filter(|(_, target)| target.impairment().is_some()).map(|(name, _)| name.as_str())
    }

    pub(crate) fn impairment(&self, target: &str) -> Option<Impairment> {
        Some(self.targets.get(target)?.impairment()?.1)
    }

    /// [`Site::reported_states_of`](super::Site::reported_states_of) leaves out those that do not matter at this site.
    pub(super) fn reported_states_of(&self, target: &str) -> impl Iterator<Item = ReportedState> {
        self.reported_states
            .get(target)
            .into_iter()
            .flat_map(|reported_states| reported_states.keys().copied())
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Impairment {
    Stalled(Stall),
    Slow(Measure, Comparison),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct TargetHealth {
    server: String,
    seen_at: u64,
    latencies: [LatencyCheck; Measure::ALL.len()],
    stall: StallCheck,
    pub evictions: Burst,
    /// The target's peer group, which includes the target itself.
    pub peers: Arc<PeerGroup>,
}

impl TargetHealth {
    fn observe(&mut self, reading: Reading<'_>, peers: &Arc<PeerGroup>, is_deactivated: bool, now: u64) {
        let target = reading.target;
        if self.server != target.server {
            self.server.clone_from(&target.server);
            self.restart();
        }
        self.seen_at = now;
        self.peers = peers.clone();

        // `interval` is `None` if the target's counters are stale or the target is in recovery. Its load is
        // then treated as unknown.
        let load = reading.interval.and(target.load());
        for (measure, check) in Measure::ALL.into_iter().zip(&mut self.latencies) {
            let sample = reading.latency(measure).map(|(period, latency)| Sample { period, latency, load });
            check.observe(sample, peers.latency(measure, sample.map(|sample| sample.latency)), now);
        }

        let mdts_send_statfs = target.kind == ObjectKind::Ost && !is_deactivated && peers.receives_statfs();
        self.stall.observe(reading.interval, reading.disk, mdts_send_statfs, now);
        self.evictions.observe(reading.interval.and(target.facts.evictions), EVICTION_THRESHOLD, now);
    }

    /// Discards the findings about a mount that has ended.
    fn restart(&mut self) {
        self.latencies.iter_mut().for_each(LatencyCheck::restart);
        self.stall = StallCheck::default();
        self.evictions = Burst::default();
    }

    pub(crate) fn latency(&self, measure: Measure) -> &LatencyCheck {
        &self.latencies[measure as usize]
    }

    /// Returns the onset and the evidence if the target is stalled or slow.
    pub(crate) fn impairment(&self) -> Option<(u64, Impairment)> {
        if let Some((since, stall)) = self.stall.stalled() {
            return Some((since, Impairment::Stalled(stall)));
        }
        Measure::ALL.into_iter().find_map(|measure| {
            let (since, comparison) = self.latency(measure).slow()?;
            Some((since, Impairment::Slow(measure, comparison)))
        })
    }
}

/// A target with its latest intervals, unless they are stale.
#[derive(Debug, Clone, Copy)]
struct Reading<'a> {
    target: &'a Target,
    interval: Option<&'a TargetInterval>,
    disk: Option<&'a DiskInterval>,
}

impl Reading<'_> {
    fn latency(&self, measure: Measure) -> Option<(Period, f64)> {
        let (period, timing) = match (measure, self.target.kind) {
            (Measure::Read, ObjectKind::Ost) => {
                self.interval.map(|interval| (interval.period, interval.reads))
            }
            (Measure::Write, ObjectKind::Ost) => {
                self.interval.map(|interval| (interval.period, interval.writes))
            }
            (Measure::Metadata, ObjectKind::Mdt) => {
                self.interval.map(|interval| (interval.period, interval.metadata))
            }
            (Measure::Disk, _) => self.disk.map(|disk| (disk.period, disk.timing)),
            _ => None,
        }?;
        Some((period, timing.significant_mean()?))
    }
}

/// Returns one reading per target. After a failover two servers list the target, and the newer mount counts.
fn readings(servers: &Servers) -> impl Iterator<Item = Reading<'_>> {
    let mut newest = HashMap::<&str, Reading<'_>>::new();
    for server in servers.values() {
        let are_targets_fresh = server.is_fresh(source_name::TARGETS);
        let are_disks_fresh = server.is_fresh(source_name::DISKS);
        for (name, target) in &server.targets {
            if newest.get(name.as_str()).is_some_and(|other| other.target.since > target.since) {
                continue;
            }
            // Do not assess a target in recovery, because it delays requests by design.
            let is_assessable = are_targets_fresh && target.recovery().is_none();
            let interval = if is_assessable { target.interval.as_ref() } else { None };
            let disk = if are_disks_fresh { server.disks.intervals.get(name) } else { None };
            newest.insert(name, Reading { target, interval, disk });
        }
    }
    newest.into_values()
}
