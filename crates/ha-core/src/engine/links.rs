//! Connections to agents: connecting, the handshake, epoch registration, and the dispatch of agent messages.
//!
//! A *link* is one connection. It is *up* once the agent has registered this manager's epoch. In messages,
//! `Seal` and `Sealed` stand for that registration.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::{HostId, LinkId};
use coordinatool_ha_api::status::HostState;
use coordinatool_ha_model::protocol::{
    Action, Finished, FromAgent, Hello, ResourceSpec, Seal, ToAgent, Unfinished, VERSION, Welcome,
};
use coordinatool_ha_model::state::Record;

use super::epochs::EpochConflict;
use super::event::{ConnectError, Effect};
use super::machine::Engine;
use super::monitors::spread;
use super::parts::hosts::{LinkStage, Rejection};
use super::timers::Timer;

/// The upper limit for the time to establish a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(100);
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// How far an agent's registered epoch may plausibly exceed this manager's. Each manager start increases the
/// epoch by one.
const MAX_EPOCH_LEAD: u64 = 1 << 32;

/// Which side ends a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClosedBy {
    Manager,
    /// The agent or the network has ended the connection, so there is nothing left to close.
    Peer,
}

impl Engine {
    /// Schedules a connection attempt, and ends the backoff of earlier failures.
    pub(super) fn connect_soon(&mut self, now: Now, id: &HostId) {
        if !self.hosts.contains_key(id) {
            return;
        }
        self.hosts.reset_connect_failures(id);

        // Spread the attempts, so that not all hosts are contacted at the same moment.
        self.timers.set(Timer::Connect(id.clone()), now.mono + spread(id.as_str(), MIN_RECONNECT_DELAY));
    }

    /// Counts a failed connection, and schedules another attempt. The delay grows with each failure.
    fn connect_after_backoff(&mut self, now: Now, id: &HostId) {
        if !self.hosts.contains_key(id) {
            return;
        }
        let failures = self.hosts.count_connect_failure(id);

        let backoff =
            (MIN_RECONNECT_DELAY * 2_u32.saturating_pow(failures.clamp(1, 8) - 1)).min(MAX_RECONNECT_DELAY);
        let delay = backoff + spread(id.as_str(), backoff / 4);
        self.timers.set(Timer::Connect(id.clone()), now.mono + delay);
    }

    pub(super) fn begin_connect(&mut self, now: Now, id: &HostId) {
        let detection = self.config.settings.detection_time;
        let Some((link, host)) = self.hosts.begin_connecting(id, now.mono) else { return };
        let address = host.address.clone();
        let port = host.port;
        let timeout = CONNECT_TIMEOUT.min(detection);
        self.effect(Effect::Connect { link, host: id.clone(), address, port, timeout });
        self.assess_host(now, id);
    }

    pub(super) fn connected(&mut self, now: Now, link: LinkId) {
        let Some(id) = self.hosts.links().get(&link).cloned() else { return };
        self.kernel_answered(now, &id);
        self.notice_reboot(now, &id);
        let hello = self.hello(&id);
        self.hosts.begin_greeting(&id, link, now.mono);
        // Start the handshake timeout: a peer can accept a connection and then never respond.
        self.assess_host(now, &id);
        self.effect(Effect::Send { link, message: ToAgent::Hello(hello) });
    }

    /// Builds the `Hello` message for a host's agent.
    pub(super) fn hello(&self, host: &HostId) -> Hello {
        let settings = &self.config.settings;
        Hello {
            version: VERSION,
            cluster: settings.cluster.clone(),
            host: host.clone(),
            manager: self.leadership.manager(),
            run: self.leadership.run(),
            heartbeat_ms: millis(settings.heartbeat_interval),
            fresh_ms: millis(settings.fresh_time),
            lease_ms: self.view().lease(host).map(millis),
        }
    }

    pub(super) fn connect_failed(&mut self, now: Now, link: LinkId, error: &ConnectError) {
        let Some(id) = self.hosts.connecting_failed(link) else { return };
        self.note_no_connection(now, &id, error);
        self.connect_after_backoff(now, &id);
        self.assess_host(now, &id);
    }

    pub(super) fn disconnected(&mut self, now: Now, link: LinkId, error: &ConnectError) {
        let Some(id) = self.hosts.links().get(&link).cloned() else { return };
        let was_up = self.hosts.is_up(&id);
        self.drop_link(now, &id, ClosedBy::Peer);
        if let ConnectError::Untrusted(_) = error {
            self.note_no_connection(now, &id, error);
        }

        // If the lost connection had completed its handshake, reconnect at once. Otherwise back off, because
        // the handshake may keep failing.
        if was_up {
            self.connect_soon(now, &id);
        } else {
            self.connect_after_backoff(now, &id);
        }

        self.accept_silence(now, &id);
        self.assess_host(now, &id);
    }

