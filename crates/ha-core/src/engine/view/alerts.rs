//! Builds the alerts. They are derived from the current state, so an alert exists exactly as long as its
//! cause.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::join;
use coordinatool_ha_api::status::{AlertKind, HostState, Isolation};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::config::{FenceAttempts, Resource};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::state::device_distrust;

use super::View;
use crate::engine::event::LostState;
use crate::engine::parts::commands::InterruptedMove;
use crate::engine::parts::hosts::HostEntry;

/// How long a host may stay unreached without an alert, after a reload or the manager's start.
const FIRST_CONTACT_TIME: Duration = Duration::from_secs(20);

impl View<'_> {
    /// Returns all alerts, the most urgent first.
    pub(crate) fn alerts(&self, now: Now) -> Vec<DetailedAlert> {
        let mut alerts = self.cluster_alerts();
        for (id, host) in self.hosts.iter() {
            alerts.extend(self.liveness_alert(now, id, host));
            alerts.extend(self.fencing_alerts(now, id, host));
            alerts.extend(self.fence_device_alerts(id, host));
            alerts.extend(self.setup_alerts(id, host));
        }

        alerts.extend(self.group_alerts(now));
        alerts.extend(self.abandoned_move_alerts());
        alerts.extend(self.failover_alerts(now));
        alerts.extend(self.duplicate_resource_alerts());

        alerts.extend(self.multi_mount_alerts());
        alerts.extend(self.service_node_alerts());
        alerts.extend(self.new_target_alerts());
        alerts.extend(self.unused_pool_alerts());
        alerts.extend(self.wrong_disk_alerts());
        alerts.extend(self.unconfigured_target_alerts());
        alerts.extend(self.hsm_alerts(now));

        let mut alerts: Vec<_> =
            alerts.into_iter().map(|alert| self.without_false_confirmation(alert)).collect();
        DetailedAlert::sort(&mut alerts);
        alerts
    }

    /// Replaces the suggestion to confirm that a host is off, if that host is refusing connections.
    fn without_false_confirmation(&self, mut alert: DetailedAlert) -> DetailedAlert {
        let Some(SuggestedCommand::ConfirmOff { host }) = &alert.common.suggested_action else {
            return alert;
        };
        if self.hosts.get(host).is_none_or(|entry| entry.refused_since.is_none()) {
            return alert;
        }

        let warning = format!(
            "; but {host} seems to be running, because its address refuses connections: start its agent"
        );
        alert.common.text.push_str(&warning);
        alert.with_suggestion(SuggestedCommand::StartAgent)
    }
}

/// Alerts about the manager.
impl View<'_> {
    /// Returns the alerts about this manager's right to act, and about its stored state.
    fn cluster_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        if let Some(epoch) = self.leadership.superseded() {
            let text = format!(
                "another manager has taken over (epoch {epoch}), so this manager is only observing; stop one \
                 of the two managers"
            );
            alerts.push(
                self.cluster_alert(AlertKind::Superseded, text).with_suggestion(SuggestedCommand::Takeover),
            );
        }

        if let Some(why) = &self.state.went_back {
            let text = format!(
                "etcd has lost data: {why}; starts, stops and fencing are suspended until an operator \
                 confirms a takeover"
            );
            alerts.push(
                self.cluster_alert(AlertKind::EtcdWentBack, text).with_suggestion(SuggestedCommand::Takeover),
            );
        }

        // The configuration still names etcd, but this manager runs from a local copy of the state.
        if self.state.detached && !self.uses_etcd() && self.config.source.is_some() {
            let text = "this manager is detached from etcd, so no standby can take over";
            alerts.push(
                self.cluster_alert(AlertKind::EtcdDetached, text)
                    .with_suggestion(SuggestedCommand::AttachEtcd),
            );
        }

        // A new cluster has no groups either, but it needs no takeover.
        let has_taken_over = || self.state.events.iter().any(|event| event.kind() == EventKind::Takeover);
        if self.config.groups.is_empty() && self.may_act() && has_taken_over() {
            let text = "this manager has replaced another one, but has no resource groups, so no target fails \
                        over; restore ha.d from a backup, or run `ctool fs import`";
            alerts.push(self.cluster_alert(AlertKind::TargetNotInService, text));
        }

        if let LostState::Damaged(how) = self.leadership.lost_state() {
            let text = format!("part of the stored manager state was damaged: {how}");
            alerts.push(self.cluster_alert(AlertKind::StateDamaged, text));
        }
        alerts
    }

    fn cluster_alert(&self, kind: AlertKind, text: impl Into<String>) -> DetailedAlert {
        DetailedAlert::new(kind, DetailedAlert::CLUSTER, text, self.leadership.started_at_wall())
    }
}

