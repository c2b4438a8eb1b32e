//! Who leads: epochs, seals that others gave, and takeovers.

use std::collections::BTreeSet;

use coordinatool_base::host_name::is_same_host;
use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::{Epoch, HostId};
use coordinatool_ha_model::protocol::{Rejected, VERSION, Welcome};
use coordinatool_ha_model::state::Record;

use super::event::LostState;
use super::machine::Engine;
use super::parts::hosts::Rejection;
use super::timers::Timer;

impl Engine {
    /// The agent has seen a higher epoch than ours. Whether it may be sealed all the same, with a higher one still.
    pub(super) fn raise_epoch(&mut self, now: Now, id: &HostId, welcome: &Welcome) -> bool {
        let takeover = self.leadership.is_taking_over(id);
        let ours = welcome.obeys.is_none_or(|manager| manager == self.leadership.manager());
        if !ours && !takeover {
            // The agent decides; it will reject the seal and say whom it obeys.
            return true;
        }
        // With etcd, only who still leads can store a higher epoch.
        if *self.leadership.lost_state() == LostState::No && !takeover && !self.view().uses_etcd() {
            self.superseded_by(now, id, welcome.sealed);
            self.refuse_host(now, id, Rejection::Unusable("another manager has taken over".to_owned()));
            return false;
        }
        self.begin_epoch(Epoch(welcome.sealed.0.saturating_add(1)));
        let others: Vec<HostId> = self.hosts.keys().filter(|other| *other != id).cloned().collect();
        for other in others {
            // They are sealed with the old epoch, so what they told proves nothing.
            self.lose_link(now, &other, "to be sealed with a higher epoch");
        }
        true
    }

    /// Another manager leads from now on. What was confirmed before concerned others.
    pub(super) fn superseded_by(&mut self, now: Now, host: &HostId, epoch: Epoch) {
        if self.leadership.supersede(epoch) {
            let text = format!("agent of {host} obeys epoch {epoch}, this manager has {}", self.state.epoch);
            self.note(now, "superseded", "cluster", Some(host), Some(text));
            self.groups.touch_all();
        }
    }

    /// An operator confirmed that this manager replaces any other. Hosts that are not sealed yet are dialled again.
    pub(super) fn take_over(&mut self, now: Now) {
        let unsealed = self.hosts.iter().filter(|(_, host)| !host.is_up());
        let unsealed: BTreeSet<HostId> = unsealed.map(|(id, _)| id.clone()).collect();
        self.leadership.begin_takeover(unsealed.clone());
        self.timers.set(Timer::Takeover, now.mono + 2 * self.config.settings.detection_time);
        for host in &unsealed {
            self.lose_link(now, host, "takeover");
            self.schedule_dial(now, host, true);
        }
        self.unfence_all(now);
    }

    /// Begins an epoch.
    pub(super) fn begin_epoch(&mut self, epoch: Epoch) {
        self.state.record(Record::Reign { manager: self.leadership.manager(), epoch });
    }

    pub(super) fn rejected(&mut self, now: Now, id: &HostId, why: &Rejected) {
        let why = match why {
            Rejected::Version { agent } => {
                format!("its agent speaks version {agent} of the protocol, this manager {VERSION}")
            }
            Rejected::Cluster { cluster } => format!("its agent belongs to the cluster {cluster:?}"),
            Rejected::Host { host } if is_same_host(host.as_str(), id.as_str()) => format!(
                "its agent calls it {host}: give it `--host {id}` (COORDINATOOL_AGENT_OPTS in \
                 /etc/sysconfig/coordinatool-agent), or call it {host} in the configuration"
            ),
            Rejected::Host { host } => format!("the agent at this address is that of host {host}"),
            Rejected::Manager { .. } => return self.refuse_host(now, id, Rejection::OtherManager),
            Rejected::Epoch { sealed } => {
                if *self.leadership.lost_state() == LostState::No
                    && *sealed > self.state.epoch
                    && !self.leadership.is_taking_over(id)
                {
                    self.superseded_by(now, id, *sealed);
                }
                format!("its agent was sealed with epoch {sealed} meanwhile")
            }
            Rejected::NotStored(why) => format!("its agent cannot store the seal: {why}"),
        };
        self.refuse_host(now, id, Rejection::Unusable(why));
    }
}
