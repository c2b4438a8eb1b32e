//! Lists the alerts of a service as findings.

use crate::doctor::report::{Check, Finding, Status};

/// The most alerts that are listed for one service.
const MAX_ALERTS: usize = 10;

/// Returns the findings for a service's alerts, shortened to [`MAX_ALERTS`]. `list_command` prints all
/// alerts.
pub(super) fn alert_findings(check: Check, mut alerts: Vec<Finding>, list_command: &str) -> Vec<Finding> {
    alerts.sort_by_key(|alert| alert.status != Status::Failed);
    if let Some(worst_omitted) = alerts.get(MAX_ALERTS).map(|alert| alert.status) {
        let omitted = alerts.split_off(MAX_ALERTS).len();
        let fix = format!("run `{list_command}` to list all alerts");
        alerts.push(check.finding(worst_omitted, format!("further alerts, not shown: {omitted}"), fix));
    }
    if alerts.is_empty() {
        alerts.push(check.ok("no other alerts"));
    }
    alerts
}