    fn note_no_connection(&mut self, now: Now, id: &HostId, error: &ConnectError) {
        match error {
            ConnectError::Refused(_) | ConnectError::Untrusted(_) => {
                self.kernel_answered(now, id);
                self.notice_reboot(now, id);
            }
            ConnectError::TimedOut | ConnectError::Unreachable(_) => {
                self.hosts.departed_kernel_fell_silent(id);
                self.resume_stored_shutdown(id);
            }
            ConnectError::Local(_) => {}
        }
        if let ConnectError::Refused(_) = error {
            self.connection_refused(now, id);
        }
        self.hosts.note_connect_error(id, error, now.mono, &self.config.settings);
    }

    /// Closes a host's connection and schedules a reconnect. `why` is shown in the host's status.
    pub(super) fn close_and_reconnect(&mut self, now: Now, id: &HostId, why: &str) {
        if self.hosts.get(id).is_none_or(|host| host.link.is_none()) {
            return;
        }
        self.hosts.set_detail(id, why.to_owned());
        self.drop_link(now, id, ClosedBy::Manager);
        self.connect_soon(now, id);
    }

    /// Removes a connection together with everything that depends on it: proofs, pending operations and
    /// observed resource states.
    fn drop_link(&mut self, now: Now, id: &HostId, closed_by: ClosedBy) {
        let Some(link) = self.hosts.drop_link(id) else { return };
        self.fencing.discard_off_reports(id);
        if closed_by == ClosedBy::Manager {
            self.effect(Effect::Close { link });
        }
        self.discard_host_reports(now, id);
        self.groups.mark_groups_of_host(id);
    }

    /// Discards the observed resource states, test results and pending operations of a host.
    pub(super) fn discard_host_reports(&mut self, now: Now, id: &HostId) {
        self.eligibility.forget_host(id);
        self.give_up_queries(id);
        self.forget_steps_on(now, id);
        self.operations.abandon_pending(id);
        self.resources.forget_host(id, now.wall);
    }

    /// Dispatches a message from an agent.
    pub(super) fn received(&mut self, now: Now, link: LinkId, message: FromAgent) {
        let Some(id) = self.hosts.links().get(&link).cloned() else { return };
        let Some((_, stage)) = self.hosts.get(&id).and_then(|host| host.link) else { return };

        match (stage, message) {
            (_, FromAgent::Heartbeat { number }) => self.heartbeat_received(now, &id, link, number),
            (LinkStage::Up, message) => self.received_while_up(now, &id, link, message),

            (LinkStage::Greeting, FromAgent::Welcome(welcome)) => {
                self.welcome_received(now, &id, link, welcome)
            }
            (LinkStage::Greeting | LinkStage::Registering, FromAgent::Rejected(why)) => {
                self.rejected(now, &id, &why)
            }
            (LinkStage::Registering, FromAgent::Sealed { epoch, unfinished, started })
                if epoch == self.state.epoch =>
            {
                self.epoch_registered(now, &id, link, &unfinished, &started);
            }

            // Ignore messages that are left over from an earlier stage or invalid in this one.
            _ => {}
        }
    }

    /// Dispatches a message from an agent with which this manager's epoch is registered.
    fn received_while_up(&mut self, now: Now, id: &HostId, link: LinkId, message: FromAgent) {
        match message {
            // The agent has armed its watchdog. Store its lease and timeout, from which a later manager can
            // tell when the host must have reset itself.
            FromAgent::Armed if !self.hosts.departing().contains(id) => {
                self.record_watchdog(id, self.view().watchdog(id));
            }
            // The host has begun or completed an orderly shutdown.
            FromAgent::Leaving => self.shutdown_announced(now, id),
            FromAgent::Left => self.shutdown_completed(now, id),
            FromAgent::Finished(finished) => {
                self.handle_sign_of_life(now, id);
                if let Some(sent) =
                    self.operations.pending().get(&finished.order).filter(|sent| sent.host == *id)
                {
                    self.request_answered(now, id, sent.at);
                }
                self.result_received(now, id, link, finished);
            }

            // The last process of an operation has exited, or the agent has refused an operation. Neither
            // message names the kind of its operation, so the message goes to all handlers, and each ignores
            // the operations that are not its own.
            FromAgent::Emptied { order: operation_id, .. } => {
                self.handle_sign_of_life(now, id);
                self.step_processes_exited(now, operation_id);
                self.last_process_exited(now, id, operation_id);
            }
            FromAgent::Refused { order: operation_id, reason } => {
                self.handle_sign_of_life(now, id);
                self.query_refused(now, operation_id, &reason);
                self.step_refused(now, operation_id, &reason);
                self.operation_refused(now, id, operation_id, &reason);
            }

            // Ignore the rest: heartbeats, which the function `received` has already handled, handshake
            // messages, and an `Armed` that arrives during a shutdown.
            _ => {}
        }
    }

