//! Start order across groups and hosts.
//!
//! A predecessor that is running on any host does not delay a start. One that is not running is awaited for
//! at most [`PREDECESSOR_TIMEOUT`]. A Lustre target can usually start without its MGS, because it keeps a
//! copy of its configuration. Only a new or changed target must register (`server_start_targets` in
//! `obd_mount_server.c`).

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::ResourceId;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;

use super::machine::Engine;
use super::steps::GroupPass;

/// How long other resources wait for a predecessor, counted from when it went down.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(300);

impl Engine {
    /// Returns true if a resource's start must wait for a predecessor, and adds the reason to the status.
    pub(super) fn wait_for_predecessor(&mut self, pass: &mut GroupPass<'_>, member: &ResourceId) -> bool {
        let GroupPass { now, group, .. } = *pass;
        let Some((predecessor, until)) = self.awaited_predecessor(now, member) else { return false };

        let seconds_left = pass.seconds_until(until);
        pass.waits.push(WaitReason::Predecessor { resource: member.clone(), predecessor, seconds_left });
        self.reconcile_no_later_than(group, until);
        self.groups.hold_back(group.id.clone());
        true
    }

    /// Returns the first predecessor that a resource still waits for, and the end of that wait.
    fn awaited_predecessor(&self, now: Now, member: &ResourceId) -> Option<(ResourceId, Mono)> {
        let resource = self.config.resources.get(member)?;
        let earlier_targets =
            if self.config.settings.lustre_order { &resource.targets_before[..] } else { &[] };

        resource.after.iter().chain(earlier_targets).find_map(|predecessor| {
            let until = self.awaited_until(now, predecessor).filter(|until| now.mono < *until)?;
            Some((predecessor.clone(), until))
        })
    }

    /// Returns until when a predecessor is awaited. Returns `None` if it is running or is not expected to
    /// start.
    fn awaited_until(&self, now: Now, resource: &ResourceId) -> Option<Mono> {
        let (_, definition) = self.resources.definition_of(resource)?;
        if definition.candidates.values().any(|observed| observed.is_running()) {
            return None;
        }

        let view = self.view();
        let group = self.config.groups.get(&self.config.resources.get(resource)?.group)?;
        if view.is_stopped_by_operator(group) || !view.is_managed(&group.id) || view.is_kept_stopped(resource)
        {
            return None;
        }
        let entry = self.groups.get(&group.id).filter(|entry| entry.phase != Phase::Frozen)?;

        // A resource that failed on every host is retried, but it is unknown when it will start, so do not
        // wait for it.
        if view.with_ancestors(resource).any(|name| view.has_failed_everywhere(now, group, name)) {
            return None;
        }
        Some(entry.down_since + PREDECESSOR_TIMEOUT)
    }
}
