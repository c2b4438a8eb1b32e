//! Determines whether a server is down, and where its targets are now.

use std::collections::HashMap;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::{DetailedEvent, EventKind};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::{GroupStatus, HostState, HostStatus, Phase};
use coordinatool_observer_api::cluster::PacemakerHost;
use coordinatool_observer_api::targets::Recovery;

use super::manager::{self, mounts};
use super::target::{MountState, Target};
use super::{ConnectionState, Server, Site};
use crate::time::seconds;

/// A server that is down.
#[derive(Debug)]
pub(crate) struct Outage<'a> {
    pub server: &'a str,
    pub evidence: OutageEvidence<'a>,
    /// When the server last responded. `None` if it was already down when the web UI started.
    pub since: Option<u64>,
    pub cause: OutageCause,
    pub fencing: Fencing,
    /// The targets that ran on the server. A resource group without a known target is listed under its own
    /// name.
    pub targets: Vec<(&'a str, Placement<'a>)>,
}

impl Outage<'_> {
    pub(crate) fn has_unavailable_targets(&self) -> bool {
        self.targets.iter().any(|(_, placement)| matches!(placement, Placement::Unavailable))
    }
}

/// The evidence that a server is down. An observer that does not respond is not enough.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OutageEvidence<'a> {
    Manager {
        at: &'a str,
        status: &'a DetailedStatus,
    },
    Pacemaker,
    /// Other servers have mounted the server's targets.
    MovedTargets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutageCause {
    /// The server has failed or was shut down. [`Fencing::NotNeeded`] tells these apart.
    Server,
    /// An operator has asked for the power-off of a server that had not been declared lost.
    Operator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fencing {
    Unknown,
    Pending,
    Failed,
    Done(u64),
    /// The server shut down in an orderly way.
    NotNeeded,
}

/// Where a target of a failed server is now.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Placement<'a> {
    Unavailable,
    /// Started on another server, whose observer has not reported it yet.
    Started(&'a str),
    Recovering(&'a Target, &'a Recovery),
    Serving(&'a Target),
}

impl<'a> Placement<'a> {
    /// Returns the placement according to the observers, if one of them reports the target on another server.
    fn observed(target: &'a Target, failed_server: &str) -> Option<Self> {
        if target.state != MountState::Mounted || is_same_host(&target.server, failed_server) {
            return None;
        }
        Some(match target.recovery() {
            Some(recovery) => Self::Recovering(target, recovery),
            None => Self::Serving(target),
        })
    }

    fn of_group(group: &'a GroupStatus, failed_server: &str) -> Self {
        match &group.location {
            Some(host) if group.phase == Phase::Running && host.as_str() != failed_server => {
                Self::Started(host.as_str())
            }
            _ => Self::Unavailable,
        }
    }
}

impl Site {
    /// Returns the servers that are down.
    pub(crate) fn outages(&self) -> Vec<Outage<'_>> {
        let mut outages = Vec::new();
        for (at, status) in self.clusters() {
            // If a manager does not respond, a host that it last reported as down counts as down only while
            // the host's observer does not respond either.
            let is_status_current = self.managers[at].connection == ConnectionState::Responding;
            for host in status.hosts.iter().filter(|host| is_down(host)) {
                if is_status_current
                    || self.server(host.id.as_str()).is_some_and(|(_, server)| server.is_silent())
                {
                    outages.push(self.managed_outage(at, status, host));
                }
            }
        }

        // For a server that no responding manager reports on, a silent observer alone does not prove an
        // outage. `unmanaged_outage` looks for further evidence.
        for (name, server) in self.servers.iter().filter(|(_, server)| server.is_silent()) {
            let is_listed = outages.iter().any(|outage| is_same_host(outage.server, name));
            if !is_listed && self.managed_host(name).is_none() {
                outages.extend(self.unmanaged_outage(name, server));
            }
        }
        outages
    }

    /// Returns a server's status in the HA manager, if that manager is responding.
    pub(crate) fn managed_host(&self, name: &str) -> Option<&HostStatus> {
        let responding =
            self.clusters().filter(|(at, _)| self.managers[*at].connection == ConnectionState::Responding);
        let mut hosts = responding.flat_map(|(_, status)| &status.hosts);
        hosts.find(|host| is_same_host(host.id.as_str(), name))
    }

    /// Returns a server's status in Pacemaker, as a responding node of its cluster last reported it.
    pub(crate) fn pacemaker_host(&self, name: &str) -> Option<&PacemakerHost> {
        self.pacemakers()
            .into_iter()
            .flat_map(|cluster| &cluster.hosts)
            .find(|host| is_same_host(&host.name, name))
    }

    /// Describes the outage of a host that the manager at the address `at` reports as down.
    ///
    /// Its targets are those of the groups that were on the host when it went down, according to the
    /// manager's events. Groups that an operator has stopped are left out.
    fn managed_outage<'a>(
        &'a self,
        at: &'a str,
        status: &'a DetailedStatus,
        host: &'a HostStatus,
    ) -> Outage<'a> {
        let name = host.id.as_str();
        let events = &self.managers[at].events;
        let HostHistory { began, cause, mut fencing } = host_history(events, name);
        let began = began.unwrap_or(host.since);
        // The host is off, although the events show no successful fencing.
        if host.state == HostState::Off && matches!(fencing, Fencing::Pending | Fencing::Failed) {
            fencing = Fencing::Unknown;
        }

        let locations = GroupLocations::at(events, began);
        let mut targets = Vec::new();
        for group in status.groups.iter().filter(|group| !group.stopped_by_operator) {
            if locations.host_of(group) == Some(&host.id) {
                targets.extend(self.placements(group, name));
            }
        }

        let evidence = OutageEvidence::Manager { at, status };
        Outage { server: name, evidence, since: Some(seconds(began)), cause, fencing, targets }
    }

    /// Returns where the targets of a group that ran on `failed_server` are now.
    fn placements<'a>(
        &'a self,
        group: &'a GroupStatus,
        failed_server: &str,
    ) -> Vec<(&'a str, Placement<'a>)> {
        let of_group = Placement::of_group(group, failed_server);
        let mut placements = Vec::new();
        for target in self.targets.values().filter(|target| mounts(group, target)) {
            placements.push((target.name(), Placement::observed(target, failed_server).unwrap_or(of_group)));
        }

        // A group that is tied to one host, such as the instance of a clone, does not fail over.
        if placements.is_empty() && !group.failover.is_empty() {
            placements.push((group.id.as_str(), of_group));
        }
        placements
    }

    fn unmanaged_outage<'a>(&'a self, name: &'a str, server: &'a Server) -> Option<Outage<'a>> {
        let known = server.targets.keys().filter_map(|target| self.targets.get(target));
        let targets: Vec<_> = known
            .map(|target| {
                (target.name(), Placement::observed(target, name).unwrap_or(Placement::Unavailable))
            })
            .collect();
        let have_all_moved = !targets.is_empty()
            && targets.iter().all(|(_, placement)| !matches!(placement, Placement::Unavailable));
        let (evidence, fencing) = match self.pacemaker_host(name) {
            Some(host) if host.unclean => (OutageEvidence::Pacemaker, Fencing::Pending),
            Some(host) if !host.online => (OutageEvidence::Pacemaker, Fencing::Unknown),
            _ if have_all_moved => (OutageEvidence::MovedTargets, Fencing::Unknown),
            _ => return None,
        };
        let since = Some(server.targets_read_at).filter(|at| *at > 0);
        Some(Outage { server: name, evidence, since, cause: OutageCause::Server, fencing, targets })
    }
}

