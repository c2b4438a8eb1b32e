//! What needs an operator: derived from what is, so an alert is there exactly as long as its cause.

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::FenceAttempts;
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::protocol::Isolation;
use coordinatool_ha_model::status::{Alert, HostState, Phase, Severity};

use super::event::LostState;
use super::hosts::MustFence;
use super::machine::Engine;

impl Engine {
    pub(super) fn alerts(&self, now: Now) -> Vec<Alert> {
        let mut alerts = Vec::new();
        let mut add = |severity, object: &str, text: String, command: Option<String>, since: i64| {
            alerts.push(Alert { severity, object: object.to_owned(), text, command, since });
        };
        if let Some(epoch) = self.superseded {
            let text = format!(
                "another manager has taken over (epoch {epoch}): this one only observes; one of the two must be stopped"
            );
            add(
                Severity::Critical,
                "cluster",
                text,
                Some("coordinatool-client ha takeover".to_owned()),
                self.begun_at,
            );
        }
        if let Some(why) = &self.state.went_back {
            let text = format!(
                "etcd went back: {why}; nothing is started, stopped or fenced until an operator confirms"
            );
            let command = Some("coordinatool-client ha takeover".to_owned());
            add(Severity::Critical, "cluster", text, command, self.begun_at);
        }
        if self.state.detached && !self.uses_etcd() && self.config.source.is_some() {
            let text = "this manager goes on without etcd, so no other can take over".to_owned();
            let command = Some("coordinatool-client ha etcd attach".to_owned());
            add(Severity::Warning, "cluster", text, command, self.begun_at);
        }
        if let LostState::Damaged(how) = &self.lost {
            add(
                Severity::Warning,
                "cluster",
                format!("a part of the stored state was damaged: {how}"),
                None,
                self.begun_at,
            );
        }
        for (id, host) in &self.hosts {
            let since = host.since.0;
            // Its devices are asked again after a reset; who is silent needs somebody who looks.
            let believe = if host.is_up() { "reset" } else { "confirm-off" };
            let believe = format!("coordinatool-client ha {believe} {id}");
            if let Some(why) = &host.distrust {
                let command = believe.clone();
                add(Severity::Critical, id.as_str(), why.clone(), Some(command), since);
            }
            for why in self.state.distrusted_devices.get(id).into_iter().flat_map(|devices| devices.values())
            {
                if host.distrust.as_ref() != Some(why) {
                    add(Severity::Critical, id.as_str(), why.clone(), Some(believe.clone()), since);
                }
            }
            if let Some(MustFence { why, .. }) = &host.must_fence {
                let force = if self.would_fence(id) { "" } else { " --force" };
                let command = format!("coordinatool-client ha fence {id}{force}");
                add(
                    Severity::Critical,
                    id.as_str(),
                    format!("it must be fenced: {why}"),
                    Some(command),
                    since,
                );
            }
            match host.state {
                HostState::Refused => {
                    let command = host
                        .detail
                        .contains("obeys another manager")
                        .then(|| "coordinatool-client ha takeover".to_owned());
                    add(Severity::Critical, id.as_str(), host.detail.clone(), command, since);
                }
                HostState::Lost => {
                    let text = format!("it is lost: {}", host.detail);
                    add(Severity::Critical, id.as_str(), text, self.advice_on_lost(id), since)
                }
                HostState::AgentDown => {
                    let text = format!("{}; {}", host.detail, self.what_follows(id));
                    let command = Some("systemctl start coordinatool-agent".to_owned());
                    add(Severity::Warning, id.as_str(), text, command, since);
                }
                _ => {}
            }
            // While it is tried again its groups say so.
            if self.is_fenced(id) && !self.power.get(id).is_some_and(|change| change.is_fence()) {
                let silent = !host.is_up() && self.last_fencing_failed(id).is_some();
                let command = if silent { "confirm-off" } else { "reset" };
                let command = format!("coordinatool-client ha {command} {id}");
                let attempts = self.state.fences.get(id).into_iter().flatten();
                let done = attempts.into_iter().any(|attempt| matches!(attempt.result, Some((true, _))));
                let what = if done { "it was fenced" } else { "fencing it was tried, without success yet" };
                let what = if silent { "fencing it failed" } else { what };
                let text = format!("{what}; {}", self.state_of_automatic_fencing(now, id));
                add(Severity::Warning, id.as_str(), text, Some(command), since);
            }
            if let Some((why, _)) = &host.unfencing_failed {
                let text = format!("its fence devices do not let it in, so nothing is started there: {why}");
                add(Severity::Critical, id.as_str(), text, None, since);
            }
            if host.config.is_some() && !host.can_be_fenced() && self.manage {
                add(
                    Severity::Warning,
                    id.as_str(),
                    "it has no fence device: its groups cannot fail over".to_owned(),
                    None,
                    since,
                );
            }
            if host.agent.as_ref().is_some_and(|agent| agent.isolation == Isolation::Scan) {
                let text = "its agent has no cgroups: processes of an operation may escape it".to_owned();
                add(Severity::Warning, id.as_str(), text, None, since);
            }
            if host.config.as_ref().is_some_and(|config| config.self_protection.is_some())
                && host.agent.as_ref().is_some_and(|agent| agent.watchdog.is_none())
            {
                let text = "self-protection is configured, but it has no hardware watchdog".to_owned();
                add(Severity::Warning, id.as_str(), text, None, since);
            }
            if let Some(check) = self.checks.get(id) {
                for wrong in check.wrong.values() {
                    let command = Some(format!("coordinatool-client ha power status {id}"));
                    add(Severity::Warning, id.as_str(), wrong.clone(), command, since);
                }
            }
        }
        for (id, group) in &self.groups {
            let severity = match group.phase {
                Phase::Frozen | Phase::Failed => Severity::Critical,
                _ if group.waits_for.is_empty() => continue,
                Phase::Unknown | Phase::Stopped => Severity::Critical,
                _ => Severity::Warning,
            };
            let text = group.waits_for.join("; ");
            let clear = (group.phase == Phase::Failed).then(|| format!("coordinatool-client ha clear {id}"));
            let command = clear.or_else(|| group.waits_for.iter().find_map(|text| command_in(text)));
            add(severity, id.as_str(), text, command, group.since);
        }
        for (id, host, why, since) in self.given_up_moves() {
            let text = format!(
                "its move to {host}, which a restart of the manager interrupted, was given up: {why}"
            );
            let command = format!("coordinatool-client ha move {id} --to {host}");
            add(Severity::Warning, id.as_str(), text, Some(command), since);
        }
        alerts.sort();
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
        if self.power.contains_key(id) {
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
