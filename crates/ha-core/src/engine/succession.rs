//! Leader changes with etcd: the records that a manager stores for its successor, and the use of its
//! predecessor's records.
//!
//! A *run* identifies one manager process.

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{BootId, HostId, ManagerId};
use coordinatool_ha_model::protocol::Welcome;
use coordinatool_ha_model::state::record::Watchdog;
use coordinatool_ha_model::state::{Position, Record};

use super::machine::Engine;
use super::timers::Timer;

impl Engine {
    /// Returns true if this manager has lost every host that it had reached, and none of them is proven off.
    /// A standby may then have better connectivity.
    pub fn is_cut_off(&self, now: Now) -> bool {
        let detection_time = self.config.settings.detection_time;
        let mut reached = self.hosts.values().filter(|host| host.was_registered).peekable();

        reached.peek().is_some()
            && reached.all(|host| {
                let is_long_lost = host.lost_at.is_some_and(|at| now.mono.since(at) >= detection_time);
                host.is_kernel_silent && host.off_proof.is_none() && is_long_lost
            })
    }

    /// Gives this manager a new identity if it uses a copy of the etcd state without etcd. Agents then never
    /// accept both it and the managers that still use etcd.
    pub(super) fn detach_if_copy_of_etcd(&mut self, identity: ManagerId) {
        if self.view().uses_etcd() || self.state.detached {
            return;
        }
        let Some(last) = self.state.lineage.last() else { return };

        let position = Position { batch: last.batch.saturating_add(1), run: self.leadership.run() };
        self.leadership.detach(identity);
        self.begin_epoch(self.state.epoch);
        self.state.record(Record::Batch { position, detached: true });
    }

    pub(super) fn begin_succession(&mut self, now: Now) {
        self.leadership.begin_succession(self.hosts.keys().cloned().collect(), self.state.joined.clone());
        self.timers.set(Timer::Succession, now.mono + self.config.settings.detection_time);
        self.record_configuration();
    }

    /// Ends the initial period in which a new manager waits for hosts to respond.
    pub(super) fn end_succession(&mut self) {
        self.leadership.time_out_succession();
        // Only now is enough known about the hosts to evaluate the progress of stored commands.
        self.commands.resume_goals(&self.state);
        self.groups.mark_all_for_reconcile();
    }

    pub(super) fn record_configuration(&mut self) {
        if self.state.configuration != self.config.source {
            self.state.record(Record::Configuration { text: self.config.source.clone() });
        }
    }

    /// Updates the succession state after this manager has registered its epoch with a host.
    pub(super) fn update_succession_after_registration(&mut self, now: Now, id: &HostId) {
        if self.leadership.hear_from(id) {
            self.groups.mark_all_for_reconcile();
        }
        let Some(agent) = self.hosts.get(id).and_then(|host| host.agent.as_ref()) else { return };
        let boot = agent.boot.clone();
        if !self.view().uses_etcd() {
            return self.record_joined(id, Some(boot));
        }

        // If this host is in the same boot as under the previous manager, the site has kept its power, and
        // the other expected hosts must respond too. Otherwise they may be booting, and are no longer
        // expected.
        for (other, other_boot) in self.leadership.compare_boot(id, &boot) {
            if self.leadership.site_stayed_up() {
                self.record_joined(&other, Some(other_boot));
                self.assess_host(now, &other);
            } else {
                self.record_joined(&other, None);
            }
        }
        self.record_joined(id, Some(boot));
    }

    pub(super) fn record_joined(&mut self, host: &HostId, boot: Option<BootId>) {
        if self.state.joined.get(host) != boot.as_ref() {
            self.state.record(Record::Joined { host: host.clone(), boot });
        }
    }

    /// Stores the lease and timeout of a host's armed watchdog, so that the next manager can rely on them.
    /// `None` removes them.
    pub(super) fn record_watchdog(&mut self, host: &HostId, armed: Option<Watchdog>) {
        if self.state.watchdogs.get(host) != armed.as_ref() {
            self.state.record(Record::Watchdog { host: host.clone(), armed });
        }
    }

    /// Suspends starts, stops and fencing if an agent has seen a newer state than etcd holds, which means
    /// that etcd has lost data. This also revokes all off-proofs from operators and watchdogs. An operator's
    /// takeover ends the suspension.
    pub(super) fn suspend_if_etcd_lost_data(&mut self, now: Now, id: &HostId, welcome: &Welcome) {
        let Welcome { obeys: agent_manager, sealed: agent_epoch, sealed_by: agent_manager_run, .. } =
            *welcome;
        let Some(run) = agent_manager_run else { return };
        if !self.view().uses_etcd() || run == self.leadership.run() {
            return;
        }

        // A leader stores its records in numbered batches, and tells each agent the number of the last batch.
        // `state.lineage` lists the batches that the state includes. Older agents report only their epoch.
        let position = Position { batch: welcome.batch.unwrap_or(0), run };
        let has_unknown_batch = welcome.batch.is_some() && !self.state.lineage.contains(position);
        let is_ahead = agent_manager == Some(self.leadership.manager())
            && (agent_epoch >= self.state.epoch || has_unknown_batch);
        let is_known_loss = self.state.missing.contains(position);
        if !is_ahead || is_known_loss {
            return;
        }

        // `Record::WentBack` makes this manager suspend starts, stops and fencing.
        let why = format!(
            "the agent on {id} reports that an earlier leader stored records that etcd lacks (epoch \
             {agent_epoch}, batch {})",
            position.batch
        );
        self.state.record(Record::WentBack { why: why.clone(), missing: Some(position) });
        self.record_event(now, EventKind::WentBack, "cluster", Some(id), Some(why));

        // The lost records may have revoked facts about hosts, such as a `confirm-off`. The state still
        // contains those facts, so discard them.
        self.leadership.forget_expected_hosts();
        for other in self.hosts.keys().cloned().collect::<Vec<_>>() {
            if self.hosts.revoke_non_expiring_off_proof(&other) {
                self.assess_host(now, &other);
            }
        }
        self.groups.mark_all_for_reconcile();
    }
}
