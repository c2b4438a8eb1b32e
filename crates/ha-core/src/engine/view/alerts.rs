//! Builds the alerts. They are derived from the current state, so an alert exists exactly as long as its
//! cause.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::FenceAttempts;
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::protocol::Isolation;
use coordinatool_ha_model::status::{Alert, AlertKind, HostState, Phase};

use super::View;
use crate::engine::event::LostState;
use crate::engine::parts::commands::InterruptedMove;
use crate::engine::parts::hosts::{HostEntry, MustFence};

impl View<'_> {
    pub fn alerts(&self, now: Now) -> Vec<Alert> {
        let mut alerts = self.cluster_alerts();
        for (id, host) in self.hosts.iter() {
            alerts.extend(self.liveness_alert(id, host));
            alerts.extend(self.fencing_alerts(now, id, host));
            alerts.extend(self.setup_alerts(id, host));
        }
        alerts.extend(self.group_alerts(now));
        alerts.extend(self.multi_mount_alerts());
        alerts.sort();
        alerts
    }

    fn cluster_alerts(&self) -> Vec<Alert> {
        let alert = |kind, text: String| Alert::new(kind, "cluster", text, self.leadership.begun_at());
        let takeover = || "ctool ha takeover".to_owned();
        let mut alerts = Vec::new();
        if let Some(epoch) = self.leadership.superseded() {
            let text = format!(
                "another manager has taken over (epoch {epoch}), so this manager is only \
                     observing; stop one of the two managers"
            );
            alerts.push(alert(AlertKind::Superseded, text).with_command(takeover()));
        }
        if let Some(why) = &self.state.went_back {
            let text = format!(
                "etcd has lost data: {why}; starts, stops and fencing are suspended until an \
                     operator confirms a takeover"
            );
            alerts.push(alert(AlertKind::EtcdWentBack, text).with_command(takeover()));
        }
        if self.state.detached && !self.uses_etcd() && self.config.source.is_some() {
            let text = "this manager is detached from etcd, so no standby can take over".to_owned();
            let command = "ctool ha etcd attach".to_owned();
            alerts.push(alert(AlertKind::EtcdDetached, text).with_command(command));
        }
        if let LostState::Damaged(how) = self.leadership.lost_state() {
            let text = format!("part of the stored manager state was damaged: {how}");
            alerts.push(alert(AlertKind::StateDamaged, text));
        }
        alerts
    }

    fn liveness_alert(&self, id: &HostId, host: &HostEntry) -> Option<Alert> {
        let (kind, text, command) = match host.state {
            HostState::Refused if host.has_other_manager => {
                let command = "ctool ha takeover".to_owned();
                (AlertKind::HostHasOtherManager, host.detail.clone(), Some(command))
            }
            HostState::Refused => (AlertKind::HostRefused, host.detail.clone(), None),
            HostState::Lost => {
                (AlertKind::HostLost, format!("the host is lost: {}", host.detail), self.advice_on_lost(id))
            }
            HostState::AgentDown => {
                let text = format!("{}; {}", host.detail, self.agent_down_consequence(id));
                (AlertKind::AgentDown, text, Some("systemctl start coordinatool-agent".to_owned()))
            }
            _ => return None,
        };
        Some(Alert::new(kind, id.as_str(), text, host.since.0).with_command(command))
    }

    fn fencing_alerts(&self, now: Now, id: &HostId, host: &HostEntry) -> Vec<Alert> {
        let alert = |kind, text: String| Alert::new(kind, id.as_str(), text, host.since.0);
        let command = |verb: &str| format!("ctool ha {verb} {id}");
        let mut alerts = Vec::new();
        // A reset makes the manager use the devices again. For a disconnected host, an operator must check
        // the power instead.
        let remedy = if host.is_up() { "reset" } else { "confirm-off" };
        let devices = self.state.distrusted_devices.get(id).into_iter().flat_map(|devices| devices.values());
        let devices = devices.filter(|why| host.distrust.as_ref() != Some(why));
        for why in host.distrust.iter().chain(devices) {
            alerts.push(alert(AlertKind::FenceDeviceDistrusted, why.clone()).with_command(command(remedy)));
        }
        if let Some(MustFence { why, .. }) = &host.must_fence {
            let force = if self.would_fence(id) { "" } else { " --force" };
            let text = format!("the host must be fenced: {why}");
            alerts.push(alert(AlertKind::HostMustBeFenced, text).with_command(command("fence") + force));
        }
        // While an attempt is running, the alerts of the host's groups report it.
        if self.is_fenced(id) && !self.fencing.runs().get(id).is_some_and(|change| change.is_fence()) {
            let mut attempts = self.state.fences.get(id).into_iter().flatten();
            let (kind, what, remedy) = if !host.is_up() && self.last_fencing_failed(id).is_some() {
                (AlertKind::FencingFailed, "fencing the host failed", "confirm-off")
            } else if attempts.any(|attempt| matches!(attempt.result, Some((true, _)))) {
                (AlertKind::HostFenced, "the host was fenced", "reset")
            } else {
                (AlertKind::FencingFailed, "fencing the host was attempted but has not succeeded", "reset")
            };
            let text = format!("{what}; {}", self.state_of_automatic_fencing(now, id));
            alerts.push(alert(kind, text).with_command(command(remedy)));
        }
        if let Some((why, _)) = &host.unfencing_failed {
            let text = format!("unfencing failed, so no resource will be started on the host: {why}");
            alerts.push(alert(AlertKind::UnfencingFailed, text));
        }
        for problems in self.fencing.check(id).into_iter().flat_map(|check| check.problems.values()) {
            alerts.push(
                alert(AlertKind::FenceDeviceFailing, problems.clone()).with_command(command("power status")),
            );
        }
        alerts
    }

    /// Returns alerts for safety features that a host lacks.
    fn setup_alerts(&self, id: &HostId, host: &HostEntry) -> Vec<Alert> {
        let alert = |kind, text: &str| Alert::new(kind, id.as_str(), text, host.since.0);
        let mut alerts = Vec::new();
        if host.config.is_some() && !host.can_be_fenced() && self.leadership.manages() {
            alerts.push(alert(
                AlertKind::NoFenceDevice,
                "the host has no fence device, so its groups cannot fail over automatically",
            ));
        }
        if host.agent.as_ref().is_some_and(|agent| agent.isolation == Isolation::Scan) {
            let text = "the agent cannot use cgroups, so it may lose track of an operation's processes";
            alerts.push(alert(AlertKind::NoCgroups, text));
        }
        if host.config.as_ref().is_some_and(|config| config.self_protection.is_some())
            && host.agent.as_ref().is_some_and(|agent| agent.watchdog.is_none())
        {
            let text = "self-protection is configured, but the host has no hardware watchdog";
            alerts.push(alert(AlertKind::NoWatchdog, text));
        }
        alerts
    }

    fn group_alerts(&self, now: Now) -> Vec<Alert> {
        let mut alerts = Vec::new();
        for (id, group) in self.groups.iter() {
            // Such a group is down just like one that has failed on all of its hosts.
            if matches!(group.phase, Phase::Planned | Phase::Starting)
                && let Some((resource, failure)) = self.failure_on_remaining_hosts(now, id)
            {
                let text = format!(
                    "{resource} failed on every available host (last failure: {} on {}: {})",
                    failure.action, failure.host, failure.what
                );
                let alert = Alert::new(AlertKind::GroupFailed, id.as_str(), text, group.since);
                alerts.push(alert.with_command(Some(format!("ctool ha clear {id}"))));
                continue;
            }

            let kind = match group.phase {
                Phase::Frozen => AlertKind::GroupFrozen,
                // The refusal has its own alert.
                Phase::Failed if self.has_disk_refusal(id) => continue,
                Phase::Failed => AlertKind::GroupFailed,
                _ if group.waits_for.is_empty() => continue,
                Phase::Unknown | Phase::Stopped => AlertKind::GroupDown,
                _ => AlertKind::GroupWaiting,
            };
            let text = group.waits_for.join("; ");
            let clear = (group.phase == Phase::Failed).then(|| format!("ctool ha clear {id}"));
            let command = clear.or_else(|| group.waits_for.iter().find_map(|text| command_in(text)));
            alerts.push(Alert::new(kind, id.as_str(), text, group.since).with_command(command));
        }
        for (id, interrupted) in self.commands.interrupted_moves() {
            let InterruptedMove::GivenUp { destination: host, why, since } = interrupted else { continue };
            let text = format!(
                "the move to {host} was interrupted by a manager restart and has been abandoned: \
                     {why}"
            );
            let command = format!("ctool ha move {id} --to {host}");
            alerts
                .push(Alert::new(AlertKind::MoveAbandoned, id.as_str(), text, *since).with_command(command));
        }
        alerts
    }

    /// Returns one alert for each configured resource that duplicates an earlier one.
    pub fn alias_alerts(&self) -> impl Iterator<Item = Alert> {
        self.resources.iter().filter(|(_, definition)| definition.current).filter_map(|(id, definition)| {
            let mut aliases = definition.aliases.range(..id).filter_map(|alias| self.resources.get(alias));
            let kind = &definition.spec.kind;
            let other = &aliases.find(|alias| alias.current)?.spec.id;
            let text = format!(
                "this resource duplicates {other}: all parameters that {kind} marks as unique are \
                     equal, so only one of the two will be started; fix the configuration"
            );
            let alert = Alert::new(
                AlertKind::DuplicateResource,
                definition.spec.id.as_str(),
                text,
                self.leadership.begun_at(),
            );
            Some(alert.with_command("ctool ha reload".to_owned()))
        })
    }

    /// Returns alerts for configured targets that are not in service and that no running command is creating.
    pub fn new_target_alerts(&self) -> Vec<Alert> {
        let busy_objects: BTreeMap<_, _> = self.objects_with_open_jobs().collect();
        let mut alerts = Vec::new();
        for system in self.config.file_systems.values() {
            let new: Vec<_> =
                system.targets.iter().filter(|target| plan::is_new(target, self.state)).collect();
            let mut left = new.iter().filter(|target| !busy_objects.contains_key(target.name.as_str()));
            let Some(first) = left.next() else { continue };
            let which = match left.count() {
                0 => format!("{} is", first.name),
                more => format!("{} and {more} more targets are", first.name),
            };
            let verb = if new.iter().any(|target| target.rank() < 2) { "create" } else { "extend" };
            let text =
                format!("{which} configured but not in service, and will not be started or failed over");
            let alert =
                Alert::new(AlertKind::TargetNotInService, &system.name, text, self.leadership.begun_at());
            alerts.push(alert.with_command(format!("ctool fs {verb} {}", system.name)));
        }
        alerts
    }

    /// Describes whether a previously fenced host can be fenced again automatically.
    fn state_of_automatic_fencing(&self, now: Now, id: &HostId) -> String {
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

    /// Returns the command that lets the groups of a lost host fail over, unless a power run is already in
    /// progress.
    fn advice_on_lost(&self, id: &HostId) -> Option<String> {
        if self.fencing.runs().contains_key(id) {
            return None;
        }
        let host = self.hosts.get(id)?;
        let hopeless =
            !host.can_be_fenced() || host.distrust.is_some() || self.last_fencing_failed(id).is_some();
        let command = if hopeless {
            "confirm-off"
        } else if self.is_fenced(id) {
            "reset"
        } else if self.would_fence(id) {
            "fence"
        } else {
            // No other host can take the groups. Their own alerts suggest a command.
            return None;
        };
        Some(format!("ctool ha {command} {id}"))
    }

    /// Describes what the manager will do if a host's agent stays down.
    fn agent_down_consequence(&self, id: &HostId) -> String {
        let grace = self.config.settings.agent_grace.as_secs_f64();
        let there = self.groups_on(id);
        let names: Vec<&str> = there.iter().map(GroupId::as_str).collect();
        let names = names.join(", ");
        if !self.acts() {
            return "this manager is only observing and will take no action".to_owned();
        }
        if there.is_empty() {
            return format!("the host will be considered lost after {grace} s; no group is running on it");
        }
        if let Some(group) = self.unmanaged_group_on(id) {
            return format!(
                "the host will be considered lost after {grace} s, but will not be fenced because \
                     {group} is not managed"
            );
        }
        if !self.hosts.get(id).is_some_and(|host| host.can_be_fenced()) {
            return format!(
                "the host will be considered lost after {grace} s; it has no fence device, so \
                     {names} will not fail over"
            );
        }
        format!(
            "unless the agent is back within {grace} s, the host will be powered off and {names} will \
             be started elsewhere"
        )
    }
}

/// Extracts the first suggested command from a group's reason for waiting. Such a reason must put the command
/// in backticks.
fn command_in(text: &str) -> Option<String> {
    let (_, rest) = text.split_once("`ctool ha ")?;
    let (arguments, _) = rest.split_once('`')?;
    Some(format!("ctool ha {arguments}"))
}

#[cfg(test)]
mod tests {
    use super::command_in;

    #[test]
    fn the_first_quoted_command_is_extracted() {
        let text = "see `fence_attempts`; run `ctool ha confirm-off h1`; otherwise run `ctool ha reset h1`";
        assert_eq!(command_in(text).as_deref(), Some("ctool ha confirm-off h1"));
        assert_eq!(command_in("h1 is shutting down"), None);
    }
}
