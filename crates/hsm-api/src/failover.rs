//! API types for HSM failover, and the alerts about it.

use coordinatool_alert::Severity;
use coordinatool_hsm_protocol::failover::Epoch;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AlertKind, HsmAlert, alert};

/// Whether a daemon dispatches requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DaemonRole {
    Active,
    #[default]
    #[serde(other)]
    Standby,
}

/// One of the daemons that share a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Daemon {
    /// The host on which the daemon listens for movers, followed by the port unless that is the default port.
    pub name: String,
    pub role: DaemonRole,
    /// Whether the daemon is running and can reach both redis and Lustre.
    pub healthy: bool,
    /// The reason why the daemon is not healthy.
    pub problem: Option<String>,
    pub version: String,
    /// `HOST:PORT` of the daemon's API, if `api_listen` is set.
    pub api_address: Option<String>,
}

/// The daemons that share a queue, as one of them sees them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Failover {
    /// The name of the daemon that responded.
    pub name: String,
    /// The role of the daemon that responded.
    pub role: DaemonRole,
    /// The name of the active daemon, or `None` during a takeover.
    pub active: Option<String>,
    /// The epoch of the active daemon.
    pub epoch: Option<Epoch>,
    /// Whether the active daemon has recovered the queue.
    pub serving: bool,
    /// All daemons, including the one that responded, sorted by name.
    pub daemons: Vec<Daemon>,
    /// Whether the daemon that responded is active but does not dispatch remove requests at present.
    pub removes_held: bool,
    /// Whether the daemon that responded can see the epochs of the other daemons. Each active daemon
    /// publishes its epoch by holding a lock in a file in Lustre.
    pub witness: bool,
    /// The error of the responding daemon's last attempt to reach redis.
    pub redis_error: Option<String>,
    /// The daemon that responded has just started, so it may not have seen the other daemons yet.
    pub starting: bool,
}

/// The body of `POST /api/v1/hsm/switchover`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Switchover {
    /// The name of the standby that should become active, or `None` for any healthy standby.
    pub to: Option<String>,
}

/// The result of a switchover.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SwitchedOver {
    /// The daemon that was active before.
    pub from: String,
    /// The daemon that is serving now.
    pub to: String,
    pub epoch: Epoch,
    /// The time from the command until the new daemon was serving.
    pub took_ms: u64,
}

impl Failover {
    /// Returns the daemons that are not active.
    pub fn standbys(&self) -> impl Iterator<Item = &Daemon> {
        self.daemons.iter().filter(|daemon| daemon.role == DaemonRole::Standby)
    }

    /// Returns the alerts about failover.
    ///
    /// There are no alerts while the daemon is starting, because it may not have seen its peers yet. If no
    /// daemon is active, only that alert is returned. The same applies if the active daemon has a problem and
    /// is not serving.
    pub fn hsm_alerts(&self) -> Vec<HsmAlert> {
        if self.starting {
            return Vec::new();
        }
        if let Some(alert) = self.no_active_daemon_alert() {
            return vec![alert];
        }

        let mut alerts = Vec::new();
        for standby in self.standbys() {
            if let Some(problem) = &standby.problem {
                let text = format!("the standby {} cannot take over: {problem}", standby.name);
                alerts.push(alert::new(
                    Severity::Warning,
                    AlertKind::StandbyUnhealthy,
                    &standby.name,
                    text,
                    None,
                ));
            }
        }

        if !self.standbys().any(|standby| standby.healthy) {
            let text = "no healthy standby is left, so HSM stops if the active daemon fails; start the \
                        daemon on another node";
            alerts.push(alert::new(Severity::Warning, AlertKind::NoStandby, "", text.to_owned(), None));
        }
        alerts
    }

    fn no_active_daemon_alert(&self) -> Option<HsmAlert> {
        // A daemon may fail whenever it starts to serve. Such a daemon still holds the lease most of the
        // time, so it counts as active although it never serves.
        let mut candidates =
            self.daemons.iter().filter(|daemon| self.active.is_none() || daemon.role == DaemonRole::Active);
        let failing = candidates.find_map(|daemon| Some((&daemon.name, daemon.problem.as_ref()?)));
        if self.active.is_some() && (self.serving || failing.is_none()) {
            return None;
        }

        let text = match (&self.redis_error, failing) {
            (Some(error), _) => {
                format!("{} cannot find an active daemon or become active: {error}", self.name)
            }
            (None, Some((name, problem))) => {
                format!("no daemon is active, so no request is dispatched; {name}: {problem}")
            }
            (None, None) => {
                "no daemon is active, so no request is dispatched; a takeover is in progress".to_owned()
            }
        };
        Some(alert::new(Severity::Critical, AlertKind::NoActiveDaemon, "", text, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_that_cannot_start_its_terms_is_named_whether_or_not_it_holds_the_lease() {
        for (active, role) in [(None, DaemonRole::Standby), (Some("a".to_owned()), DaemonRole::Active)] {
            let failing = Daemon { name: "a".into(), role, problem: Some("OOM".into()), ..Daemon::default() };
            let standby = Daemon { name: "b".into(), healthy: true, ..Daemon::default() };
            let alerts =
                Failover { active, daemons: vec![failing, standby], ..Failover::default() }.hsm_alerts();

            assert_eq!(alerts.len(), 1);
            assert_eq!(alerts[0].kind, AlertKind::NoActiveDaemon);
            assert!(alerts[0].text.contains("OOM"));
        }
    }
}
