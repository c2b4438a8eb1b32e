//! The machine-readable kinds of the manager's alerts.

use std::borrow::Cow;

use coordinatool_alert::alert_kinds;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

alert_kinds! {
    /// The cause of an alert. Programs match on the kind, because the text can change in any version.
    /// `docs/reference/api.md` lists the names.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    pub enum AlertKind {
        /// Another manager has taken over, and this manager only observes.
        Superseded = "superseded", Critical;
        /// etcd has lost records; the manager does not act until an operator confirms.
        EtcdWentBack = "etcd_went_back", Critical;
        /// The manager runs without etcd, so no standby can take over.
        EtcdDetached = "etcd_detached", Warning;
        /// etcd or the list of managers has a problem.
        EtcdWarning = "etcd_warning", Warning;
        /// No standby manager is running.
        NoStandby = "no_standby", Warning;
        /// A standby manager cannot load the configuration, lacks a fence agent or a secret, or cannot reach
        /// a host that the leader reaches.
        StandbyNotReady = "standby_not_ready", Warning;
        /// Part of the stored state could not be read.
        StateDamaged = "state_damaged", Warning;
        /// The state cannot be written, so the manager does not act.
        StateNotStored = "state_not_stored", Critical;
        /// A certificate of the manager needs attention, for example because it expires soon.
        Certificate = "certificate", Warning;
        /// The host has not responded within the detection time.
        HostLost = "host_lost", Critical;
        /// The agent responds, but cannot be used.
        HostRefused = "host_refused", Critical;
        /// The agent is registered with another manager.
        HostHasOtherManager = "host_has_other_manager", Critical;
        /// A resource cannot be stopped on the host, or an operation does not finish.
        HostMustBeFenced = "host_must_be_fenced", Critical;
        /// The host was fenced, and no operator has run `ctool ha reset` for it since.
        HostFenced = "host_fenced", Warning;
        /// Fencing the host was attempted and has not succeeded.
        FencingFailed = "fencing_failed", Warning;
        /// Unfencing the host failed, so no resource is started there.
        UnfencingFailed = "unfencing_failed", Critical;
        /// The host's kernel responds, but its agent is not listening.
        AgentDown = "agent_down", Warning;
        /// The host has no fence device.
        NoFenceDevice = "no_fence_device", Warning;
        /// A fence device failed its regular check.
        FenceDeviceFailing = "fence_device_failing", Warning;
        /// A fence device reported a wrong power state, or belongs to another machine.
        FenceDeviceDistrusted = "fence_device_distrusted", Critical;
        /// The agent runs without cgroups.
        NoCgroups = "no_cgroups", Warning;
        /// Self-protection is configured, but the host has no hardware watchdog.
        NoWatchdog = "no_watchdog", Warning;
        /// Groups on the host have no other host that could run them.
        NoFailoverHost = "no_failover_host", Warning;
        /// The host is configured to run targets that clients could not reach there.
        NotServiceNode = "not_service_node", Warning;
        /// The group may be active on more than one host, so the manager does not act on it.
        GroupFrozen = "group_frozen", Critical;
        /// A disk of the group refused a start, because another host is using it.
        DiskInUse = "disk_in_use", Critical;
        /// A shared target has no multi-mount protection, or a host lacks the unique hostid that ZFS needs
        /// for it.
        DiskUnprotected = "disk_unprotected", Warning;
        /// A resource of the group failed too often.
        GroupFailed = "group_failed", Critical;
        /// The group is not known to run anywhere, and cannot be started yet.
        GroupDown = "group_down", Critical;
        /// A start, stop or move of the group is delayed.
        GroupWaiting = "group_waiting", Warning;
        /// A restart of the manager has interrupted a move, and the move cannot be completed.
        MoveAbandoned = "move_abandoned", Warning;
        /// The configuration has the same resource under two names.
        DuplicateResource = "duplicate_resource", Critical;
        /// The target runs on a host that is not one of its service nodes.
        TargetUnreachable = "target_unreachable", Critical;
        /// Configured targets have not been formatted and registered.
        TargetNotInService = "target_not_in_service", Warning;
        /// The manager keeps the HSM daemon from dispatching requests, because of a planned stop of an MDT.
        HsmHeld = "hsm_held", Warning;
        /// An MDT was recently stopped without a complete drain of HSM work.
        HsmNotDrained = "hsm_not_drained", Warning;
        /// An MDT has started, and no HSM daemon has accepted the request to reconcile.
        HsmNotReconciled = "hsm_not_reconciled", Warning;
    }
    /// An older manager sent no kind, or a newer manager sent a kind that this version does not have.
    #[default]
    else Unknown = "unknown";
}

impl AlertKind {
    /// Returns the same as [`Self::name`]. Callers of earlier releases reach it through the field `Alert::kind`.
    pub fn as_str(self) -> &'static str {
        self.name()
    }
}

/// The schema is written by hand, because earlier releases list the kinds directly in
/// `Alert.properties.kind.enum` of the OpenAPI document. A derived schema would put a `$ref` there, to a
/// schema with one alternative for each kind.
impl JsonSchema for AlertKind {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "AlertKind".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let names: Vec<&str> = Self::ALL.iter().chain(&[Self::Unknown]).map(Self::name).collect();
        json_schema!({
            "type": "string",
            "enum": names,
            "description": "The cause. Older managers omit it, and newer ones may add values.",
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::status::Alert;

    #[test]
    fn every_kind_round_trips_under_its_name() {
        for kind in AlertKind::ALL {
            let name = json!(kind);
            assert_eq!(name, kind.as_str());
            assert_eq!(serde_json::from_value::<AlertKind>(name).unwrap(), *kind);
        }
    }

    #[test]
    fn alerts_of_older_and_newer_managers_are_accepted() {
        let mut alert = json!({"severity": "critical", "object": "oss1", "text": "lost", "since": 0});
        assert_eq!(Alert::deserialize(&alert).unwrap().kind, AlertKind::Unknown);
        alert["kind"] = json!("added_in_a_later_version");
        assert_eq!(Alert::deserialize(&alert).unwrap().kind, AlertKind::Unknown);
        alert["kind"] = json!("host_lost");
        assert_eq!(Alert::deserialize(&alert).unwrap().kind, AlertKind::HostLost);
    }
}
