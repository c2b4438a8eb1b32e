//! Start order across groups and hosts.
//!
//! A predecessor that is running on any host does not delay a start. One that is not running is awaited for
//! at most [`PREDECESSOR_TIMEOUT`]. A Lustre target can usually start without its MGS, because it keeps a
//! copy of its configuration. Only a new or changed target must register (`server_start_targets` in
//! `obd_mount_server.c`).

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::ids::ResourceId;
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::steps::Pass;
use super::timers::Timer;

/// How long other resources wait for a predecessor, counted from when it went down.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(300);

impl Engine {
    /// Returns true if a resource's start must wait for a predecessor, and adds the reason to the status.
    pub(super) fn awaits_predecessor(&mut self, pass: &mut Pass<'_>, member: &ResourceId) -> bool {
        let Pass { now, group, .. } = *pass;
        let Some(resource) = self.config.resources.get(member).cloned() else { return false };
        let targets = resource.targets_before.iter().filter(|_| self.config.settings.lustre_order);
        let awaited = resource.after.iter().chain(targets).find_map(|before| {
            let until = self.awaited_until(now, before).filter(|until| now.mono < *until)?;
            Some((before, until))
        });
        let Some((before, until)) = awaited else { return false };
        let seconds = until.since(now.mono).as_secs_f64().ceil();
        pass.waits.push(format!(
            "{member} is waiting for {before} to start; it will start regardless in {seconds:.0} s"
        ));
        self.timers.set_if_earlier(Timer::Group(group.id.clone()), until);
        self.groups.hold_back(group.id.clone());
        true
    }

    /// Returns until when a predecessor is awaited. Returns `None` if it is running or is not expected to
    /// start.
    fn awaited_until(&self, now: Now, resource: &ResourceId) -> Option<Mono> {
        let (_, definition) = self.resources.definition_of(resource)?;
        if definition.on.values().any(|known| known.is_running()) {
            return None;
        }
        let group = self.config.groups.get(&self.config.resources.get(resource)?.group)?;
        let stopped = self.view().is_stopped_by_operator(group);
        if stopped || !self.view().is_managed(&group.id) || self.view().is_to_be_down(resource) {
            return None;
        }
        let entry = self.groups.get(&group.id).filter(|entry| entry.phase != Phase::Frozen)?;
        let mut at = Some(resource);
        while let Some(name) = at {
            // A resource that failed on every host is retried, but there is no telling when it will start.
            if self.view().has_failed_everywhere(now, group, name) {
                return None;
            }
            at = self.config.resources.get(name)?.parent.as_ref();
        }
        Some(entry.down_since + PREDECESSOR_TIMEOUT)
    }
}