    fn result_received(&mut self, now: Now, id: &HostId, link: LinkId, finished: Finished) {
        match finished.action {
            Action::Query => self.query_answered(now, finished),
            Action::Change => self.step_finished(now, id, link, finished),
            _ => self.operation_finished(now, id, link, finished),
        }
    }

    fn heartbeat_received(&mut self, now: Now, id: &HostId, link: LinkId, number: u64) {
        self.hosts.heartbeat_received(id, number, now.mono);
        self.handle_sign_of_life(now, id);

        // A self-protected host keeps feeding its watchdog only while its heartbeats are acknowledged.
        if self.view().lease(id).is_some() {
            self.effect(Effect::Send { link, message: ToAgent::Acknowledge { number } });
        }

        // Most heartbeats change nothing. If the host already counts as connected, leave the next assessment
        // to the host's timer.
        let is_connected = self.hosts.get(id).is_some_and(|host| host.state == HostState::Connected);
        if !is_connected || !self.timers.is_set(&Timer::Host(id.clone())) {
            self.assess_host(now, id);
        }
    }

    /// Handles an agent's first message, and asks the agent to register this manager's epoch. It closes the
    /// connection instead if the agent is unusable. It may also find that this manager was replaced or that
    /// etcd has lost data, and the manager then stops acting.
    fn welcome_received(&mut self, now: Now, id: &HostId, link: LinkId, welcome: Welcome) {
        if let Some(rejection) = self.check_welcome(id, &welcome) {
            return self.disconnect_unusable_host(now, id, rejection);
        }
        let Welcome { obeys: agent_manager, sealed: agent_epoch, sealed_by: agent_manager_run, .. } = welcome;

        // If the agent was registered with this manager before and is now registered with another manager,
        // then an operator has confirmed a takeover by the other manager.
        let other_manager = agent_manager.filter(|manager| *manager != self.leadership.manager());
        let was_ours = self.hosts.get(id).is_some_and(|host| host.was_registered);
        if other_manager.is_some() && was_ours && !self.leadership.is_taking_over(id) {
            self.superseded_by(now, id, agent_epoch);
        }
        self.suspend_if_etcd_lost_data(now, id, &welcome);

        // The agent accepts only an epoch that is higher than that of any other manager process.
        let is_epoch_taken =
            agent_epoch >= self.state.epoch && agent_manager_run != Some(self.leadership.run());
        if is_epoch_taken && self.resolve_epoch_conflict(now, id, &welcome) == EpochConflict::Superseded {
            return;
        }

        // Store which manager the takeover replaces. This is needed for the hosts that are unreachable now
        // and connect later.
        if let Some(replaced) = other_manager
            && self.leadership.is_taking_over(id)
        {
            self.store_replaced_manager(replaced);
        }
        let takeover = self.leadership.is_taking_over(id) || self.missed_takeover(id, &welcome);

        self.accept_welcome(now, id, link, welcome);
        let registration = Seal { epoch: self.state.epoch, takeover };
        self.effect(Effect::Send { link, message: ToAgent::Seal(registration) });
    }

    /// Stores the facts that an agent has reported. Its host is running, which ends the evidence that it was
    /// off or had shut down.
    fn accept_welcome(&mut self, now: Now, id: &HostId, link: LinkId, welcome: Welcome) {
        // These steps compare the new boot id with the previous one, so they come before the agent's facts
        // are replaced.
        self.withdraw_shutdowns_after_reboot(id, &welcome);
        self.handle_reported_boot(now, id, &welcome.boot);
        self.end_shutdown_of_returned_host(id);
        let lease = self.view().lease(id);
        let stored_lease = self.state.watchdogs.get(id).map(|armed| armed.lease);
        self.hosts.renew_lease(id, &welcome.boot, lease, stored_lease);

        self.accept_new_address(id);
        self.hosts.begin_registration(id, link, welcome.into());
        self.handle_sign_of_life(now, id);

        // If the lease or the timeout of the watchdog has changed, no manager may rely on the watchdog until
        // the agent has confirmed that the watchdog is armed.
        if self.state.watchdogs.get(id) != self.view().watchdog(id).as_ref() {
            self.record_watchdog(id, None);
        }
    }

