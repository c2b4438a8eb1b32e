//! API types for draining: holds, which suspend dispatch independently of the operator's lock.

use coordinatool_alert::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{AlertKind, HsmAlert, Lock, StatusWith, SuggestedAction, alert};

/// The hold that `ctool` and the web UI set before they stop a file system. It does not expire.
pub const STOP_HOLD: &str = "stop";

/// A named reason not to dispatch. Dispatch resumes when the last hold has ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Hold {
    /// The name that the caller chose.
    pub name: String,
    /// The caller's explanation for operators.
    pub reason: String,
    /// When the hold expires unless it is renewed, in nanoseconds since the epoch. With `None`, the hold
    /// never expires.
    pub until: Option<i64>,
}

/// The response to `drain` and `undrain`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Drain {
    /// The number of running requests, including recovered ones that a mover may still claim. The drain is
    /// complete when it is 0.
    pub running: u64,
    /// The operator's lock. Setting or ending a hold never changes it.
    pub lock: Lock,
    /// All holds that are in effect.
    pub holds: Vec<Hold>,
}

impl Hold {
    /// Returns the alert for this hold. `now` is in nanoseconds since the epoch.
    pub fn hsm_alert(&self, now: i64) -> HsmAlert {
        let mut text = format!("the hold `{}` suspends dispatch", self.name);
        if !self.reason.is_empty() {
            text.push_str(&format!(" ({})", self.reason));
        }

        // A hold with an expiry needs no operator: the hold ends by itself unless the program that set it
        // renews it.
        let mut action = Some(SuggestedAction::Unlock);
        if let Some(until) = self.until {
            let seconds = until.saturating_sub(now).max(0).unsigned_abs().div_ceil(1_000_000_000);
            text.push_str(&format!("; the hold expires in {seconds} s unless it is renewed"));
            action = None;
        }
        alert::new(Severity::Warning, AlertKind::Held, &self.name, text, action)
    }
}

/// Methods for clients that set and release [`STOP_HOLD`]. An older daemon does not support holds, so clients
/// lock that daemon instead.
impl<A> StatusWith<A> {
    /// Returns whether dispatch is already suspended for a stop of the file system.
    pub fn is_held_for_stop(&self) -> bool {
        match &self.holds {
            Some(holds) => holds.iter().any(|hold| hold.name == STOP_HOLD),
            None => self.lock != Lock::Unlocked,
        }
    }

    /// Returns the path and body of the POST request that suspends dispatch for a stop of the file system.
    pub fn hold_for_stop(&self) -> (&'static str, Value) {
        match self.holds {
            Some(_) => ("/api/v1/hsm/drain", json!({"name": STOP_HOLD, "reason": "file system stop"})),
            None => ("/api/v1/hsm/lock", json!({"lock": Lock::Locked})),
        }
    }

    /// Returns the path and body of the POST request that undoes [`Self::hold_for_stop`], or `None` if there
    /// is nothing to undo.
    pub fn release_after_stop(&self) -> Option<(&'static str, Value)> {
        match self.holds {
            Some(_) => self.is_held_for_stop().then(|| ("/api/v1/hsm/undrain", json!({"name": STOP_HOLD}))),
            None => {
                (self.lock == Lock::Locked).then(|| ("/api/v1/hsm/lock", json!({"lock": Lock::Unlocked})))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;

    #[test]
    fn a_daemon_without_holds_is_locked_instead() {
        let manager = json!([{"name": "ha-manager", "until": 5}]);
        // Columns: the status, whether it counts as held for a stop, the API route that sets the hold, and
        // the route that ends it.
        for (status, is_held, hold, release) in [
            (json!({"lock": "unlocked"}), false, "lock", None),
            (json!({"lock": "locked"}), true, "lock", Some("lock")),
            (json!({"lock": "quit"}), true, "lock", None),
            (json!({"lock": "locked", "holds": []}), false, "drain", None),
            (json!({"lock": "locked", "holds": manager}), false, "drain", None),
            (json!({"lock": "locked", "holds": [{"name": "stop"}]}), true, "drain", Some("undrain")),
        ] {
            let parsed = Status::deserialize(&status).unwrap();
            let route = |(path, _): (&'static str, Value)| path.trim_start_matches("/api/v1/hsm/");
            let found = (
                parsed.is_held_for_stop(),
                route(parsed.hold_for_stop()),
                parsed.release_after_stop().map(route),
            );
            assert_eq!(found, (is_held, hold, release), "{status}");
        }
    }
}