/// Alerts about hosts.
impl View<'_> {
    fn liveness_alert(&self, now: Now, id: &HostId, host: &HostEntry) -> Option<DetailedAlert> {
        let detail = &host.detail;
        let (kind, text, command) = match host.state {
            HostState::Refused if host.has_other_manager => {
                (AlertKind::HostHasOtherManager, detail.clone(), Some(SuggestedCommand::Takeover))
            }
            HostState::Refused => (AlertKind::HostRefused, detail.clone(), None),
            HostState::Lost => {
                (AlertKind::HostLost, format!("the host is lost: {detail}"), self.remedy_for_lost(id, host))
            }
            HostState::AgentDown => {
                let text = format!("{detail}; {}", self.agent_down_consequence(id));
                (AlertKind::AgentDown, text, Some(SuggestedCommand::StartAgent))
            }
            HostState::Unseen if is_first_contact_overdue(now, host) => {
                let text = format!(
                    "the manager has never reached the host ({detail}); this can keep other hosts' groups from \
                     failing over, so start the host and its agent, or remove it from the configuration"
                );
                (AlertKind::AgentDown, text, Some(SuggestedCommand::StartAgent))
            }
            _ => return None,
        };
        Some(host_alert(kind, id, host, text).with_suggestion(command))
    }

    /// Returns the command that lets the groups of a lost host fail over, unless a power run is already in
    /// progress.
    fn remedy_for_lost(&self, id: &HostId, host: &HostEntry) -> Option<SuggestedCommand> {
        // A maintenance and a disk in use need a decision, and no command is right in general.
        if self.fencing.runs().contains_key(id) || self.in_maintenance(id) || self.disk_used_by(id).is_some()
        {
            return None;
        }

        if !host.can_be_fenced() || self.is_distrusted(id) || self.last_fence_error(id).is_some() {
            Some(SuggestedCommand::ConfirmOff { host: id.clone() })
        } else if self.is_fenced(id) {
            Some(SuggestedCommand::Reset { host: id.clone() })
        } else if self.accepts_fence_command(id) {
            Some(SuggestedCommand::Fence { host: id.clone(), force: false })
        } else {
            // No other host can take the groups. The alerts of those groups suggest a command.
            None
        }
    }

    /// Describes what the manager will do if a host's agent stays down.
    fn agent_down_consequence(&self, id: &HostId) -> String {
        if !self.may_act() {
            return "this manager is only observing and will take no action".to_owned();
        }

        let grace = self.config.settings.agent_grace.as_secs_f64();
        let becomes_lost = format!("the host will be considered lost after {grace} s");
        let groups = self.groups_on(id);
        let names = join(&groups, ", ");

        if groups.is_empty() {
            format!("{becomes_lost}; no group is running on it")
        } else if let Some(group) = self.unmanaged_group_on(id) {
            format!("{becomes_lost}, but will not be fenced because {group} is not managed")
        } else if self.is_distrusted(id) {
            format!("{becomes_lost}; its fence devices are not trusted, so {names} will not fail over")
        } else if !self.hosts.can_be_fenced(id) {
            format!("{becomes_lost}; it has no fence device, so {names} will not fail over")
        } else {
            format!(
                "unless the agent is back within {grace} s, the host will be powered off and {names} will \
                 be started elsewhere"
            )
        }
    }

    /// Returns the alerts about fencings and unfencings that a host needs or has had.
    fn fencing_alerts(&self, now: Now, id: &HostId, host: &HostEntry) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        if let Some(must_fence) = &host.must_fence {
            let text = format!("the host must be fenced: {}", must_fence.reason);
            // A distrusted device could power off another machine.
            let fence = if self.is_distrusted(id) {
                None
            } else {
                Some(SuggestedCommand::Fence { host: id.clone(), force: !self.accepts_fence_command(id) })
            };
            alerts.push(host_alert(AlertKind::HostMustBeFenced, id, host, text).with_suggestion(fence));
        }

        // While a fencing is running, the host needs no alert of its own, because the alerts of its groups
        // report the fencing. But a retry can wait for a long time until a group can move.
        let is_fencing = self
            .fencing
            .runs()
            .get(id)
            .is_some_and(|run| run.may_power_off() && !self.is_retry_postponed(now, id, run));
        let needs_attention = may_be_down_since_fencing(host) || !self.have_fencings_expired(now, id);
        if self.is_fenced(id) && !is_fencing && needs_attention {
            alerts.push(self.fenced_alert(now, id, host));
        }

        if let Some((error, _)) = &self.fencing.of(id).unfencing_failed {
            let text = format!("unfencing failed, so no resource will be started on the host: {error}");
            alerts.push(host_alert(AlertKind::UnfencingFailed, id, host, text));
        }
        alerts
    }

    /// Returns the alert for a host that has not been reset since an attempt to fence it.
    fn fenced_alert(&self, now: Now, id: &HostId, host: &HostEntry) -> DetailedAlert {
        let reset = SuggestedCommand::Reset { host: id.clone() };
        let mut attempts = self.state.fence_attempts(id).iter();
        let (kind, result, remedy) =
            if !host.is_up() && host.off_proof.is_none() && self.last_fence_error(id).is_some() {
                (
                    AlertKind::FencingFailed,
                    "fencing the host failed",
                    SuggestedCommand::ConfirmOff { host: id.clone() },
                )
            } else if attempts.any(|attempt| attempt.has_succeeded() && !attempt.is_evidence()) {
                (AlertKind::HostFenced, "the host was fenced", reset)
            } else {
                (AlertKind::FencingFailed, "fencing the host was attempted but has not succeeded", reset)
            };

        let mut text = format!("{result}; {}", self.state_of_automatic_fencing(now, id));
        if host.is_up() && self.has_unresolved_off_call(id) {
            text += "; check its fence devices, because the last fencing that called `off` has failed";
        }
        host_alert(kind, id, host, text).with_suggestion(remedy)
    }

    /// Describes whether a previously fenced host can be fenced again automatically.
    fn state_of_automatic_fencing(&self, now: Now, id: &HostId) -> String {
        if self.fencing.of(id).unfinished_fencing.is_some() {
            return "the attempt was interrupted, and is repeated if necessary".to_owned();
        }

        let FenceAttempts::Within { count, window } = self.config.settings.fence_attempts else {
            return format!("automatic fencing of this host is disabled until you run `ctool ha reset {id}`");
        };

        let used = self.fencings_within(now, id, window);
        let attempts = format!("{used} of {count} attempts used in the last {} s", window.as_secs());
        if u32::try_from(used).is_ok_and(|used| used < count) {
            format!("automatic fencing stays enabled ({attempts})")
        } else {
            format!("automatic fencing of this host is suspended ({attempts})")
        }
    }

    /// Returns the alerts about fence devices that are distrusted or fail their checks. A device is
    /// distrusted after a false report, such as "off" for a running host.
    fn fence_device_alerts(&self, id: &HostId, host: &HostEntry) -> Vec<DetailedAlert> {
        // `ctool ha reset` makes the manager use the fence devices again. If the host is disconnected, an
        // operator must instead check that the host is off, and confirm it.
        let remedy = if host.is_up() {
            SuggestedCommand::Reset { host: id.clone() }
        } else {
            SuggestedCommand::ConfirmOff { host: id.clone() }
        };

        let mut alerts = Vec::new();
        for shared in self.fencing.shared_devices(id) {
            let text =
                format!("{shared}; the device is not used until each host has its own address or plug");
            alerts.push(
                host_alert(AlertKind::FenceDeviceDistrusted, id, host, text).with_detail(&shared.device),
            );
        }

        let distrust = |why: &str, awaits_on_report: bool| {
            let mut text = why.to_owned();
            if awaits_on_report {
                text += "; after the reset, the manager is waiting for a report that the host is on";
            }
            host_alert(AlertKind::FenceDeviceDistrusted, id, host, text).with_suggestion(remedy.clone())
        };

        // One alert covers all devices if none of them can be used because of a false report.
        let against_every_level = self.false_report_against_all(id);
        if let Some(why) = self.state.distrusted.get(id) {
            alerts.push(distrust(why, false));
        } else if let Some(why) = against_every_level {
            let mut levels = self.configured_fence_levels(id).iter();
            alerts.push(distrust(why, levels.any(|level| self.level_awaits_on_report(id, level))));
        }

        let mut devices: BTreeMap<&str, &str> = device_distrust(self.state, id)
            .filter_map(|entry| Some((entry.device()?, entry.why())))
            .collect();
        for shared in self.fencing.shared_devices(id) {
            devices.remove(shared.device.as_str());
        }
        for (device, why) in devices {
            if against_every_level.is_none() || self.controls_wrong_machine(id, device) {
                alerts.push(distrust(why, self.fencing.awaits_on_report(id, device)).with_detail(device));
            }
        }

        alerts.extend(self.failing_device_alerts(id, host));
        alerts
    }

    fn failing_device_alerts(&self, id: &HostId, host: &HostEntry) -> Vec<DetailedAlert> {
        let Some(check) = self.fencing.check(id) else { return Vec::new() };

        let mut problems = check.problems.clone();
        for slot in &check.off_devices {
            let level = self.configured_fence_levels(id).get(slot.level);
            let Some(device) = level.and_then(|level| level.devices.get(slot.device)) else { continue };
            problems.entry(*slot).or_insert_with(|| {
                format!(
                    "fence device {} is off although the host is running; switch it on, or correct its plug",
                    device.name
                )
            });
        }

        let alerts = problems.into_iter().map(|(slot, problem)| {
            host_alert(AlertKind::FenceDeviceFailing, id, host, problem)
                .with_detail(&format!("{}.{}", slot.level, slot.device))
                .with_suggestion(SuggestedCommand::PowerStatus { host: id.clone() })
        });
        alerts.collect()
    }

    fn has_no_device_with_status(&self, id: &HostId) -> bool {
        let Some(check) = self.fencing.check(id) else { return false };
        let mut devices = self.configured_fence_levels(id).iter().flat_map(|level| &level.devices);
        devices.all(|device| check.without_status.contains(&device.name))
    }

    /// Returns alerts for safety features that a host lacks.
    fn setup_alerts(&self, id: &HostId, host: &HostEntry) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        if host.config.is_some() && !host.can_be_fenced() && self.leadership.manages() {
            let text = "the host has no fence device, so its groups cannot fail over automatically";
            alerts.push(host_alert(AlertKind::NoFenceDevice, id, host, text));
        }

        if host.can_be_fenced() && self.leadership.manages() && self.has_no_device_with_status(id) {
            let text = "no fence agent of the host has the action `status`, so its groups cannot fail over \
                        automatically";
            alerts.push(host_alert(AlertKind::NoFenceDevice, id, host, text));
        }

        let Some(agent) = &host.agent else { return alerts };
        if agent.isolation == Isolation::Scan {
            let text = "the agent cannot use cgroups, so it may lose track of an operation's processes";
            alerts.push(host_alert(AlertKind::NoCgroups, id, host, text));
        }
        if host.wants_self_protection() && agent.watchdog.is_none() {
            let text = "self-protection is configured, but the host has no hardware watchdog";
            alerts.push(host_alert(AlertKind::NoWatchdog, id, host, text));
        }
        alerts
    }
}

