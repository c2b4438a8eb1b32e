//! Checks the active daemon and its standbys.

use coordinatool_alert::Severity;
use coordinatool_hsm_api::{AlertKind, Failover, HsmAlert};

use crate::doctor::report::{Check, Finding, Status};
use crate::output::status::StandbyStatus;

/// The kinds of alerts that [`findings`] reports.
pub(super) const ALERTS: [AlertKind; 3] =
    [AlertKind::NoActiveDaemon, AlertKind::NoStandby, AlertKind::StandbyUnhealthy];

pub(super) fn findings(failover: &Failover) -> Vec<Finding> {
    let alerts = failover.hsm_alerts();
    if !alerts.is_empty() {
        return alerts.into_iter().map(from_alert).collect();
    }

    // The daemon has no failover alert. If it nevertheless reports no active daemon or no healthy standby, it
    // has only just started.
    let standbys: Vec<&str> =
        failover.standbys().filter(|standby| standby.healthy).map(|standby| standby.name.as_str()).collect();
    vec![match &failover.active {
        Some(active) if !standbys.is_empty() => {
            Check::Failover.ok(format!("{active} is active; healthy standbys: {}", standbys.join(", ")))
        }
        _ => Check::Failover.not_checked(
            format!("{} has just started, and may not have seen its peers yet", failover.name),
            "run `ctool doctor` again in a few seconds",
        ),
    }]
}

fn from_alert(alert: HsmAlert) -> Finding {
    let fix = match alert.kind {
        AlertKind::NoActiveDaemon => {
            "if this lasts for more than a few seconds, check redis and the daemons' logs"
        }
        AlertKind::NoStandby => "start the daemon on another node, with the same configuration",
        _ => "read that daemon's log with `journalctl -u 'coordinatool@*'` on its host",
    };
    let status = if alert.severity == Severity::Critical { Status::Failed } else { Status::Warning };
    Check::Failover.finding(status, alert.text, fix)
}

/// Returns all findings about the daemon, if only a standby could be queried.
pub(super) fn standby_findings(status: &StandbyStatus) -> Vec<Finding> {
    let failover = &status.failover;
    let mut all = vec![Check::Daemon.ok(format!("{} is running as a standby", failover.name))];
    all.extend(findings(failover));
    let how = match &failover.active {
        Some(active) => format!("run `ctool doctor` on {active}"),
        None => "run `ctool doctor` again when a daemon is active".to_owned(),
    };
    let skipped = |check: Check| {
        check.not_checked("only a standby could be queried, and this check needs the active daemon", &how)
    };
    all.extend([Check::Store, Check::Movers, Check::HsmAlerts].map(skipped));
    all
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::{Daemon, DaemonRole};

    use super::super::tests::assert_findings;
    use super::*;

    #[test]
    fn a_standby_is_a_problem_only_if_it_cannot_take_over() {
        let active =
            Daemon { name: "a".into(), role: DaemonRole::Active, healthy: true, ..Daemon::default() };
        let healthy = Daemon { name: "b".into(), healthy: true, ..Daemon::default() };
        let broken = Daemon { name: "c".into(), problem: Some("no Lustre".into()), ..Daemon::default() };
        let group = |standbys: &[&Daemon]| Failover {
            name: "a".into(),
            active: Some("a".into()),
            daemons: [&active].into_iter().chain(standbys.iter().copied()).cloned().collect(),
            ..Failover::default()
        };
        let no_standby = (Status::Warning, "no healthy standby");
        for (failover, expected) in [
            (group(&[&healthy]), &[(Status::Ok, "a is active; healthy standbys: b")][..]),
            (group(&[]), &[no_standby]),
            (group(&[&healthy, &broken]), &[(Status::Warning, "c cannot take over: no Lustre")]),
            (group(&[&broken]), &[(Status::Warning, "no Lustre"), no_standby]),
            (Failover { active: None, ..group(&[&healthy]) }, &[(Status::Failed, "check redis")]),
            (Failover { starting: true, ..group(&[]) }, &[(Status::NotChecked, "just started")]),
        ] {
            assert_findings(&findings(&failover), Check::Failover, expected);
        }
    }
}
