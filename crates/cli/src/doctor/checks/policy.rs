//! Checks a policy engine and its alerts.

use coordinatool_alert::Severity;
use coordinatool_policy_api::status::Status as PolicyStatus;

use super::alerts::alert_findings;
use crate::doctor::facts::Service;
use crate::doctor::report::{Check, Finding, Status};

pub(super) fn findings(engine: &Service<PolicyStatus>) -> Vec<Finding> {
    let check = Check::PolicyEngine;
    match engine {
        Service::Running(status) => running(status),
        Service::Down(cause) => vec![check.failed(
            cause,
            "start the engine soon: while it is down, unread changelog records fill the MDTs. To find out \
             why it is down, read `journalctl -u 'coordinatool-policy*'`",
        )],
        Service::CannotQuery(reason) => vec![check.not_checked(reason, "run `ctool doctor` as root")],
        // The engine is optional, so its absence must not fail `--strict`.
        Service::NotInUse => Vec::new(),
    }
}

fn running(status: &PolicyStatus) -> Vec<Finding> {
    let check = Check::PolicyEngine;
    let engine = if status.engine.standby.is_some() {
        check.ok(status.describe_engine())
    } else if status.index.is_none() {
        check.failed(
            "the engine is neither active nor a standby",
            "read `journalctl -u 'coordinatool-policy*'`",
        )
    } else if status.paused {
        check.warning("all rules are paused", "run `ctool policy resume`")
    } else {
        check.ok(status.describe_headline())
    };
    let alerts = status.alerts.iter().map(|alert| &alert.common).map(|alert| {
        let status = if alert.severity == Severity::Critical { Status::Failed } else { Status::Warning };
        let fix = format!("see `{}` in docs/policy/alerts.md", alert.kind);
        Check::PolicyAlerts.finding(status, &alert.text, fix)
    });
    let mut findings = vec![engine.with_subject(&status.engine.fsname)];
    findings.extend(alert_findings(Check::PolicyAlerts, alerts.collect(), "ctool policy status"));
    findings
}
