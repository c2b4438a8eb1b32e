//! The states that Lustre itself reports for a target, on the target's server and on the MDTs.

use std::collections::BTreeMap;

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::targets::RestrictionReason;

use super::Servers;
use crate::site::Server;

/// A state stays valid for this time after it was read, so that a failed poll does not clear its alert.
const MAX_AGE_SECONDS: u64 = 120;

/// Ordered from most to least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReportedState {
    /// The backing file system is read-only.
    DiskReadOnly,
    Unhealthy,
    Deactivated,
    /// An operator has set `readonly`.
    ReadOnly,
    Degraded,
    /// An operator has set `no_create` on the target.
    NoCreate,
    /// An operator has set `max_create_count=0` on an MDT.
    NoPrecreate,
    /// An MDT avoids the OST because it has no free space or inodes.
    NoSpace,
}

impl ReportedState {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::DiskReadOnly | Self::ReadOnly => "read-only",
            Self::Unhealthy => "reported unhealthy",
            Self::Deactivated => "deactivated",
            Self::Degraded => "degraded",
            Self::NoCreate | Self::NoPrecreate => "no new objects",
            Self::NoSpace => "full, no new objects",
        }
    }

    pub(crate) fn is_critical(self) -> bool {
        matches!(self, Self::DiskReadOnly | Self::Unhealthy | Self::NoSpace)
    }
}

/// The states of one target, each with the servers that report it.
pub(crate) type ReportedStates = BTreeMap<ReportedState, Vec<String>>;

/// Returns the states in all recent readings, by target name.
pub(super) fn find(servers: &Servers, now: u64) -> BTreeMap<String, ReportedStates> {
    let mut by_target = BTreeMap::<String, ReportedStates>::new();
    for (name, server) in servers {
        for (target, state) in reported_by(server, now) {
            let reporters = by_target.entry(target.to_owned()).or_default().entry(state).or_default();
            if !reporters.contains(name) {
                reporters.push(name.clone());
            }
        }
    }
    by_target
}

/// Returns the states that one server reports, each with the name of its target.
///
/// Readings that are older than `MAX_AGE_SECONDS` are ignored.
fn reported_by(server: &Server, now: u64) -> Vec<(&str, ReportedState)> {
    let mut found = Vec::new();
    if is_recent(server, source_name::HOST, now)
        && let Some(health) = &server.host.health
    {
        found.extend(
            health.unhealthy_targets.iter().map(|target| (target.as_str(), ReportedState::Unhealthy)),
        );
    }
    if !is_recent(server, source_name::TARGETS, now) {
        return found;
    }

    // The server's MDTs report the targets that they avoid, wherever those are mounted.
    for restriction in server.restrictions.iter() {
        let state = match restriction.reason {
            RestrictionReason::Deactivated => ReportedState::Deactivated,
            RestrictionReason::NoCreate => ReportedState::NoPrecreate,
            RestrictionReason::NoSpace => ReportedState::NoSpace,
            RestrictionReason::Unknown => continue,
        };
        found.push((&restriction.target, state));
    }

    // The server's own targets report their flags.
    for target in server.targets.values() {
        let flags = target.facts.flags;
        for (flag, state) in [
            (flags.disk_read_only, ReportedState::DiskReadOnly),
            (flags.read_only, ReportedState::ReadOnly),
            (flags.degraded, ReportedState::Degraded),
            (flags.no_create, ReportedState::NoCreate),
        ] {
            if flag == Some(true) {
                found.push((target.name(), state));
            }
        }
    }
    found
}

fn is_recent(server: &Server, source: &str, now: u64) -> bool {
    let age = server.sources.get(source).and_then(|source| server.age(source, now));
    age.is_some_and(|age| age <= MAX_AGE_SECONDS)
}
