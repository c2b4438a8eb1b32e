//! What needs an operator: derived from what is, so an alert is there exactly as long as its cause.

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
        alerts.extend(self.group_alerts());
        alerts.sort();
        alerts
    }

    fn cluster_alerts(&self) -> Vec<Alert> {
        let alert = |kind, text: String| Alert::new(kind, "cluster", text, self.leadership.begun_at());
        let takeover = || "coordinatool-client ha takeover".to_owned();
        let mut alerts = Vec::new();
        if let Some(epoch) = self.leadership.superseded() {
            let text = format!(
                "another manager has taken over (epoch {epoch}): this one only observes; one of the two must be stopped"
            );
            alerts.push(alert(AlertKind::Superseded, text).with_command(takeover()));
        }
        if let Some(why) = &self.state.went_back {
            let text = format!(
                "etcd went back: {why}; nothing is started, stopped or fenced until an operator confirms"
            );
            alerts.push(alert(AlertKind::EtcdWentBack, text).with_command(takeover()));
        }
        if self.state.detached && !self.uses_etcd() && self.config.source.is_some() {
            let text = "this manager goes on without etcd, so no other can take over".to_owned();
            let command = "coordinatool-client ha etcd attach".to_owned();
            alerts.push(alert(AlertKind::EtcdDetached, text).with_command(command));
        }
        if let LostState::Damaged(how) = self.leadership.lost_state() {
            let text = format!("a part of the stored state was damaged: {how}");
            alerts.push(alert(AlertKind::StateDamaged, text));
        }
        alerts
    }

    fn liveness_alert(&self, id: &HostId, host: &HostEntry) -> Option<Alert> {
        let (kind, text, command) = match host.state {
            HostState::Refused if host.has_other_manager => {
                let command = "coordinatool-client ha takeover".to_owned();
                (AlertKind::HostHasOtherManager, host.detail.clone(), Some(command))
            }
            HostState::Refused => (AlertKind::HostRefused, host.detail.clone(), None),
            HostState::Lost => {
                (AlertKind::HostLost, format!("it is lost: {}", host.detail), self.advice_on_lost(id))
            }
            HostState::AgentDown => {
                let text = format!("{}; {}", host.detail, self.what_follows(id));
                (AlertKind::AgentDown, text, Some("systemctl start coordinatool-agent".to_owned()))
            }
            _ => return None,
        };
        Some(Alert::new(kind, id.as_str(), text, host.since.0).with_command(command))
    }

    fn fencing_alerts(&self, now: Now, id: &HostId, host: &HostEntry) -> Vec<Alert> {
        let alert = |kind, text: String| Alert::new(kind, id.as_str(), text, host.since.0);
        let command = |verb: &str| format!("coordinatool-client ha {verb} {id}");
        let mut alerts = Vec::new();
        // A reset makes the manager use the devices again. A silent host needs an operator who checks its power.
        let remedy = if host.is_up() { "reset" } else { "confirm-off" };
        let devices = self.state.distrusted_devices.get(id).into_iter().flat_map(|devices| devices.values());
        let devices = devices.filter(|why| host.distrust.as_ref() != Some(why));
        for why in host.distrust.iter().chain(devices) {
            alerts.push(alert(AlertKind::FenceDeviceDistrusted, why.clone()).with_command(command(remedy)));
        }
        if let Some(MustFence { why, .. }) = &host.must_fence {
            let force = if self.would_fence(id) { "" } else { " --force" };
            let text = format!("it must be fenced: {why}");
            alerts.push(alert(AlertKind::HostMustBeFenced, text).with_command(command("fence") + force));
        }
        // While an attempt is running, the alerts of the host's groups report it.
        if self.is_fenced(id) && !self.fencing.runs().get(id).is_some_and(|change| change.is_fence()) {
            let mut attempts = self.state.fences.get(id).into_iter().flatten();
            let (kind, what, remedy) = if !host.is_up() && self.last_fencing_failed(id).is_some() {
                (AlertKind::FencingFailed, "fencing it failed", "confirm-off")
            } else if attempts.any(|attempt| matches!(attempt.result, Some((true, _)))) {
                (AlertKind::HostFenced, "it was fenced", "reset")
            } else {
                (AlertKind::FencingFailed, "fencing it was tried, without success yet", "reset")
            };
            let text = format!("{what}; {}", self.state_of_automatic_fencing(now, id));
            alerts.push(alert(kind, text).with_command(command(remedy)));
        }
        if let Some((why, _)) = &host.unfencing_failed {
            let text = format!("its fence devices do not let it in, so nothing is started there: {why}");
            alerts.push(alert(AlertKind::UnfencingFailed, text));
        }
        for wrong in self.fencing.check(id).into_iter().flat_map(|check| check.wrong.values()) {
            alerts.push(
                alert(AlertKind::FenceDeviceFailing, wrong.clone()).with_command(command("power status")),
            );
        }
        alerts
    }

    /// Alerts for protection that a host lacks.
    fn setup_alerts(&self, id: &HostId, host: &HostEntry) -> Vec<Alert> {
        let alert = |kind, text: &str| Alert::new(kind, id.as_str(), text, host.since.0);
        let mut alerts = Vec::new();
        if host.config.is_some() && !host.can_be_fenced() && self.leadership.manages() {
            alerts
                .push(alert(AlertKind::NoFenceDevice, "it has no fence device: its groups cannot fail over"));
        }
        if host.agent.as_ref().is_some_and(|agent| agent.isolation == Isolation::Scan) {
            let text = "its agent has no cgroups: processes of an operation may escape it";
            alerts.push(alert(AlertKind::NoCgroups, text));
        }
        if host.config.as_ref().is_some_and(|config| config.self_protection.is_some())
            && host.agent.as_ref().is_some_and(|agent| agent.watchdog.is_none())
        {
            let text = "self-protection is configured, but it has no hardware watchdog";
            alerts.push(alert(AlertKind::NoWatchdog, text));
        }
        alerts
    }

    fn group_alerts(&self) -> Vec<Alert> {
        let mut alerts = Vec::new();
        for (id, group) in self.groups.iter() {
            let kind = match group.phase {
                Phase::Frozen => AlertKind::GroupFrozen,
                Phase::Failed => AlertKind::GroupFailed,
                _ if group.waits_for.is_empty() => continue,
                Phase::Unknown | Phase::Stopped => AlertKind::GroupDown,
                _ => AlertKind::GroupWaiting,
            };
            let text = group.waits_for.join("; ");
            let clear = (group.phase == Phase::Failed).then(|| format!("coordinatool-client ha clear {id}"));
            let command = clear.or_else(|| group.waits_for.iter().find_map(|text| command_in(text)));
            alerts.push(Alert::new(kind, id.as_str(), text, group.since).with_command(command));
        }
        for (id, interrupted) in self.commands.interrupted_moves() {
            let InterruptedMove::GivenUp { destination: host, why, since } = interrupted else { continue };
            let text = format!(
                "its move to {host}, which a restart of the manager interrupted, was given up: {why}"
            );
            let command = format!("coordinatool-client ha move {id} --to {host}");
            alerts
                .push(Alert::new(AlertKind::MoveAbandoned, id.as_str(), text, *since).with_command(command));
        }
        alerts
    }

    /// One alert for each resource that the configuration has under an earlier name as well.
    pub fn alias_alerts(&self) -> impl Iterator<Item = Alert> {
        self.resources.iter().filter(|(_, subject)| subject.current).filter_map(|(id, subject)| {
            let mut aliases = subject.aliases.range(..id).filter_map(|alias| self.resources.get(alias));
            let kind = &subject.spec.kind;
            let other = &aliases.find(|alias| alias.current)?.spec.id;
            let text = format!(
                "it is the same as {other} by the parameters that {kind} calls unique, so only one is started: correct the configuration"
            );
            let alert = Alert::new(AlertKind::DuplicateResource, subject.spec.id.as_str(), text, self.leadership.begun_at());
            Some(alert.with_command("coordinatool-client ha reload".to_owned()))
        })
    }

    /// Targets that nothing keeps running, and that no command is about to make.
    pub fn new_target_alerts(&self) -> Vec<Alert> {
        let at_work: BTreeMap<_, _> = self.objects_at_work().collect();
        let mut alerts = Vec::new();
        for system in self.config.file_systems.values() {
            let new: Vec<_> =
                system.targets.iter().filter(|target| plan::is_new(target, self.state)).collect();
            let mut left = new.iter().filter(|target| !at_work.contains_key(target.name.as_str()));
            let Some(first) = left.next() else { continue };
            let which = match left.count() {
                0 => format!("{} is", first.name),
                more => format!("{} and {more} more targets are", first.name),
            };
            let verb = if new.iter().any(|target| target.rank() < 2) { "create" } else { "extend" };
            let text = format!("{which} not in service: neither started nor failed over");
            let alert =
                Alert::new(AlertKind::TargetNotInService, &system.name, text, self.leadership.begun_at());
            alerts.push(alert.with_command(format!("coordinatool-client fs {verb} {}", system.name)));
        }
        alerts
    }

    /// Whether a host that was fenced would be fenced again without an operator.
    fn state_of_automatic_fencing(&self, now: Now, id: &HostId) -> String {
        let FenceAttempts::Within { count, window } = self.config.settings.fence_attempts else {
            return "automatic fencing of it is disabled until it is reset".to_owned();
        };
        let used = self.fencings_within(now, id, window);
        let attempts = format!("{used} of {count} attempts used in the last {} s", window.as_secs());
        if u32::try_from(used).is_ok_and(|used| used < count) {
            format!("automatic fencing stays enabled ({attempts})")
        } else {
            format!("automatic fencing of it is suspended ({attempts})")
        }
    }

    /// What gets the groups of a lost host on, unless that is under way.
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
            // Its groups have nowhere to go: they say what helps.
            return None;
        };
        Some(format!("coordinatool-client ha {command} {id}"))
    }

    /// What comes of it when the agent of a host stays away.
    fn what_follows(&self, id: &HostId) -> String {
        let grace = self.config.settings.agent_grace.as_secs_f64();
        let there = self.groups_on(id);
        let names: Vec<&str> = there.iter().map(GroupId::as_str).collect();
        let names = names.join(", ");
        if !self.acts() {
            return "this manager only observes, so nothing follows".to_owned();
        }
        if there.is_empty() {
            return format!("after {grace} s it counts as lost; no group is there");
        }
        if let Some(group) = self.unmanaged_group_on(id) {
            return format!(
                "after {grace} s it counts as lost; it is not powered off, since {group} is not managed"
            );
        }
        if !self.hosts.get(id).is_some_and(|host| host.can_be_fenced()) {
            return format!(
                "after {grace} s it counts as lost; nothing takes over {names}, since it has no fence device"
            );
        }
        format!("unless it is back after {grace} s, the host is powered off, and {names} started elsewhere")
    }
}

/// The first command that a text advises.
fn command_in(text: &str) -> Option<String> {
    let from = text.find("coordinatool-client ha ")?;
    let command = text.get(from..)?.split([';', ',', ')']).next()?;
    Some(command.trim().to_owned())
}
