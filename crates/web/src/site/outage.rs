//! Determines whether a server is down, and where its targets are now.

use std::collections::HashMap;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_model::state::Event;
use coordinatool_ha_model::status::{GroupStatus, HostState, HostStatus, Phase, Status};

use super::manager::{self, mounts};
use super::report::{PacemakerHost, Recovery};
use super::target::{State, Target};
use super::{ConnectionState, Server, Site};
use crate::time::seconds;

/// A server that is down.
#[derive(Debug)]
pub struct Outage<'a> {
    pub server: &'a str,
    pub witness: Witness<'a>,
    /// When the server last responded. `None` if it was already down when the web UI started.
    pub since: Option<u64>,
    pub fencing: Fencing,
    /// The targets that ran on the server. A resource group without a known target is listed under its own name.
    pub targets: Vec<(&'a str, Placement<'a>)>,
}

/// The evidence that a server is down. An observer that does not respond is not enough.
#[derive(Debug, Clone, Copy)]
pub enum Witness<'a> {
    Manager {
        at: &'a str,
        status: &'a Status,
    },
    Pacemaker,
    /// Other servers have mounted the server's targets.
    MovedTargets,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fencing {
    Unknown,
    Pending,
    Failed,
    Done(u64),
    /// The server shut down in an orderly way.
    NotNeeded,
}

/// Where a target of a failed server is now.
#[derive(Debug, Clone, Copy)]
pub enum Placement<'a> {
    Unavailable,
    /// Started on another server, whose observer has not reported it yet.
    Started(&'a str),
    Recovering(&'a Target, &'a Recovery),
    Serving(&'a Target),
}

impl<'a> Placement<'a> {
    /// Returns the placement according to the observers, if one of them reports the target on another server.
    fn observed(target: &'a Target, failed_server: &str) -> Option<Self> {
        let has_moved = target.state == State::Mounted && !is_same_host(&target.server, failed_server);
        has_moved.then(|| {
            target.recovery().map_or(Self::Serving(target), |recovery| Self::Recovering(target, recovery))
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
    pub fn outages(&self) -> Vec<Outage<'_>> {
        let is_silent = |server: &Server| matches!(server.contact, ConnectionState::Lost(_));
        let mut outages = Vec::new();
        for (at, status) in self.clusters() {
            // The last status of a manager that is down holds until the server's observer contradicts it.
            let is_current = |outage: &Outage<'_>| {
                self.managers[at].contact == ConnectionState::Responding
                    || self.server(outage.server).is_some_and(|(_, server)| is_silent(server))
            };
            outages.extend(
                status
                    .hosts
                    .iter()
                    .filter_map(|host| self.managed_outage(at, status, host))
                    .filter(is_current),
            );
        }
        for (name, server) in self.servers.iter().filter(|(_, server)| is_silent(server)) {
            if self.managed_host(name).is_none()
                && !outages.iter().any(|outage| is_same_host(outage.server, name))
            {
                outages.extend(self.unmanaged_outage(name, server));
            }
        }
        outages
    }

    /// Returns a server's status in the HA manager, if that manager is responding.
    pub fn managed_host(&self, name: &str) -> Option<&HostStatus> {
        let responding =
            self.clusters().filter(|(at, _)| self.managers[*at].contact == ConnectionState::Responding);
        let mut hosts = responding.flat_map(|(_, status)| &status.hosts);
        hosts.find(|host| is_same_host(host.id.as_str(), name))
    }

    /// Returns a server's status in Pacemaker, as a responding node of its cluster last reported it.
    pub fn pacemaker_host(&self, name: &str) -> Option<&PacemakerHost> {
        self.pacemakers()
            .into_iter()
            .flat_map(|cluster| &cluster.hosts)
            .find(|host| is_same_host(&host.name, name))
    }

    fn managed_outage<'a>(
        &'a self,
        at: &'a str,
        status: &'a Status,
        host: &'a HostStatus,
    ) -> Option<Outage<'a>> {
        let name = host.id.as_str();
        let is_booting = host.state == HostState::Unseen && host.fenced;
        if !is_booting && !matches!(host.state, HostState::Lost | HostState::Fencing | HostState::Off) {
            return None;
        }
        let events = &self.managers[at].events;
        let (began, fencing) = host_history(events, name);
        let began = began.unwrap_or(host.since);
        let mut last_hosts = HashMap::new();
        for event in events.iter().take_while(|event| event.at <= began) {
            match (event.event.as_str(), &event.host) {
                ("running", Some(on)) => last_hosts.insert(event.object.as_str(), Some(on)),
                ("stop", Some(_)) => last_hosts.insert(event.object.as_str(), None),
                _ => None,
            };
        }
        // The manager keeps a limited number of events. A group without any has not moved for a long time.
        let ran_there = |group: &&GroupStatus| {
            last_hosts.get(group.id.as_str()).copied().unwrap_or(Some(&group.home)) == Some(&host.id)
        };
        let mut targets = Vec::new();
        for group in status.groups.iter().filter(ran_there).filter(|group| !group.stopped_by_operator) {
            let placement = Placement::of_group(group, name);
            let mut mounted = self.targets.values().filter(|target| mounts(group, target)).peekable();
            // A group that is tied to one host, such as the instance of a clone, does not fail over.
            if mounted.peek().is_none() && !group.failover.is_empty() {
                targets.push((group.id.as_str(), placement));
            }
            targets.extend(
                mounted.map(|target| (target.name(), Placement::observed(target, name).unwrap_or(placement))),
            );
        }
        let fencing = match fencing {
            Fencing::Pending | Fencing::Failed if host.state == HostState::Off => Fencing::Unknown,
            fencing => fencing,
        };
        let witness = Witness::Manager { at, status };
        Some(Outage { server: name, witness, since: Some(seconds(began)), fencing, targets })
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
        let (witness, fencing) = match self.pacemaker_host(name) {
            Some(host) if host.unclean => (Witness::Pacemaker, Fencing::Pending),
            Some(host) if !host.online => (Witness::Pacemaker, Fencing::Unknown),
            _ if have_all_moved => (Witness::MovedTargets, Fencing::Unknown),
            _ => return None,
        };
        let since = Some(server.targets_read_at).filter(|at| *at > 0);
        Some(Outage { server: name, witness, since, fencing, targets })
    }
}

/// Returns when a host went down (in nanoseconds) and how far fencing has got, from the manager's events since
/// the host last connected.
fn host_history(events: &[Event], host: &str) -> (Option<i64>, Fencing) {
    let mut began = None;
    let mut fencing = Fencing::Pending;
    for event in events.iter().filter(|event| event.object == host) {
        match event.event.as_str() {
            "connected" => {
                began = None;
                fencing = Fencing::Pending;
                continue;
            }
            "lost" | "fencing" => {}
            "fence_failed" => fencing = Fencing::Failed,
            "fence" | "confirm_off" => fencing = Fencing::Done(seconds(event.at)),
            "left" => fencing = Fencing::NotNeeded,
            _ => continue,
        }
        began.get_or_insert(manager::cause_time(event));
    }
    (began, fencing)
}
