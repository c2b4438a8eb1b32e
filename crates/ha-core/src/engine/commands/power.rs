//! Commands for the power state of hosts: fence, reset, power and confirm-off.
//!
//! A *power run* is one fencing, power-on, power query or unfencing of a host, with its retries. An
//! *off-proof* is the evidence that a host is off: a report of its fence devices, an operator's confirmation,
//! or the expiry of its watchdog.

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::command::{Denial, DeniedOperation, Goal, PowerCommand};
use coordinatool_ha_model::state::{DeviceDistrust, Record};

use super::{CommandPlan, FollowUp};
use crate::engine::parts::fencing::{PowerKind, PowerRun};
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    pub(super) fn plan_fence(&self, host: &HostId, force: bool) -> Result<CommandPlan, Denial> {
        self.check_operator_fence(host, force)?;

        let mut consequences = vec![format!("{host} will be powered off")];
        for group in self.groups_on(host) {
            let is_stopped =
                self.config.groups.get(&group).is_some_and(|group| self.is_stopped_by_operator(group));
            consequences.push(if is_stopped {
                format!("{group} will not be started elsewhere, because an operator has stopped it")
            } else if self.is_managed(&group) {
                format!("{group} will be started on another host once {host} is proven to be off")
            } else if self.is_managed_apart_from_hosts(&group) {
                format!("{group} may be started on another host once {host} is proven to be off, despite the maintenance")
            } else {
                format!(
                    "{group} will go down with the host and will not be started elsewhere, because it is \
                     not managed"
                )
            });
        }

        Ok(CommandPlan {
            what: format!("fence {host}"),
            consequences,
            follow_up: FollowUp::Power(host.clone(), PowerKind::Fence { automatic: false }),
            goal: Goal::Power(host.clone()),
            ..CommandPlan::new(EventKind::FenceRequested, host)
        })
    }

    pub(super) fn plan_reset(&self, host: HostId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        self.require_host(&host)?;

        let mut attempts = self.state.fence_attempts(&host).iter();
        let has_something_to_reset = attempts.any(|attempt| !attempt.is_evidence())
            || self.state.distrusted_devices.contains_key(&host)
            || self.state.distrusted.contains_key(&host)
            || self.hosts.get(&host).is_some_and(|host| host.must_fence.is_some());
        if !has_something_to_reset {
            return Err(DeniedOperation::Reset { host }.because("Host has not been fenced."));
        }

        let mut consequences = vec![format!("automatic fencing of {host} will be enabled again")];
        let mut records = vec![Record::Reset { host: host.clone() }];
        for wrong in self.unrefuted_wrong_machines(&host) {
            let device = wrong.device;
            consequences.push(format!(
                "{device} will be checked again, and stays unused until it reports the UUID of {host}"
            ));
            records.extend(wrong.records(&host));
        }
        let false_reports = self.false_off_reports(&host);
        for &(device, why) in &false_reports {
            consequences.push(format!(
                "{device} will be checked again, and stays unused until it reports {host} as on"
            ));
            records.push(DeviceDistrust::Device { device, why }.record(&host));
        }
        if let Some(why) = self.false_report_against_all(&host)
            && !false_reports.is_empty()
        {
            records.push(DeviceDistrust::EveryLevel { why }.record(&host));
        }

        Ok(CommandPlan {
            consequences,
            records,
            follow_up: FollowUp::ResetHost(host.clone()),
            ..CommandPlan::new(EventKind::Reset, host)
        })
    }

    /// Plans a power-on, a power-off or a query of the power state. A power-off is a fencing, but unlike
    /// `plan_fence` it checks neither the host's partners nor earlier fencings.
    pub(super) fn plan_power(
        &self,
        now: Now,
        host: &HostId,
        action: PowerCommand,
    ) -> Result<CommandPlan, Denial> {
        self.require_host(host)?;
        // The command may replace a running power query, but not a power change. A switch by the operator also
        // replaces a postponed retry, which could otherwise block it for a long time.
        if let Some(run) = self.fencing.runs().get(host)
            && run.kind() != PowerKind::Query
            && !(self.is_retry_postponed(now, host, run) && action != PowerCommand::Status)
        {
            return conflict(format!(
                "A power operation on '{host}' is already in progress. Wait for it to finish."
            ));
        }
        if !self.hosts.can_be_fenced(host) {
            return conflict(format!("'{host}' has no fence device."));
        }
        if let Some(why) = self.objection_to_all_levels(host) {
            return conflict(format!("'{host}' has no usable fence device: {why}."));
        }

        // A manager that only observes may still query the power state.
        if action != PowerCommand::Status {
            self.require_acting()?;
        }

        let (event, verb, kind) = match action {
            PowerCommand::On => (EventKind::PowerOnRequested, "power on", PowerKind::On),
            PowerCommand::Off => {
                (EventKind::PowerOffRequested, "power off", PowerKind::Fence { automatic: false })
            }
            PowerCommand::Status => (EventKind::PowerStatus, "query the power state of", PowerKind::Query),
        };
        Ok(CommandPlan {
            what: format!("{verb} {host}"),
            consequences: vec![format!("{verb} {host}")],
            follow_up: FollowUp::Power(host.clone(), kind),
            goal: Goal::Power(host.clone()),
            ..CommandPlan::new(event, host)
        })
    }

    /// Plans an operator's confirmation that a host is off. The confirmation counts as proof that the host is
    /// off, and does not expire. No fence device is called to verify it.
    pub(super) fn plan_confirm_off(&self, host: HostId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        // The host need not be configured: a removed host can still block a start.
        let Some(entry) = self.hosts.get(&host) else {
            return not_found(format!("Host '{host}' not found."));
        };

        // A wrong confirmation allows a double mount, so reject it if the host is or soon will be running.
        let run = self.fencing.runs().get(&host);
        if entry.is_up() {
            return conflict(format!("Cannot confirm that '{host}' is off: its agent is connected."));
        }
        if run.is_some_and(PowerRun::grants_access) {
            return conflict(format!(
                "Cannot confirm that '{host}' is off: it is being powered on or unfenced."
            ));
        }

        let mut consequences = vec![format!(
            "{host} will be treated as off until it responds again; if it is actually running, two servers \
             may mount the same target and destroy it"
        )];
        // This is no reason to reject the command, because a firewall can refuse connections for a dead host.
        if entry.refused_since.is_some() {
            consequences.push(format!("{host} SEEMS TO BE RUNNING: its address refuses connections"));
        }
        match run.map(PowerRun::kind) {
            Some(PowerKind::Fence { .. }) => consequences.push(format!(
                "the running attempt to fence {host} will be cancelled; its fence device may still execute a \
                 command that it has already received"
            )),
            Some(PowerKind::AwaitEarlierAttempt(_)) => consequences.push(format!(
                "a fence agent that a previous manager started may still power off {host}; to power the \
                 host on, use only `ctool ha power on {host}`, which is refused until that fence agent has \
                 timed out"
            )),
            _ => {}
        }
        for group in self.groups_on(&host) {
            consequences.push(format!("{group} may be started on another host"));
        }

        Ok(CommandPlan {
            what: format!("confirm that {host} is off"),
            consequences,
            follow_up: FollowUp::ConfirmOff(host.clone()),
            ..CommandPlan::new(EventKind::ConfirmOff, host)
        })
    }
}
