//! Maintenance mode: the manager does not act on a group, a host or the cluster for a set time, and then
//! probes the affected groups again.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_model::command::Denial;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};

use super::{CommandPlan, FollowUp};
use crate::engine::machine::Engine;
use crate::engine::parts::commands::MaintenanceScope;
use crate::engine::parts::resources::DefinitionId;
use crate::engine::timers::Timer;
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};
use crate::engine::view::marks::Mark;

/// Formats a duration in the syntax that operators use, such as `1h30m`.
fn format_duration(time: Duration) -> String {
    let seconds = time.as_secs();
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    let text: String =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect();
    if text.is_empty() { "less than a second".to_owned() } else { text }
}

impl View<'_> {
    /// Plans the start of a maintenance period, or its end if `time` is zero. `target` names a group or a
    /// host. `None` means the whole cluster.
    pub(super) fn plan_maintenance(
        &self,
        now: Now,
        target: Option<String>,
        time: Duration,
    ) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        let scope = self.maintenance_scope(target.as_deref())?;

        // The resources may have been changed manually, so the manager probes them before it acts again.
        if time.is_zero() {
            if let MaintenanceScope::Group(id) = &scope
                && self.group_flags(id).maintenance_until.is_none()
                && self.config.groups.get(id).and_then(|group| self.inherited_maintenance(group)).is_some()
            {
                return conflict(format!(
                    "{id} shares the maintenance of the host on which it ran; end that one."
                ));
            }
            return Ok(CommandPlan {
                what: format!("end the maintenance of {scope}"),
                consequences: vec![format!(
                    "the manager will probe the resources of {scope}, and resume managing those without another maintenance"
                )],
                records: self.maintenance_records(&scope, None),
                follow_up: FollowUp::Reprobe(self.groups_in_scope(&scope)),
                ..CommandPlan::new(EventKind::Maintenance, &scope)
            });
        }

        // The end of the maintenance period is stored as a wall-clock time, so that it survives a restart of
        // the manager.
        let until = now.wall_at(now.mono + time).0;
        Ok(CommandPlan {
            what: format!("maintenance of {scope}"),
            consequences: vec![format!(
                "the manager will not act on {scope} for {}, and will then probe its resources again",
                format_duration(time)
            )],
            records: self.maintenance_records(&scope, Some(until)),
            ..CommandPlan::new(EventKind::Maintenance, &scope)
        })
    }

    fn maintenance_scope(&self, target: Option<&str>) -> Result<MaintenanceScope, Denial> {
        let Some(name) = target else { return Ok(MaintenanceScope::Cluster) };
        if let Some(group) = self.config.groups.get(name) {
            Ok(MaintenanceScope::Group(group.id.clone()))
        } else if let Some(host) = self.config.hosts.get(name) {
            Ok(MaintenanceScope::Host(host.id.clone()))
        } else if self.host_flags(&name.into()).maintenance_until.is_some() {
            // The maintenance of a host that has left the configuration still covers what was unmounted there.
            Ok(MaintenanceScope::Host(name.into()))
        } else {
            not_found(format!("No group or host is named '{name}'."))
        }
    }

    /// Only the extension of a host's maintenance keeps its marks. An earlier version may have left some behind.
    fn maintenance_records(&self, scope: &MaintenanceScope, until: Option<i64>) -> Vec<Record> {
        let mut records = vec![self.maintenance_record(scope, until)];
        if let MaintenanceScope::Host(host) = scope
            && (until.is_none() || self.host_flags(host).maintenance_until.is_none())
        {
            let marks =
                self.unmounted_on(host).map(|resource| Mark::Unmounted { host: host.clone(), resource });
            records.extend(marks.map(|mark| mark.removal()));
        }
        records
    }

    fn maintenance_record(&self, scope: &MaintenanceScope, until: Option<i64>) -> Record {
        match scope {
            MaintenanceScope::Cluster => Record::Maintenance { until },
            MaintenanceScope::Host(host) => Record::HostFlags {
                host: host.clone(),
                flags: HostFlags { maintenance_until: until, ..self.host_flags(host) },
            },
            MaintenanceScope::Group(group) => Record::GroupFlags {
                group: group.clone(),
                flags: GroupFlags { maintenance_until: until, ..self.group_flags(group) },
            },
        }
    }

    fn groups_in_scope(&self, scope: &MaintenanceScope) -> Vec<GroupId> {
        match scope {
            MaintenanceScope::Cluster => self.config.groups.keys().cloned().collect(),
            MaintenanceScope::Host(host) => {
                let unmounted = self.unmounted_on(host).filter_map(|name| self.config.resources.get(&name));
                let inheriting = unmounted.map(|resource| resource.group.clone());
                let groups: BTreeSet<_> = self.groups.of_host(host).cloned().chain(inheriting).collect();
                groups.into_iter().collect()
            }
            MaintenanceScope::Group(group) => vec![group.clone()],
        }
    }

    /// Lists the current maintenance periods with their wall-clock end times.
    fn maintained(&self) -> Vec<(MaintenanceScope, i64)> {
        let hosts =
            self.state.hosts.iter().filter_map(|(id, flags)| {
                Some((MaintenanceScope::Host(id.clone()), flags.maintenance_until?))
            });
        let groups =
            self.state.groups.iter().filter_map(|(id, flags)| {
                Some((MaintenanceScope::Group(id.clone()), flags.maintenance_until?))
            });
        let cluster = self.state.maintenance_until.map(|until| (MaintenanceScope::Cluster, until));
        cluster.into_iter().chain(hosts).chain(groups).collect()
    }
}

