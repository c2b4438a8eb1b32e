//! Groups the targets that should be equally fast.

use std::collections::{BTreeSet, HashMap};

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::targets::Pools;

use super::slow::Measure;
use super::{Reading, Servers};
use crate::metrics::ObjectKind;

/// The properties that all targets of a group share.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Class<'a> {
    file_system: &'a str,
    kind: ObjectKind,
    backend: Option<&'a str>,
    flash: Option<bool>,
    pools: BTreeSet<&'a str>,
}

#[derive(Debug, Default)]
pub(crate) struct PeerGroup {
    pub members: Vec<String>,
    /// The OST pools of the members, as `FSNAME.POOL`.
    pub pools: Vec<String>,
    /// The sorted latencies of the busy members, for each [`Measure`].
    latencies: [Vec<f64>; Measure::ALL.len()],
    /// The sorted request rates of the members.
    request_rates: Vec<f64>,
    /// The sorted fractions of used space.
    space_usages: Vec<f64>,
    members_with_statfs: usize,
}

impl PeerGroup {
    fn new(class: &Class<'_>, members: &[Reading<'_>]) -> Self {
        let latencies =
            |measure| sorted(members.iter().filter_map(|member| Some(member.latency(measure)?.1)));
        let intervals = members.iter().filter_map(|member| member.interval);
        Self {
            members: members.iter().map(|member| member.target.name().to_owned()).collect(),
            pools: class.pools.iter().map(|pool| (*pool).to_owned()).collect(),
            latencies: Measure::ALL.map(latencies),
            request_rates: sorted(members.iter().filter_map(|member| member.target.request_rate())),
            space_usages: sorted(members.iter().filter_map(|member| member.target.space_used())),
            members_with_statfs: intervals.filter(|interval| interval.has_statfs).count(),
        }
    }

    /// Returns the median latency of the members other than the one whose latency is `own`.
    pub(crate) fn latency(&self, measure: Measure, own: Option<f64>) -> Option<f64> {
        median_without(&self.latencies[measure as usize], own)
    }

    /// Like [`Self::latency`], for the requests per second.
    pub(crate) fn request_rate(&self, own: f64) -> Option<f64> {
        median_without(&self.request_rates, Some(own))
    }

    /// Like [`Self::latency`], for the fraction of used space.
    pub(crate) fn space_used(&self, own: f64) -> Option<f64> {
        median_without(&self.space_usages, Some(own))
    }

    /// Returns whether at least half of the members receive `statfs` requests. No member receives them while
    /// the MDTs are down.
    pub(crate) fn receives_statfs(&self) -> bool {
        2 * self.members_with_statfs >= self.members.len()
    }
}

/// Returns each group with the readings of its members.
pub(super) fn groups<'a>(
    readings: impl Iterator<Item = Reading<'a>>,
    pools: &'a Pools,
) -> impl Iterator<Item = (PeerGroup, Vec<Reading<'a>>)> {
    let mut pools_by_target = HashMap::<&str, BTreeSet<&str>>::new();
    for (pool, members) in pools {
        for member in members.iter() {
            pools_by_target.entry(member).or_default().insert(pool);
        }
    }
    let mut classes = HashMap::<_, Vec<_>>::new();
    for reading in readings {
        let target = reading.target;
        let class = Class {
            file_system: &target.file_system,
            kind: target.kind,
            backend: target.facts.backend.as_deref(),
            flash: target.facts.flags.flash,
            pools: pools_by_target.remove(target.name()).unwrap_or_default(),
        };
        classes.entry(class).or_default().push(reading);
    }
    classes.into_iter().map(|(class, members)| (PeerGroup::new(&class, &members), members))
}

/// Updates the pools from the MDTs. A file system keeps its pools while no MDT is mounted, so that a failover
/// does not make slow and fast disks peers.
pub(super) fn update_pools(pools: &mut Pools, servers: &Servers) {
    for server in servers.values().filter(|server| server.is_fresh(source_name::TARGETS)) {
        for mdt in server.targets.values().filter(|target| target.kind == ObjectKind::Mdt) {
            pools.retain(|pool, _| pool.split('.').next() != Some(mdt.file_system.as_str()));
        }
        pools.extend(server.pools.clone());
    }
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values
}

/// Returns the median. Of two middle values, it is the larger one.
pub(crate) fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    median_without(&sorted(values), None)
}

/// Returns the median of the values in `sorted`, leaving out the element `own`.
fn median_without(sorted: &[f64], own: Option<f64>) -> Option<f64> {
    let Some(own) = own else { return sorted.get(sorted.len() / 2).copied() };
    let middle = sorted.len().checked_sub(1)? / 2;
    sorted.get(if sorted[middle] < own { middle } else { middle + 1 }).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_not_its_own_peer() {
        let values = [1.0, 2.0, 2.0, 5.0, 7.0, 9.0, 9.0];
        for length in 1..=values.len() {
            for index in 0..length {
                let mut others = values[..length].to_vec();
                let own = others.remove(index);
                assert_eq!(median_without(&values[..length], Some(own)), median(others.into_iter()));
            }
        }
    }
}
