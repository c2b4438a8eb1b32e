//! Reads alerts and wait reasons by their kinds, so that a test does not depend on their wording.

use coordinatool_ha_api::detailed_status::DetailedStatus;
pub use coordinatool_ha_api::reasons::{DrainProgress, FenceBlocker, FenceWait, WaitReason};
pub use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_api::suggestion::SuggestedCommand;
use harness::ha::{Cluster, Status};

/// Reads the alerts of the harness's status. The harness does not depend on the crate that has [`AlertKind`].
pub trait Alerts {
    fn has_alert(&self, object: &str, kind: AlertKind) -> bool;
}

impl Alerts for Status {
    fn has_alert(&self, object: &str, kind: AlertKind) -> bool {
        self.alerts.iter().any(|alert| alert.object == object && alert.kind == kind.name())
    }
}

/// A snapshot of the manager's alerts and wait reasons.
pub struct Problems(DetailedStatus);

impl Problems {
    /// Fails the test if the manager does not respond.
    pub fn of(cluster: &Cluster) -> Self {
        Self(cluster.ask("GET", "/api/v1/ha/status", "").response())
    }

    /// Returns `None` if the manager does not respond, for example while it starts.
    pub fn try_of(cluster: &Cluster) -> Option<Self> {
        let answer = cluster.ask_as("manager", "GET", "/api/v1/ha/status", "").ok()?;
        if answer.code == 200 { Some(Self(answer.response())) } else { None }
    }

    /// Returns whether an alert about `group` tells the operator to confirm that `host` is off.
    pub fn suggests_confirm_off(&self, group: &str, host: &str) -> bool {
        let wanted = Some(SuggestedCommand::ConfirmOff { host: host.into() });
        self.0.alerts.iter().any(|alert| alert.object == group && alert.suggested_action == wanted)
    }

    /// Returns whether a group waits for a reason that satisfies `is_wanted`, and has an alert for that.
    pub fn is_waiting(&self, group: &str, is_wanted: impl Fn(&WaitReason) -> bool) -> bool {
        let has_alert = self.0.alerts.iter().any(|alert| alert.object == group);
        has_alert && self.0.wait_reasons.get(group).into_iter().flatten().any(is_wanted)
    }

    /// Returns the progress of the drain of HSM work for which a group waits.
    pub fn drain_progress(&self, group: &str) -> Option<&DrainProgress> {
        self.0.wait_reasons.get(group)?.iter().find_map(|reason| match reason {
            WaitReason::DrainingHsm { progress, .. } => Some(progress),
            _ => None,
        })
    }

    /// Like [`Self::is_waiting`], for a group that needs the proof that `host` is off.
    pub fn awaits_fencing(&self, group: &str, host: &str, is_wanted: impl Fn(&FenceWait) -> bool) -> bool {
        self.is_waiting(group, |reason| match reason {
            WaitReason::Fencing { host: awaited, wait } => awaited.as_str() == host && is_wanted(wait),
            _ => false,
        })
    }

    /// Returns whether `group` needs `host` to be fenced, and `wanted` prevents that.
    pub fn is_fencing_blocked(&self, group: &str, host: &str, wanted: &FenceBlocker) -> bool {
        self.awaits_fencing(
            group,
            host,
            |wait| matches!(wait, FenceWait::Blocked { blocker, .. } if blocker == wanted),
        )
    }
}

/// Returns whether the manager responds and has this alert.
pub fn has_alert(cluster: &Cluster, object: &str, kind: AlertKind) -> bool {
    cluster.try_status("manager").is_some_and(|status| status.has_alert(object, kind))
}

pub fn wait_problems(cluster: &Cluster, what: &str, is_reached: impl Fn(&Problems) -> bool) {
    cluster
        .wait_until(what, |cluster| Problems::try_of(cluster).is_some_and(|problems| is_reached(&problems)));
}

pub fn wait_alert(cluster: &Cluster, object: &str, kind: AlertKind) {
    cluster
        .wait_until(&format!("{object} has the alert {kind:?}"), |cluster| has_alert(cluster, object, kind));
}

/// Waits until fencing `host` has failed, and `group` waits for the next attempt.
pub fn wait_fencing_retry(cluster: &Cluster, group: &str, host: &str) {
    wait_problems(cluster, &format!("{group} waits for another attempt to fence {host}"), |problems| {
        problems.awaits_fencing(group, host, |wait| matches!(wait, FenceWait::AwaitingRetry { .. }))
    });
}

/// Waits until `group` needs `host` to be fenced, and `blocker` prevents that.
pub fn wait_fence_blocker(cluster: &Cluster, group: &str, host: &str, blocker: &FenceBlocker) {
    wait_problems(cluster, &format!("{host} is not fenced for {group} because of {blocker:?}"), |problems| {
        problems.is_fencing_blocked(group, host, blocker)
    });
}