/// Returns false for an orderly reboot or a restart of the agent, which must not raise the alert of an expired
/// fencing again.
fn may_be_down_since_fencing(host: &HostEntry) -> bool {
    match host.state {
        HostState::Off => !host.has_left(),
        // A host that this manager has reached before is unseen while it boots, also after its fencing.
        HostState::Unseen => !host.was_registered || host.counted_as_off.is_some(),
        HostState::Lost | HostState::Fencing => true,
        HostState::Connected | HostState::Suspect | HostState::AgentDown | HostState::Refused => false,
    }
}

/// A host that boots after its fencing is unseen too, but other alerts cover it.
fn is_first_contact_overdue(now: Now, host: &HostEntry) -> bool {
    let is_overdue = now.mono.since(host.added_at) > FIRST_CONTACT_TIME;
    is_overdue && host.config.is_some() && !host.was_registered
}

fn host_alert(kind: AlertKind, id: &HostId, host: &HostEntry, text: impl Into<String>) -> DetailedAlert {
    DetailedAlert::new(kind, id.as_str(), text, host.since.0)
}

/// Alerts about moves, resources and targets.
impl View<'_> {
    fn abandoned_move_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for (id, interrupted) in self.commands.interrupted_moves() {
            let InterruptedMove::GivenUp { destination, why, since } = interrupted else { continue };
            let text = format!(
                "the move to {destination} was interrupted by a manager restart and has been abandoned: {why}"
            );
            let repeat = SuggestedCommand::Move { group: id.clone(), to: destination.clone() };
            alerts.push(
                DetailedAlert::new(AlertKind::MoveAbandoned, id.as_str(), text, *since)
                    .with_suggestion(repeat),
            );
        }
        alerts
    }

    /// Returns one alert for each configured resource that duplicates an earlier one.
    fn duplicate_resource_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for (id, definition) in self.resources.iter().filter(|(_, definition)| definition.is_configured) {
            let mut earlier = definition.aliases.range(..id).filter_map(|alias| self.resources.get(alias));
            let Some(original) = earlier.find(|alias| alias.is_configured) else { continue };

            let evidence = if Resource::is_unnamed(&definition.spec) {
                format!(
                    "both have the same values for the parameters that identify a {} resource",
                    definition.spec.kind
                )
            } else {
                "their device names lead to the same disk".to_owned()
            };
            let text = format!(
                "this resource duplicates {}: {evidence}, so only one of the two will be started; fix the \
                 configuration",
                original.spec.id
            );
            let name = definition.spec.id.as_str();
            let alert = DetailedAlert::new(
                AlertKind::DuplicateResource,
                name,
                text,
                self.leadership.started_at_wall(),
            );
            alerts.push(alert.with_suggestion(SuggestedCommand::Reload));
        }
        alerts
    }

    /// Returns alerts for the targets that were found mounted from another disk than the configured one. They keep
    /// running, because the configuration may be outdated.
    fn wrong_disk_alerts(&self) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for target in self.config.file_systems.values().flat_map(|system| &system.targets) {
            let Some(host) = self.resources.running_on(&target.resource) else { continue };
            let Some(difference) = self.resources.wrong_disk(&target.resource, host) else { continue };

            let text = format!(
                "the target is mounted on {host}, but would not be started there again: {difference}; stop the \
                 target if that disk is an old copy, or else correct its `serial` and reload"
            );
            let since = self.leadership.started_at_wall();
            alerts.push(DetailedAlert::new(AlertKind::TargetNotInService, &target.name, text, since));
        }
        alerts
    }

    /// Returns alerts for the pools that are not in service, and that no command would create because they have no new
    /// target.
    fn unused_pool_alerts(&self) -> Vec<DetailedAlert> {
        let mut has_new_target = BTreeMap::new();
        for target in self.config.file_systems.values().flat_map(|system| &system.targets) {
            let Some(pool) = self.config.pool_resource(target).map(|pool| &pool.spec.id) else { continue };
            if self.groups.is_not_in_service(pool) {
                *has_new_target.entry(pool).or_insert(false) |= plan::is_new(target, self.state);
            }
        }

        let mut alerts = Vec::new();
        for (pool, _) in has_new_target.into_iter().filter(|(_, has_new_target)| !has_new_target) {
            let text = format!(
                "pool {pool} is configured but not in service, and will not be started or failed over; if it exists, \
                 remove its `vdevs`, or else give its targets `format: true`, and reload"
            );
            let since = self.leadership.started_at_wall();
            alerts.push(DetailedAlert::new(AlertKind::TargetNotInService, pool.as_str(), text, since));
        }
        alerts
    }

    /// Returns alerts for configured targets that are not in service and that no running command is creating.
    /// There is one alert for each file system, which names the first such target.
    fn new_target_alerts(&self) -> Vec<DetailedAlert> {
        let busy_objects: BTreeMap<_, _> = self.objects_with_open_jobs().collect();
        let mut alerts = Vec::new();
        for system in self.config.file_systems.values() {
            let new: Vec<_> =
                system.targets.iter().filter(|target| plan::is_new(target, self.state)).collect();
            let mut without_job =
                new.iter().filter(|target| !busy_objects.contains_key(target.name.as_str()));
            let Some(first) = without_job.next() else { continue };

            let which = match without_job.count() {
                0 => format!("{} is", first.name),
                more => format!("{} and {more} more targets are", first.name),
            };
            let text =
                format!("{which} configured but not in service, and will not be started or failed over");

            // `rank` gives the start order. Ranks 0 and 1 are the MGS and MDT0000, without which the file
            // system does not exist.
            let lacks_mgs_or_first_mdt = new.iter().any(|target| target.rank() < 2);
            let file_system = system.name.clone();
            let remedy = if lacks_mgs_or_first_mdt {
                SuggestedCommand::CreateFileSystem { file_system }
            } else {
                SuggestedCommand::ExtendFileSystem { file_system }
            };

            let alert = DetailedAlert::new(
                AlertKind::TargetNotInService,
                &system.name,
                text,
                self.leadership.started_at_wall(),
            );
            alerts.push(alert.with_suggestion(remedy));
        }
        alerts
    }
}
