//! The planned work in the clusters of HA managers: commands, maintenance and deactivated hosts.

use std::collections::BTreeSet;

use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::{DetailedEvent, EventKind};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::GroupStatus;

use super::{CATCH_UP_SECONDS, Downtime, MAX_INTERRUPTION_SECONDS, recovery_end, server_names};
use crate::site::Site;
use crate::site::manager::{hosts, mounts};
use crate::site::outage::GroupLocations;
use crate::site::target::{MountState, Target, split_name};
use crate::time::{HOUR, seconds};

/// Commands older than this are ignored. The limit is longer than a command is expected to take, so that an
/// alert can name a command that took too long.
const MAX_COMMAND_AGE_SECONDS: u64 = HOUR;

pub(super) fn downtimes(site: &Site, now: u64) -> Vec<Downtime<'_>> {
    let mut found = Vec::new();
    for (at, status) in site.clusters() {
        let cluster = Cluster { site, status, events: &site.managers[at].events, now };
        found.extend(cluster.maintenance());
        found.extend(cluster.deactivated_hosts());
        found.extend(cluster.site_shutdown());
        found.extend(cluster.recent_commands());
    }
    found
}

struct Cluster<'a> {
    site: &'a Site,
    status: &'a DetailedStatus,
    /// Oldest first.
    events: &'a [DetailedEvent],
    now: u64,
}

impl<'a> Cluster<'a> {
    /// Returns the maintenance periods of the cluster, of its hosts and of its groups.
    fn maintenance(&self) -> Vec<Downtime<'a>> {
        let downtime_until = |name: &str, until: i64| Downtime {
            description: format!("maintenance of {name}"),
            ends: Some(seconds(until)),
            ..Downtime::default()
        };

