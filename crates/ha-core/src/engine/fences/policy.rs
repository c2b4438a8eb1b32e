//! Carries out the decisions of the [fencing policy](crate::engine::view::fence_policy).

use std::sync::Arc;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::HostId;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{PowerKind, PowerRequest};
use crate::engine::parts::hosts::OffEvidence;
use crate::engine::timers::Timer;
use crate::engine::view::fence_policy::Hold;

impl Engine {
    /// Fences a host if the policy allows it, because `group` needs proof that the host is off. Returns the
    /// text for the group's status.
    pub(in crate::engine) fn consider_fence(&mut self, now: Now, id: &HostId, group: &Arc<Group>) -> String {
        if let Some(until) = self.view().watchdog_fired(id)
            && self.hosts.get(id).is_some_and(|host| host.lost_at.is_some() && host.off.is_none())
        {
            if now.mono >= until {
                self.hosts.prove_off(id, OffEvidence::Watchdog, now.mono);
                self.record_event(now, "fence", id.as_str(), None, Some(OffEvidence::Watchdog.to_string()));
                self.host_is_off(now, id);
                return format!("{id} is considered off, because its watchdog timeout has expired");
            }
            self.timers.set_if_earlier(Timer::Group(group.id.clone()), until);
        }
        if self.hosts.get(id).is_some_and(|host| host.silence.is_some()) {
            return format!("{id} was reported as off; waiting for its heartbeats to stop");
        }
        if let Some(run) = self.fencing.runs().get(id) {
            return match run.kind() {
                PowerKind::Fence { .. } if run.is_verifying() => {
                    format!("{id} was powered off; verifying that no other host was affected")
                }
                PowerKind::Fence { .. } if run.awaits_retry() => {
                    format!(
                        "fencing {id} failed and will be retried: {}; if you have verified that \
                             {id} is powered off, run `ctool ha confirm-off {id}`",
                        run.last_failure()
                    )
                }
                PowerKind::Fence { .. } => format!("{id} is being powered off"),
                PowerKind::WaitOut => format!(
                    "waiting for a previous manager's attempt to fence {id} to expire; if you have \
                         verified that {id} is powered off, run `ctool ha confirm-off {id}`"
                ),
                PowerKind::On => format!("{id} is being powered on"),
                PowerKind::Unfence => format!("{id} is being unfenced"),
                // The power query repeats continually, so show the operator the more useful reason why the
                // host is not fenced.
                PowerKind::Query => match self.view().may_fence(now, id, group) {
                    Err(Hold::Until(_, text) | Hold::QueryPower(text) | Hold::Operator(text)) => text,
                    Ok(_) => format!("querying the power state of {id}"),
                },
            };
        }
        match self.view().may_fence(now, id, group) {
            Ok(why) => {
                self.begin_power(
                    now,
                    id,
                    PowerRequest::by_manager(PowerKind::Fence { automatic: true }, &why),
                );
                format!("{id} is being powered off")
            }
            Err(Hold::Until(at, text)) => {
                self.timers.set_if_earlier(Timer::Group(group.id.clone()), at);
                text
            }
            Err(Hold::QueryPower(text)) => {
                self.hosts.note_cut_off(now.mono);
                // The hosts may already be off, for example after a rack lost power. They then need no
                // fencing.
                self.poll_power(now, id, group);
                text
            }
            Err(Hold::Operator(text)) => {
                // A host that is already off needs neither fencing nor an operator.
                if self.view().may_query_power(now, id) {
                    self.poll_power(now, id, group);
                }
                text
            }
        }
    }

    /// Queries a host's power state periodically while a group needs to know whether the host is off.
    fn poll_power(&mut self, now: Now, id: &HostId, group: &Group) {
        if let Some(again) = self.query_power_if_due(now, id) {
            self.timers.set_if_earlier(Timer::Group(group.id.clone()), again);
        }
    }

    /// Queries a host's power state for a job, if that is allowed and due. Jobs are polled, so no timer is
    /// needed.
    pub(in crate::engine) fn query_power_for_job(&mut self, now: Now, id: &HostId) {
        if self.view().may_query_power(now, id) {
            self.query_power_if_due(now, id);
        }
    }

    /// Queries a host's power state if the last result is old enough. Returns a time by which the next query
    /// is due.
    pub(in crate::engine) fn query_power_if_due(&mut self, now: Now, id: &HostId) -> Option<Mono> {
        let every = self.config.settings.detection_time;
        let host = self.hosts.get(id).filter(|host| host.can_be_fenced())?;
        let due = host.power_read.map_or(now.mono, |read| read + every);
        if due <= now.mono {
            self.read_power(now, id);
        }
        Some(due.max(now.mono) + every)
    }
}