fn is_down(host: &HostStatus) -> bool {
    let is_booting = host.state == HostState::Unseen && host.fenced;
    is_booting || matches!(host.state, HostState::Lost | HostState::Fencing | HostState::Off)
}

/// The hosts of a cluster's groups at one time, according to the manager's events.
pub(crate) struct GroupLocations<'a>(HashMap<&'a str, Option<&'a HostId>>);

impl<'a> GroupLocations<'a> {
    /// Returns where the groups were at the time `at`, which is in nanoseconds.
    pub(crate) fn at(events: &'a [DetailedEvent], at: i64) -> Self {
        let mut locations = HashMap::new();
        for event in events.iter().take_while(|event| event.at <= at) {
            // An event without a host records an operator's request, and not a change of location.
            let Some(host) = &event.host else { continue };
            match event.kind() {
                EventKind::Running => locations.insert(event.object.as_str(), Some(host)),
                EventKind::Stop => locations.insert(event.object.as_str(), None),
                _ => continue,
            };
        }
        Self(locations)
    }

    /// Returns `None` for a group that was stopped.
    pub(crate) fn host_of<'g>(&'g self, group: &'g GroupStatus) -> Option<&'g HostId> {
        // The manager keeps a limited number of events. A group that has no events has not moved for a long
        // time, so assume that it is on its home host.
        self.0.get(group.id.as_str()).copied().unwrap_or(Some(&group.home))
    }
}

/// What the manager's events show about a host since it last connected.
struct HostHistory {
    /// When the host went down, in nanoseconds.
    began: Option<i64>,
    cause: OutageCause,
    fencing: Fencing,
}

fn host_history(events: &[DetailedEvent], host: &str) -> HostHistory {
    let mut began = None;
    let mut cause = OutageCause::Server;
    let mut fencing = Fencing::Pending;
    for event in events.iter().filter(|event| event.object == host) {
        match event.kind() {
            EventKind::Connected => {
                began = None;
                cause = OutageCause::Server;
                fencing = Fencing::Pending;
                continue;
            }
            EventKind::Fencing if began.is_none() && !event.is_by_manager() => cause = OutageCause::Operator,
            EventKind::Lost | EventKind::Fencing => {}
            EventKind::FenceFailed => fencing = Fencing::Failed,
            EventKind::Fence | EventKind::ConfirmOff => fencing = Fencing::Done(seconds(event.at)),
            EventKind::Left => fencing = Fencing::NotNeeded,
            _ => continue,
        }
        began.get_or_insert(manager::cause_time(event));
    }
    HostHistory { began, cause, fencing }
}