    /// Returns why the agent that has sent a `Welcome` cannot be used, if it cannot.
    fn check_welcome(&self, id: &HostId, welcome: &Welcome) -> Option<Rejection> {
        if welcome.host != *id {
            let why = format!("the agent at this address belongs to a different host, {}", welcome.host);
            return Some(Rejection::Unusable(why));
        }
        if welcome.sealed.0 > self.state.epoch.0.saturating_add(MAX_EPOCH_LEAD) {
            let why = format!("the agent reports epoch {}, which is implausibly high", welcome.sealed);
            return Some(Rejection::Unusable(why));
        }
        self.check_machine(id, welcome)
    }

    /// Closes the connection to an agent that responds but cannot be used, and schedules another attempt. The
    /// host's status shows `rejection`.
    pub(super) fn disconnect_unusable_host(&mut self, now: Now, id: &HostId, rejection: Rejection) {
        self.drop_link(now, id, ClosedBy::Manager);
        self.connect_after_backoff(now, id);
        self.hosts.reject(id, rejection, now.mono);
        self.assess_host(now, id);
        self.groups.mark_groups_of_host(id);
    }

    /// Completes the handshake. From now on, the agent accepts no operation of an older manager. The host now
    /// counts as connected: it is unfenced if necessary, and all its resources are probed. `unfinished` lists
    /// the operations that still have processes there, and `started` the resources that the agent has started
    /// and not stopped.
    fn epoch_registered(
        &mut self,
        now: Now,
        id: &HostId,
        link: LinkId,
        unfinished: &[Unfinished],
        started: &[ResourceSpec],
    ) {
        self.add_candidates_for_started(id, started);
        self.read_nids_before_starts(now, id);

        self.note_outage_before_return(now);
        self.record_registration(now, id, link);

        // Nothing from an earlier connection is a proof. Operations that are still running block new proofs,
        // whichever manager has requested them.
        self.discard_host_reports(now, id);
        for operation in unfinished {
            match operation.action {
                // A query changes nothing.
                Action::Query => {}
                Action::Change => self.note_unfinished_step(now, id, operation),
                _ => self.note_unfinished(now, id, operation),
            }
        }

        self.admit_host(now, id);
        self.probe_all_on(now, id);
        self.groups.mark_groups_of_host(id);
        // Check the multi-mount protection of the host's shared disks, and its hostid.
        self.schedule_protection_check(now, id);
    }

    /// Records a widespread outage before a connecting host stops counting as lost. That host may be the
    /// first to return from the outage, and the other hosts must get time to reconnect before they are
    /// fenced.
    fn note_outage_before_return(&mut self, now: Now) {
        let is_any_lost = self.hosts.values().any(|host| host.lost_at.is_some() && host.off_proof.is_none());
        if is_any_lost && self.view().widespread_outage(now).is_some() {
            self.hosts.note_cut_off(now.mono);
        }
    }

    /// Makes a host count as connected. A takeover or a new leader that was waiting for this host stops
    /// waiting for it.
    fn record_registration(&mut self, now: Now, id: &HostId, link: LinkId) {
        self.hosts.registered(id, link, now.mono);

        // A takeover blocks all starts until its last host has registered.
        let is_takeover_complete = self.leadership.remove_host_from_takeover(id);
        if is_takeover_complete {
            self.groups.mark_all_for_reconcile();
        }

        if !self.state.seen.contains(id) {
            self.state.record(Record::HostSeen { host: id.clone() });
        }
        self.delete_replaced_managers(id);
        self.update_succession_after_registration(now, id);
    }

    /// Probes every definition that has a host as a candidate.
    fn probe_all_on(&mut self, now: Now, host: &HostId) {
        let on_host =
            self.resources.iter().filter(|(_, definition)| definition.candidates.contains_key(host));
        for definition in on_host.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.probe(now, definition, host);
        }
    }

    /// Removes a host that is no longer configured and on which no resource can be active.
    pub(super) fn forget_host(&mut self, id: &HostId) {
        if let Some(link) = self.hosts.remove(id) {
            self.effect(Effect::Close { link });
        }
        self.give_up_queries(id);
        self.operations.abandon_pending(id);
        self.resources.host_removed(id);
        self.fencing.host_removed(id);
        for timer in [
            Timer::Connect(id.clone()),
            Timer::Host(id.clone()),
            Timer::Devices(id.clone()),
            Timer::Power(id.clone()),
            Timer::Protection(id.clone()),
        ] {
            self.timers.cancel(&timer);
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