        let mut found = Vec::new();
        if let Some(until) = self.status.maintenance_until {
            let downtime = downtime_until(&self.status.cluster, until);
            found.push(Downtime { servers: self.all_servers(), targets: self.all_targets(), ..downtime });
        }
        for host in &self.status.hosts {
            let Some(until) = host.maintenance_until else { continue };
            let on_host = self.groups(|group| *group.location.as_ref().unwrap_or(&group.home) == host.id);
            found.push(Downtime {
                servers: server_names(self.site, [host.id.as_str()]),
                targets: self.group_and_target_names(on_host),
                ..downtime_until(host.id.as_str(), until)
            });
        }
        for group in &self.status.groups {
            let Some(until) = group.maintenance_until else { continue };
            found.push(Downtime {
                targets: self.group_and_target_names(vec![group]),
                ..downtime_until(group.id.as_str(), until)
            });
        }
        found
    }

    fn deactivated_hosts(&self) -> impl Iterator<Item = Downtime<'a>> {
        self.status.hosts.iter().filter(|host| !host.active).map(|host| {
            let command = self.events.iter().rfind(|event| {
                matches!(event.kind(), EventKind::Deactivate | EventKind::Leave)
                    && event.object == host.id.as_str()
            });
            Downtime {
                description: format!("{} is deactivated", host.id),
                servers: server_names(self.site, [host.id.as_str()]),
                began: command.map(|command| seconds(command.at)),
                ..Downtime::default()
            }
        })
    }

    /// Returns the downtime that a shutdown of the site causes for all servers. It lasts until the servers
    /// have had time to start again.
    fn site_shutdown(&self) -> Option<Downtime<'a>> {
        let mut events = self.events.iter();
        let command =
            events.rfind(|event| matches!(event.kind(), EventKind::SiteShutdown | EventKind::SiteStart))?;

        let ends = match command.kind() {
            EventKind::SiteStart => Some(seconds(command.at) + MAX_INTERRUPTION_SECONDS),
            // The latest command is a shutdown of the site. That shutdown is over if a group has run since
            // then.
            _ if self
                .events
                .iter()
                .any(|later| later.at > command.at && later.kind() == EventKind::Running) =>
            {
                return None;
            }
            _ => None,
        };
        Some(Downtime {
            description: describe(command),
            servers: self.all_servers(),
            ends,
            ..Downtime::default()
        })
    }

    fn recent_commands(&self) -> Vec<Downtime<'a>> {
        let mut found = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            // A host's agent announces an orderly shutdown. The resulting `Leaving` event names the manager
            // as its author, but still counts as planned.
            let is_planned = !event.is_by_manager() || event.kind() == EventKind::Leaving;
            if is_planned && seconds(event.at) + MAX_COMMAND_AGE_SECONDS > self.now {
                let later_events = &self.events[index + 1..];
                found.extend(self.interrupted_targets(event, later_events));
                found.extend(self.powered_off_host(event, later_events));
            }
        }
        found
    }

    /// Returns the downtime of the targets that a command stops, starts or moves, until each serves clients
    /// again or fails.
    fn interrupted_targets(
        &self,
        command: &DetailedEvent,
        later_events: &[DetailedEvent],
    ) -> Option<Downtime<'a>> {
        let mut targets = self.targets_of_command(command, later_events)?;
        let began = seconds(command.at);

        // A command that only starts targets does not affect the targets that were already running.
        let only_starts = matches!(
            command.kind(),
            EventKind::Start
                | EventKind::FsCreate
                | EventKind::FsExtend
                | EventKind::FsStart
                | EventKind::SiteStart
        );
        let is_unaffected =
            |target: &Target| self.is_back(target, began) || (only_starts && was_serving_at(target, began));
        targets.retain(|name| !self.site.targets.get(*name).is_some_and(|target| is_unaffected(target)));

        for event in later_events {
            for name in self.group_and_target_names(self.groups_that_fail_by(event)) {
                targets.remove(name);
            }
        }

        Some(Downtime {
            description: describe(command),
            targets,
            began: Some(began),
            ends: Some(began + MAX_INTERRUPTION_SECONDS),
            ..Downtime::default()
        })
    }

    /// Returns the groups that go down because of the fault that `event` reports. For a failed resource, that
    /// is the resource's group. For a lost or fenced host, these are the groups on that host. For any other
    /// event, the list is empty.
    fn groups_that_fail_by(&self, event: &DetailedEvent) -> Vec<&'a GroupStatus> {
        match event.kind() {
            EventKind::Failed => self.groups(|group| has_resource(group, &event.object)),
            EventKind::Lost | EventKind::Fencing => {
                let locations = GroupLocations::at(self.events, event.at);
                self.groups(|group| {
                    // A group that runs nowhere may have been starting on the lost host, so it counts if it
                    // can run there.
                    locations.host_of(group).map_or_else(
                        || hosts(group).any(|host| host == event.object),
                        |host| host.as_str() == event.object,
                    )
                })
            }
            _ => Vec::new(),
        }
    }

    /// Returns the names of the targets and resource groups that a command interrupts, or `None` for a kind
    /// of command that interrupts none. `later_events` show which groups it has already moved.
    fn targets_of_command(
        &self,
        command: &DetailedEvent,
        later_events: &[DetailedEvent],
    ) -> Option<BTreeSet<&'a str>> {
        use EventKind::*;

        // The object of a command is a resource, a host or a file system.
        let object = command.object.as_str();
        let is_on_host = |group: &GroupStatus| group.location.as_ref().map(HostId::as_str) == Some(object);
        let has_later_event_on_host = |group: &GroupStatus, kind| {
            later_events.iter().any(|event| {
                event.kind() == kind
                    && event.host.as_ref().map(HostId::as_str) == Some(object)
                    && has_resource(group, &event.object)
            })
        };

        let groups = match command.kind() {
            Move | Start | Stop => self.groups(|group| has_resource(group, object)),
            // The groups that have yet to leave the host, and those that have left it.
            Deactivate | Leave | Leaving | PowerOffRequested => self.groups(|group| {
                hosts(group).any(|host| host == object)
                    && (is_on_host(group) || has_later_event_on_host(group, Stop) || group.location.is_none())
            }),
            // The groups that have yet to return to their home host, and those that have returned since the
            // command.
            Failback => self.groups(|group| {
                group.home.as_str() == object && (!is_on_host(group) || has_later_event_on_host(group, Start))
            }),
            FsCreate | FsExtend | FsStart | FsStop | FsNids => {
                return Some(self.targets_of_file_system(object));
            }
            SiteShutdown | SiteStart => return Some(self.all_targets()),
            _ => return None,
        };
        Some(self.group_and_target_names(groups))
    }

    /// Returns whether a target was mounted after `began`, and has served clients for a while. If the target
    /// has gone down again since then, the planned work is not the cause.
    fn is_back(&self, target: &Target, began: u64) -> bool {
        let serving_since = target.since.max(recovery_end(target).unwrap_or(0));
        let served_until = if target.state == MountState::Mounted { self.now } else { target.read_at };
        target.recovery().is_none()
            && serving_since >= began
            && served_until >= serving_since.saturating_add(CATCH_UP_SECONDS)
    }

    /// Returns the downtime of a host that was shut down or powered off deliberately. The downtime lasts
    /// until the host has booted.
    fn powered_off_host(
        &self,
        command: &DetailedEvent,
        later_events: &[DetailedEvent],
    ) -> Option<Downtime<'a>> {
        if !matches!(command.kind(), EventKind::Leaving | EventKind::PowerOffRequested) {
            return None;
        }

        let began = seconds(command.at);
        let mut later_of_host = later_events.iter().filter(|event| event.object == command.object);
        let ends = match later_of_host.find(|event| event.kind() == EventKind::Connected) {
            Some(connected) => seconds(connected.at) + CATCH_UP_SECONDS,
            None => began + MAX_INTERRUPTION_SECONDS,
        };

        Some(Downtime {
            description: describe(command),
            servers: server_names(self.site, [command.object.as_str()]),
            began: Some(began),
            ends: Some(ends),
            ..Downtime::default()
        })
    }

    fn groups(&self, is_selected: impl Fn(&GroupStatus) -> bool) -> Vec<&'a GroupStatus> {
        self.status.groups.iter().filter(|group| is_selected(group)).collect()
    }

    /// Returns the names of the groups and of the targets that they mount.
    fn group_and_target_names(&self, groups: Vec<&'a GroupStatus>) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::new();
        for group in groups {
            names.insert(group.id.as_str());
            names.extend(
                self.site.targets.values().filter(|target| mounts(group, target)).map(|target| target.name()),
            );
        }
        names
    }

    /// Returns the names of a file system's targets. The result also includes each resource group whose name
    /// is a target name of that file system, in case no observer has reported the target.
    fn targets_of_file_system(&self, file_system: &str) -> BTreeSet<&'a str> {
        let groups = self.status.groups.iter().map(|group| group.id.as_str());
        let names = self.site.targets.keys().map(String::as_str).chain(groups);
        names.filter(|name| split_name(name).is_some_and(|(_, owner)| owner == file_system)).collect()
    }

    fn all_servers(&self) -> BTreeSet<&'a str> {
        server_names(self.site, self.status.hosts.iter().map(|host| host.id.as_str()))
    }

    /// Returns all groups, and the targets that were last on the cluster's hosts.
    fn all_targets(&self) -> BTreeSet<&'a str> {
        let servers = self.all_servers();
        let targets = self.site.targets.values().filter(|target| servers.contains(target.server.as_str()));
        let groups = self.status.groups.iter().map(|group| group.id.as_str());
        targets.map(|target| target.name()).chain(groups).collect()
    }
}

/// Returns whether the last known mount of a target was already serving clients at `time`.
fn was_serving_at(target: &Target, time: u64) -> bool {
    let has_outlasted = target.state == MountState::Mounted || target.read_at > time;
    has_outlasted && target.serving_since().is_some_and(|since| since < time)
}

fn has_resource(group: &GroupStatus, name: &str) -> bool {
    group.id.as_str() == name || group.resources.iter().any(|resource| resource.id.as_str() == name)
}

fn describe(command: &DetailedEvent) -> String {
    if command.kind() == EventKind::Leaving {
        return format!("the orderly shutdown of {}", command.object);
    }
    format!("the command \"{} {}\" of {}", command.event, command.object, command.by)
}
