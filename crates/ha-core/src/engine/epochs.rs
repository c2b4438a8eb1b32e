//! Epochs and takeovers: decides which manager controls the agents when an agent has seen another epoch.

use std::collections::BTreeSet;

use coordinatool_base::host_name::is_same_host;
use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{Epoch, HostId};
use coordinatool_ha_model::protocol::{Rejected, VERSION, Welcome};
use coordinatool_ha_model::state::Record;

use super::event::LostState;
use super::machine::Engine;
use super::parts::hosts::Rejection;
use super::timers::Timer;

/// What this manager does when an agent has already registered the same or a higher epoch for another manager
/// process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EpochConflict {
    TryToRegister,
    /// This manager has stopped acting, and has closed the connection to the agent.
    Superseded,
}

impl Engine {
    /// Handles an agent that has registered this epoch or a higher one from another manager process. Raises
    /// this manager's epoch if that is allowed, which drops the connections to all other hosts. Returns
    /// whether the handshake with this agent continues.
    pub(super) fn resolve_epoch_conflict(
        &mut self,
        now: Now,
        id: &HostId,
        welcome: &Welcome,
    ) -> EpochConflict {
        let Welcome { obeys: agent_manager, sealed: agent_epoch, .. } = *welcome;
        let is_takeover = self.leadership.is_taking_over(id);

        // Leave the decision to the agent: it will reject the registration, and name the manager that it is
        // registered with.
        let has_other_manager = agent_manager.is_some_and(|manager| manager != self.leadership.manager());
        if has_other_manager && !is_takeover {
            return EpochConflict::TryToRegister;
        }

        // If the stored state is complete, a higher epoch can only come from a newer process of this manager.
        // With etcd it is safe to raise the epoch, because only the current leader can store it.
        let is_state_complete = *self.leadership.lost_state() == LostState::No;
        if is_state_complete && !is_takeover && !self.view().uses_etcd() {
            self.superseded_by(now, id, agent_epoch);
            self.disconnect_unusable_host(
                now,
                id,
                Rejection::Unusable("another manager has taken over".to_owned()),
            );
            return EpochConflict::Superseded;
        }

        self.begin_epoch(Epoch(agent_epoch.0.saturating_add(1)));

        // The agents on the other hosts have registered the old epoch, so their reports are no longer proofs.
        let others: Vec<HostId> = self.hosts.keys().filter(|other| *other != id).cloned().collect();
        for other in others {
            self.close_and_reconnect(
                now,
                &other,
                "reconnecting to register this manager's new, higher epoch with the agent",
            );
        }
        EpochConflict::TryToRegister
    }

    /// Stops acting because another manager has taken over. This also cancels any takeover that an operator
    /// confirmed earlier.
    pub(super) fn superseded_by(&mut self, now: Now, host: &HostId, epoch: Epoch) {
        if self.leadership.supersede(epoch) {
            self.absent_hosts_taken_over();
            let text = format!(
                "the agent on {host} is registered with another manager at epoch {epoch}; this manager \
                 has epoch {}",
                self.state.epoch
            );
            self.record_event(now, EventKind::Superseded, "cluster", Some(host), Some(text));
            self.groups.mark_all_for_reconcile();
        }
    }

    /// Begins a takeover, after an operator confirmed that this manager replaces any other. Reconnects to all
    /// hosts on which this manager is not registered.
    pub(super) fn take_over(&mut self, now: Now) {
        let unregistered = self.hosts.iter().filter(|(_, host)| !host.is_up());
        let unregistered: BTreeSet<HostId> = unregistered.map(|(id, _)| id.clone()).collect();
        self.leadership.begin_takeover(unregistered.clone());
        if let Some(replaced) = self.leadership.detached_from() {
            self.store_replaced_manager(replaced);
        }
        self.timers.set(Timer::Takeover, now.mono + 2 * self.config.settings.detection_time);
        for host in &unregistered {
            self.close_and_reconnect(now, host, "reconnecting for the takeover");
            self.connect_soon(now, host);
        }
        self.unfence_all(now);
    }

    /// Lets starts proceed without the hosts that a takeover has not reached.
    pub(super) fn time_out_takeover(&mut self) {
        self.leadership.time_out_takeover();
        self.groups.mark_all_for_reconcile();
    }

    /// Records that this manager now uses `epoch`.
    pub(super) fn begin_epoch(&mut self, epoch: Epoch) {
        self.state.record(Record::Reign { manager: self.leadership.manager(), epoch });
    }

    /// Handles an agent's rejection of the handshake.
    pub(super) fn rejected(&mut self, now: Now, id: &HostId, why: &Rejected) {
        // If the stored state is complete, a higher epoch can only come from a manager that has replaced this
        // one.
        if let Rejected::Epoch { sealed } = why
            && *sealed > self.state.epoch
            && *self.leadership.lost_state() == LostState::No
            && !self.leadership.is_taking_over(id)
        {
            self.superseded_by(now, id, *sealed);
        }

        self.disconnect_unusable_host(now, id, explain_rejection(id, why));
    }
}

fn explain_rejection(id: &HostId, why: &Rejected) -> Rejection {
    Rejection::Unusable(match why {
        Rejected::Manager { .. } => return Rejection::OtherManager,
        Rejected::Version { agent } => {
            format!("incompatible protocol versions: the agent uses {agent}, this manager uses {VERSION}")
        }
        Rejected::Cluster { cluster } => format!("the agent belongs to a different cluster, {cluster:?}"),
        Rejected::Host { host } if is_same_host(host.as_str(), id.as_str()) => format!(
            "the agent uses the host name {host}; start it with `--host {id}` (COORDINATOOL_AGENT_OPTS in \
             /etc/sysconfig/coordinatool-agent), or rename the host to {host} in the configuration"
        ),
        Rejected::Host { host } => format!("the agent at this address belongs to a different host, {host}"),
        Rejected::Epoch { sealed } => {
            format!("another manager process has registered epoch {sealed} with the agent")
        }
        Rejected::NotStored(why) => format!("the agent cannot store this manager's epoch: {why}"),
    })
}
