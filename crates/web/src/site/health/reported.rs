//! The states that Lustre itself reports for a target, on the target's server and on the MDTs.

use std::collections::BTreeMap;

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::targets::RestrictionReason;

use super::Servers;
use super::episode::Episode;
use crate::site::Server;
use crate::site::interval::Period;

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
    /// The OST rejects the requests of an MDT for new objects, or a connected MDT sends none.
    CreateFails,
    /// An MDT has very many changes that it has not sent to the OST.
    DestroyBacklog,
    /// The HSM coordinator of an MDT sends no requests.
    CoordinatorOff,
}

impl ReportedState {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::DiskReadOnly | Self::ReadOnly => "read-only",
            Self::Unhealthy => "reported unhealthy",
            Self::Deactivated => "deactivated",
            Self::Degraded => "degraded",
            Self::NoCreate | Self::NoPrecreate | Self::CreateFails => "no new objects",
            Self::DestroyBacklog => "deletions pending",
            Self::CoordinatorOff => "HSM off",
            Self::NoSpace => "full, no new objects",
        }
    }

    pub(crate) fn prevents_new_objects(self) -> bool {
        !matches!(self, Self::Unhealthy | Self::Degraded | Self::DestroyBacklog | Self::CoordinatorOff)
    }

    /// These states are normal for a moment after a mount. And each reply to `statfs` clears the error of a failed
    /// creation until the next attempt (`osp_pre_update_msfs`, lustre/osp/osp_precreate.c).
    fn must_last(self) -> bool {
        matches!(self, Self::CreateFails | Self::CoordinatorOff)
    }
}

/// The recent history of the states that count only if they last, by target name.
#[derive(Debug, Clone, Default)]
pub(super) struct LastingStates(BTreeMap<(String, ReportedState), (Episode, Vec<String>)>);

impl LastingStates {
    /// Takes the states out of `current` that have not lasted yet, and adds those that have only just ended.
    pub(super) fn smooth(&mut self, current: &mut BTreeMap<String, ReportedStates>, now: u64) {
        let mut seen = BTreeMap::new();
        for (target, states) in current.iter_mut() {
            for state in Vec::from_iter(states.keys().copied().filter(|state| state.must_last())) {
                seen.extend(states.remove(&state).map(|servers| ((target.clone(), state), servers)));
            }
        }
        current.retain(|_, states| !states.is_empty());

        for (key, servers) in &seen {
            self.0.entry(key.clone()).or_default().1.clone_from(servers);
        }
        self.0.retain(|key, (episode, servers)| {
            episode.observe(Period { from: now, to: now }, seen.contains_key(key));
            if episode.confirmed().is_some() {
                current.entry(key.0.clone()).or_default().insert(key.1, servers.clone());
            }
            *episode != Episode::Healthy
        });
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
            RestrictionReason::CreateFails => ReportedState::CreateFails,
            RestrictionReason::Unknown => continue,
        };
        found.push((&restriction.target, state));
    }
    found.extend(
        server.backlogs.iter().map(|backlog| (backlog.target.as_str(), ReportedState::DestroyBacklog)),
    );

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
        if target.recovery().is_none()
            && target.facts.hsm_control.as_ref().is_some_and(|state| state != "enabled")
        {
            found.push((target.name(), ReportedState::CoordinatorOff));
        }
    }
    found
}

fn is_recent(server: &Server, source: &str, now: u64) -> bool {
    let age = server.sources.get(source).and_then(|source| server.age(source, now));
    age.is_some_and(|age| age <= MAX_AGE_SECONDS)
}
