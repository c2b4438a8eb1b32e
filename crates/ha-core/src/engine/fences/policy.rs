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
    /// A group needs to know that a host is off. Fences it if that is allowed; says what is waited for.
    pub(in crate::engine) fn consider_fence(&mut self, now: Now, id: &HostId, group: &Arc<Group>) -> String {
        if let Some(until) = self.view().watchdog_fired(id)
            && self.hosts.get(id).is_some_and(|host| host.lost_at.is_some() && host.off.is_none())
        {
            if now.mono >= until {
                self.hosts.prove_off(id, OffEvidence::Watchdog, now.mono);
                self.note(now, "fence", id.as_str(), None, Some(OffEvidence::Watchdog.to_string()));
                self.host_is_off(now, id);
                return format!("{id} was reset by its watchdog");
            }
            self.timers.by(Timer::Group(group.id.clone()), until);
        }
        if self.hosts.get(id).is_some_and(|host| host.silence.is_some()) {
            return format!("{id} shall be off: it must fall silent");
        }
        if let Some(run) = self.fencing.runs().get(id) {
            return match run.kind() {
                PowerKind::Fence { .. } if run.is_verifying() => {
                    format!("{id} was powered off; the other hosts are listened to")
                }
                PowerKind::Fence { .. } if run.awaits_retry() => {
                    format!(
                        "fencing {id} failed and is tried again: {}; once you have seen that it is off: coordinatool-client ha confirm-off {id}",
                        run.last_failure()
                    )
                }
                PowerKind::Fence { .. } => format!("{id} is being powered off"),
                PowerKind::WaitOut => format!(
                    "an attempt of an earlier manager to fence {id} is waited out; once you have seen that it is off: coordinatool-client ha confirm-off {id}"
                ),
                PowerKind::On => format!("{id} is being powered on"),
                PowerKind::Unfence => format!("{id} is being let in by its fence devices"),
                // It is asked again and again; what keeps it from being fenced is what an operator must know.
                PowerKind::Look => match self.view().may_fence(now, id, group) {
                    Err(Hold::Until(_, text) | Hold::Look(text) | Hold::Operator(text)) => text,
                    Ok(_) => format!("the fence device of {id} is being asked"),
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
                self.timers.by(Timer::Group(group.id.clone()), at);
                text
            }
            Err(Hold::Look(text)) => {
                self.hosts.note_cut_off(now.mono);
                // Those that are off already need no action: a rack without power.
                self.ask_power_regularly(now, id, group);
                text
            }
            Err(Hold::Operator(text)) => {
                // What is off already needs neither a fencing nor an operator.
                if self.view().may_be_asked(now, id) {
                    self.ask_power_regularly(now, id, group);
                }
                text
            }
        }
    }

    /// Asks a host's devices again and again while a group needs to know whether it is off.
    fn ask_power_regularly(&mut self, now: Now, id: &HostId, group: &Group) {
        if let Some(again) = self.ask_power_if_due(now, id) {
            self.timers.by(Timer::Group(group.id.clone()), again);
        }
    }

    /// The same for a job, which is looked at often enough.
    pub(in crate::engine) fn ask_whether_off(&mut self, now: Now, id: &HostId) {
        if self.view().may_be_asked(now, id) {
            self.ask_power_if_due(now, id);
        }
    }

    /// Gives a time by which it is due again.
    fn ask_power_if_due(&mut self, now: Now, id: &HostId) -> Option<Mono> {
        let every = self.config.settings.detection_time;
        let host = self.hosts.get(id).filter(|host| host.can_be_fenced())?;
        let due = host.power_read.map_or(now.mono, |read| read + every);
        if due <= now.mono {
            self.read_power(now, id);
        }
        Some(due.max(now.mono) + every)
    }
}
