//! Commands for the power state of hosts: fence, power and confirm-off.

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Denied, Goal, PowerCommand};
use coordinatool_ha_model::ids::{FenceId, HostId};
use coordinatool_ha_model::state::Record;

use super::{Plan, Then};
use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{PowerKind, PowerRun};
use crate::engine::parts::hosts::OffEvidence;
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    pub(super) fn plan_fence(&self, host: &HostId, force: bool) -> Result<Plan, Denied> {
        self.check_operator_fence(host, force)?;
        let mut consequences = vec![format!("{host} will be powered off")];
        for group in self.groups_on(host) {
            consequences.push(if self.is_managed(&group) {
                format!("{group} will be started on another host once {host} is proven to be off")
            } else {
                format!(
                    "{group} will go down with the host and will not be started elsewhere, because it \
                     is not managed"
                )
            });
        }
        Ok(Plan {
            event: "fence_requested",
            object: host.to_string(),
            what: format!("fence {host}"),
            consequences,
            records: Vec::new(),
            then: Then::Power(host.clone(), PowerKind::Fence { automatic: false }),
            goal: Goal::Power(host.clone()),
        })
    }

    pub(super) fn plan_power(&self, host: &HostId, action: PowerCommand) -> Result<Plan, Denied> {
        self.require_host(host)?;
        // The command may replace a running power query, but not a power change.
        if self.fencing.runs().get(host).is_some_and(|run| run.kind() != PowerKind::Query) {
            return conflict(format!(
                "A power operation on '{host}' is already in progress. Wait for it to finish."
            ));
        }
        if !self.hosts.get(host).is_some_and(|host| host.can_be_fenced()) {
            return conflict(format!("'{host}' has no fence device."));
        }
        let (event, what, kind) = match action {
            PowerCommand::On => ("power_on_requested", "power on", PowerKind::On),
            PowerCommand::Off => ("power_off_requested", "power off", PowerKind::Fence { automatic: false }),
            PowerCommand::Status => ("power_status", "query the power state of", PowerKind::Query),
        };
        if kind != PowerKind::Query {
            self.require_acting()?;
        }
        Ok(Plan {
            event,
            object: host.to_string(),
            what: format!("{what} {host}"),
            consequences: vec![format!("{what} {host}")],
            records: Vec::new(),
            then: Then::Power(host.clone(), kind),
            goal: Goal::Power(host.clone()),
        })
    }

    pub(super) fn plan_confirm_off(&self, host: HostId) -> Result<Plan, Denied> {
        self.require_acting()?;
        let Some(entry) = self.hosts.get(&host) else {
            return not_found(format!("Host '{host}' not found."));
        };
        if entry.is_up() {
            return conflict(format!("Cannot confirm that '{host}' is off: its agent is connected."));
        }
        if self.fencing.runs().get(&host).is_some_and(PowerRun::grants_access) {
            return conflict(format!(
                "Cannot confirm that '{host}' is off: it is being powered on or unfenced."
            ));
        }
        let mut consequences = vec![format!(
            "{host} will be treated as off until it responds again; if it is actually running, two \
                 servers may mount the same target and destroy it"
        )];
        match self.fencing.runs().get(&host).map(PowerRun::kind) {
            Some(PowerKind::Fence { .. }) => consequences.push(format!(
                "the running attempt to fence {host} will be cancelled; its fence device may still \
                     execute a command that it has already received"
            )),
            Some(PowerKind::WaitOut) => consequences.push(format!(
                "a fence call from a previous manager may still power off {host}; power it on only \
                     with `ctool ha power on {host}`, which is refused until that call has expired"
            )),
            _ => {}
        }
        consequences.extend(
            self.groups_on(&host).into_iter().map(|group| format!("{group} may be started on another host")),
        );
        Ok(Plan {
            what: format!("confirm that {host} is off"),
            consequences,
            then: Then::ConfirmOff(host.clone()),
            ..Plan::new("confirm_off", host)
        })
    }
}

impl Engine {
    pub(super) fn confirm_off(&mut self, now: Now, host: &HostId, by: &str) {
        let id = FenceId(self.state.last_fence.0 + 1);
        self.state.record(Record::FenceIntent {
            id,
            host: host.clone(),
            action: "confirm".to_owned(),
            until: now.wall.0,
            automatic: false,
            reason: by.to_owned(),
            at: now.wall.0,
        });
        let result = format!("{by} confirmed that the host is off");
        self.state.record(Record::FenceResult {
            id,
            host: host.clone(),
            success: true,
            result,
            at: now.wall.0,
        });
        self.abort_power_run(now, host, "an operator confirmed that the host is off");
        self.hosts.prove_off(host, OffEvidence::Operator, now.mono);
        self.lose_link(now, host, "an operator confirmed that the host is off");
        self.host_is_off(now, host);
    }
}
