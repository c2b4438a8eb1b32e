//! Schedules and sends the probes and monitors that check the state of resources.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::protocol::{Action, Finished};

use super::machine::Engine;
use super::parts::operations::PendingOperation;
use super::parts::resources::DefinitionId;
use super::timers::Timer;

/// While a managed resource is running, the probe interval on its other hosts is multiplied by this factor.
const IDLE_HOST_INTERVAL_FACTOR: u32 = 6;
/// The number of time slots in a monitor cycle. Groups share slots, because a separate wake-up per group
/// would cost more than its monitors.
const MONITOR_SLOTS: u32 = 100;
const MIN_MONITOR_INTERVAL: Duration = Duration::from_millis(10);

/// Maps a name to a fixed offset within `interval`, so that periodic work is spread over time.
pub(super) fn spread(name: &str, interval: Duration) -> Duration {
    hash_offset(name.bytes(), interval)
}

fn hash_offset(name: impl Iterator<Item = u8>, interval: Duration) -> Duration {
    // FNV-1a with a MurmurHash3 finalizer, so that names that differ in one digit get distant offsets.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in name {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    let nanos = (u128::from(hash) * interval.as_nanos()) >> 64;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

/// Returns the first time after `now` that lies `offset` into a cycle of length `interval`. With fixed
/// offsets, a burst of work is spread out again within one cycle, and slow responses do not lengthen the
/// cycle.
pub(super) fn next_in_cycle(now: Mono, interval: Duration, offset: Duration) -> Mono {
    let cycle = nanoseconds(interval).max(1);
    let since_last = (now.0 % cycle + cycle - nanoseconds(offset) % cycle) % cycle;
    now + Duration::from_nanos(cycle - since_last)
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

impl Engine {
    /// Probes a resource on a host now, unless an operation on it is in progress there. Also schedules the
    /// next probe.
    pub(super) fn probe(&mut self, now: Now, definition: DefinitionId, host: &HostId) {
        let busy = self
            .resources
            .state_of_definition(definition, host)
            .is_none_or(|observed| observed.pending.is_some() || !observed.unfinished.is_empty());
        if !busy {
            self.send_operation(now, definition, host, Action::Probe);
        }
        self.schedule_probe(now, definition, host);
    }

    /// Probes all definitions with this name on a host.
    pub(super) fn probe_by_name(&mut self, now: Now, host: &HostId, resource: &ResourceId) {
        let definitions: Vec<DefinitionId> = self.resources.named(resource).collect();
        for definition in definitions {
            self.probe(now, definition, host);
        }
    }

    /// Sends the periodic monitor of a running resource, or the periodic probe of any other. Also schedules
    /// the next one. If the result of an earlier operation is overdue, this reconnects to the host instead of
    /// sending anything.
    pub(super) fn monitor_due(&mut self, now: Now, definition: DefinitionId, host: &HostId) {
        if self.is_overdue(now, definition, host) {
            self.close_and_reconnect(now, host, "reconnecting because the result of an operation is overdue");
        }
        let Some(entry) = self.resources.get(&definition) else { return };
        let Some(observed) = entry.candidates.get(host) else { return };

        // Nothing stops a failed resource that is only observed. A probe checks less than a monitor, and would hide
        // the failure.
        let view = self.view();
        let is_only_observed =
            || !view.may_act() || view.group_of(definition).is_some_and(|group| !view.is_managed(&group));
        let stays_failed = observed.is_failed() && observed.was_active() && is_only_observed();
        let is_active = observed.is_running() || stays_failed;

        // Probe even if an operation is unfinished: an agent that restarted during a start needs a probe to
        // adopt the remaining processes as the resource.
        if observed.pending.is_none() && self.hosts.is_up(host) {
            let action = match self.config.resources.get(&entry.spec.id) {
                Some(resource) if entry.is_configured && is_active && !observed.has_operation() => {
                    Action::Monitor {
                        depth: resource.monitor_depth,
                        interval_ms: u64::try_from(self.interval(definition, host).as_millis()).unwrap_or(0),
                    }
                }
                _ => Action::Probe,
            };
            self.send_operation(now, definition, host, action);
        }

        self.schedule_probe(now, definition, host);
    }

    /// Fast path for the common case: accepts a monitor result that changes only timestamps, and returns
    /// true. The next monitor is already scheduled. If it returns false, nothing was changed, and the caller
    /// must process the result in full.
    pub(super) fn accept_unchanged_monitor(
        &mut self,
        now: Now,
        sent: &PendingOperation,
        finished: &Finished,
    ) -> bool {
        let has_succeeded = matches!(sent.action, Action::Monitor { .. })
            && finished.outcome.succeeded()
            && !finished.unfinished;
        // The agent runs one operation per name at a time, so other definitions with this name may have
        // waited for this monitor. Only the slow path probes them.
        let is_only_definition = self.resources.named(&finished.resource).count() == 1;
        if !has_succeeded || !is_only_definition {
            return false;
        }

        let Some(group) = self.view().group_of(sent.definition) else { return false };
        if !self.groups.is_steady(&group) || !self.resources.confirm_running(sent, finished, now.mono) {
            return false;
        }

        // A steady group, which is fully running and waits for nothing, is reconciled once in each monitor
        // cycle, when the monitor of its root ends. A group has the name of its root.
        let is_root = group.as_str() == finished.resource.as_str();
        if is_root {
            self.groups.mark_for_reconcile(group);
        }
        true
    }

    /// Sends the probes that are due for other definitions with the same name. These probes had to wait,
    /// because an agent runs one operation per name at a time.
    pub(super) fn probe_due_with_same_name(&mut self, now: Now, definition: DefinitionId, host: &HostId) {
        let Some(entry) = self.resources.get(&definition) else { return };

        let mut due = Vec::new();
        for other in self.resources.named(&entry.spec.id).filter(|other| *other != definition) {
            let Some(observed) = self.resources.state_of_definition(other, host) else { continue };
            if now.mono.since(observed.received_at) >= self.interval(other, host) {
                due.push(other);
            }
        }

        for other in due {
            self.monitor_due(now, other, host);
        }
    }

    /// Returns the probe or monitor interval of a definition on a host. This is the resource's own setting,
    /// or else the advice of its resource agent, or else the cluster's setting. It is longer while a managed
    /// resource is running on another host.
    fn interval(&self, definition: DefinitionId, host: &HostId) -> Duration {
        let default = self.config.settings.monitor_interval;
        let Some(entry) = self.resources.get(&definition) else { return default };

        let resource = if entry.is_configured { self.config.resources.get(&entry.spec.id) } else { None };
        let configured = resource.and_then(|resource| resource.monitor_interval);
        let advised = entry
            .candidates
            .get(host)
            .and_then(|observed| observed.advised_interval_ms)
            .map(Duration::from_millis);
        let interval = configured.or(advised).unwrap_or(default).max(MIN_MONITOR_INTERVAL);

        let view = self.view();
        let is_elsewhere = entry
            .candidates
            .iter()
            .any(|(other, observed)| observed.is_running_or_changing() && other != host);
        if is_elsewhere
            && view.may_act()
            && view.group_of(definition).is_some_and(|group| view.is_managed(&group))
        {
            interval * IDLE_HOST_INTERVAL_FACTOR
        } else {
            interval
        }
    }

    /// Schedules the next probe or monitor at the group's slot in the cycle, at most one interval from now.
    /// All members of a group share the slot, so that a child is not restarted on top of a parent that has
    /// also failed.
    pub(super) fn schedule_probe(&mut self, now: Now, definition: DefinitionId, host: &HostId) {
        let Some(entry) = self.resources.get(&definition) else { return };
        let resource = self.config.resources.get(&entry.spec.id);
        let name = resource.map_or(entry.spec.id.as_str(), |resource| resource.group.as_str());
        let interval = self.interval(definition, host);
        let slot = hash_offset(
            name.bytes().chain(*b" ").chain(host.as_str().bytes()),
            Duration::from_nanos(MONITOR_SLOTS.into()),
        );
        let offset = interval / MONITOR_SLOTS * slot.subsec_nanos();
        self.timers.set(Timer::Monitor(definition, host.clone()), next_in_cycle(now.mono, interval, offset));
    }

    /// Schedules the first periodic probe, unless one is already scheduled.
    pub(super) fn schedule_first_probe(&mut self, now: Now, definition: DefinitionId, host: &HostId) {
        if !self.timers.is_set(&Timer::Monitor(definition, host.clone())) {
            self.schedule_probe(now, definition, host);
        }
    }

    pub(super) fn mark_groups_of_definition(&mut self, definition: DefinitionId) {
        if let Some(group) = self.view().group_of(definition) {
            self.groups.mark_for_reconcile(group);
        }
        // The start of another definition of the same device may be waiting until this definition is proven
        // stopped, so mark its group too.
        let groups: Vec<GroupId> = self
            .resources
            .same_resource(definition)
            .filter_map(|(other, _)| self.view().group_of(*other))
            .collect();
        groups.into_iter().for_each(|group| self.groups.mark_for_reconcile(group));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_spread_evenly() {
        let interval = Duration::from_secs(8);
        let mut parts = [0; 8];
        for number in 0..4000 {
            let at = spread(&format!("ost{number:04} oss{}", number / 4), interval);
            assert!(at < interval);
            parts[at.as_secs() as usize] += 1;
        }
        assert!(parts.iter().all(|part| (400..=600).contains(part)), "{parts:?}");
    }

    #[test]
    fn next_in_cycle_keeps_the_offset() {
        let ms = Duration::from_millis;
        // Columns, in milliseconds: now, interval, offset, expected result.
        let table = [
            (0, 5000, 0, 5000),
            (0, 5000, 1200, 1200),
            (1199, 5000, 1200, 1200),
            (1200, 5000, 1200, 6200),
            (1201, 5000, 1200, 6200),
            (6200, 5000, 1200, 11200),
            (7000, 5000, 1200, 11200),
            (12_345, 5000, 4999, 14_999),
            (12_345, 0, 0, 12_345),
        ];
        for (now, interval, offset, next) in table {
            let found = next_in_cycle(Mono(0) + ms(now), ms(interval), ms(offset));
            let exact = if interval == 0 {
                found.since(Mono(0) + ms(next)) < ms(1)
            } else {
                found == Mono(0) + ms(next)
            };
            assert!(exact, "{now} {interval} {offset}: {found:?}");
        }
        // The calculation must not overflow when the clock is close to its maximum.
        let late = next_in_cycle(Mono(u64::MAX - 7), ms(5000), ms(1));
        assert!(late > Mono(u64::MAX - 7));
    }
}