impl Engine {
    /// Call this before storing a report that a resource is not running. See [`View::inherited_maintenance`].
    pub(in crate::engine) fn keep_unmounted_group_in_maintenance(
        &mut self,
        definition: DefinitionId,
        host: &HostId,
    ) {
        let view = self.view();
        if view.host_flags(host).maintenance_until.is_none() {
            return;
        }
        let Some(observed) = self.resources.state_of_definition(definition, host) else { return };

        // After a reboot, the resource needs no stop. During a shutdown, systemd unmounts it.
        if observed.is_reported_not_running() || !observed.needs_stop || view.is_shutting_down(host) {
            return;
        }

        // A reload can have given the resource another name while it was running.
        let names = self.resources.same_resource(definition).map(|(_, one)| &one.spec.id);
        let configured = names.filter_map(|name| self.config.resources.get(name));
        let marks: Vec<_> = configured
            .filter(|resource| !view.is_instance(&resource.group))
            .map(|resource| Mark::Unmounted { host: host.clone(), resource: resource.spec.id.clone() })
            .filter(|mark| !view.has_mark(mark))
            .collect();
        marks.iter().for_each(|mark| self.state.record(mark.addition()));
    }

    /// Ends the expired maintenance periods and probes the affected groups again.
    pub(in crate::engine) fn end_maintenance(&mut self, now: Now) {
        for scope in self.commands.ended_maintenances(now.mono) {
            let groups = self.view().groups_in_scope(&scope);
            for record in self.view().maintenance_records(&scope, None) {
                self.state.record(record);
            }
            self.record_event(now, EventKind::MaintenanceOver, &scope.to_string(), None, None);
            for group in groups {
                self.reprobe_group(now, &group);
            }
        }
        self.groups.mark_all_for_reconcile();
        self.schedule_maintenance(now);
    }

    /// Sets the timer for the next end of a maintenance period. The wall clock is read only when a period
    /// begins or the manager starts, so a later clock change does not end a period early.
    pub(in crate::engine) fn schedule_maintenance(&mut self, now: Now) {
        let maintained = self.view().maintained();
        self.commands.schedule_maintenances(maintained, now);
        match self.commands.next_maintenance_end() {
            Some(first) => self.timers.set(Timer::Maintenance, first.max(now.mono + MIN_TIMER_DELAY)),
            None => self.timers.cancel(&Timer::Maintenance),
        }
    }
}

const MIN_TIMER_DELAY: Duration = Duration::from_millis(1);
