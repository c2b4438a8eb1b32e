//! Commands about the power of hosts: fence, power, confirm-off.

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
        let mut consequences = vec![format!("{host} is powered off")];
        for group in self.groups_on(host) {
            consequences.push(if self.is_managed(&group) {
                format!("{group} is started on another host once {host} is proven to be off")
            } else {
                format!("{group} goes down with it and is not started elsewhere: it is not managed")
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
        // A look of our own is overtaken.
        if self.fencing.runs().get(host).is_some_and(|run| run.kind() != PowerKind::Look) {
            return conflict(format!(
                "The power of '{host}' is being changed already. Wait for it to finish."
            ));
        }
        if !self.hosts.get(host).is_some_and(|host| host.can_be_fenced()) {
            return conflict(format!("'{host}' has no fence device."));
        }
        let (event, what, kind) = match action {
            PowerCommand::On => ("power_on_requested", "power on", PowerKind::On),
            PowerCommand::Off => ("power_off_requested", "power off", PowerKind::Fence { automatic: false }),
            PowerCommand::Status => ("power_status", "ask the power of", PowerKind::Look),
        };
        if kind != PowerKind::Look {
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
            return conflict(format!("'{host}' is not off: its agent is connected."));
        }
        if self.fencing.runs().get(&host).is_some_and(PowerRun::lets_in) {
            return conflict(format!("'{host}' is being powered on."));
        }
        let mut consequences = vec![format!(
            "{host} counts as off until it is heard again; if it is not, two servers may mount one target and destroy it"
        )];
        match self.fencing.runs().get(&host).map(PowerRun::kind) {
            Some(PowerKind::Fence { .. }) => consequences.push(format!(
                "the running attempt to fence {host} is cancelled; its fence device may still carry out a command that it has received"
            )),
            Some(PowerKind::WaitOut) => consequences.push(format!(
                "a fence call of an earlier manager may still switch {host} off: power it on with `ha power on {host}`, which is refused until that call has expired"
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
        let result = format!("{by} answers for it being off");
        self.state.record(Record::FenceResult {
            id,
            host: host.clone(),
            success: true,
            result,
            at: now.wall.0,
        });
        self.break_off_power(now, host, "an operator confirmed that it is off");
        self.hosts.prove_off(host, OffEvidence::Operator, now.mono);
        self.lose_link(now, host, "an operator confirmed that it is off");
        self.host_is_off(now, host);
    }
}
