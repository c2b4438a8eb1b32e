//! Checks the HA manager, its agents, their fence devices and the manager's alerts.
//!
//! The doctor never calls a fence device itself. It reports the results of the manager's regular checks.

use std::time::{Duration, SystemTime};

use coordinatool_alert::Severity;
use coordinatool_base::host_name::is_same_host;
use coordinatool_cli_common::text::count;
use coordinatool_ha_api::status::{Alert, AlertKind, HostState, HostStatus};

use super::alerts::alert_findings;
use crate::doctor::facts::{ManagerStatus, Service};
use crate::doctor::report::{Check, Finding, Status, merge_equal_findings};
use crate::site::certificates::Issuer;

/// A power status that is older than this is no evidence that the device works. The manager checks every 5
/// minutes by default.
const MAX_POWER_STATUS_AGE: Duration = Duration::from_secs(3600);
const QUERY_POWER: &str = "run `ctool ha power status HOST`";

/// The alerts that the check of the agents already covers.
const AGENT_ALERTS: [AlertKind; 3] = [AlertKind::HostLost, AlertKind::HostRefused, AlertKind::AgentDown];
const FENCE_ALERTS: [AlertKind; 5] = [
    AlertKind::NoFenceDevice,
    AlertKind::FenceDeviceFailing,
    AlertKind::FenceDeviceDistrusted,
    AlertKind::FencingFailed,
    AlertKind::UnfencingFailed,
];

/// Returns the findings about HA. Unless the manager has responded, its agents and fence devices are not
/// checked.
pub(super) fn findings(
    manager: &Service<ManagerStatus>,
    hosts_with_certificate: &[&str],
    issuer: Issuer,
    now: SystemTime,
) -> Vec<Finding> {
    let run_elsewhere = "run `ctool doctor` as root on the manager's host, or add `--server HOST`";
    let (manager_finding, how_to_check) = match manager {
        Service::Running(status) => {
            return findings_of_running_manager(status, hosts_with_certificate, issuer, now);
        }
        Service::NotInUse => {
            let how_to_check = format!("if the site uses HA, {run_elsewhere}");
            return vec![Check::Ha.not_checked("found no HA manager and no agent", how_to_check)];
        }
        Service::CannotQuery(reason) => (Check::Manager.not_checked(reason, run_elsewhere), run_elsewhere),
        Service::Down(cause) => (
            Check::Manager.failed(
                cause,
                "run `systemctl start coordinatool-ha` on the manager's host, and read `journalctl -u \
                 coordinatool-ha`",
            ),
            "fix the manager, then run `ctool doctor` again",
        ),
    };

    // List the other checks as not checked, so that the user does not assume that they have passed.
    let skipped = |check: Check| check.not_checked("the manager's status is not available", how_to_check);
    vec![manager_finding, skipped(Check::Agents), skipped(Check::FenceDevices)]
}

/// Returns the findings for a manager that has responded.
fn findings_of_running_manager(
    status: &ManagerStatus,
    hosts_with_certificate: &[&str],
    issuer: Issuer,
    now: SystemTime,
) -> Vec<Finding> {
    let hosts = &status.hosts;
    let mut findings = vec![manager(status)];
    findings
        .extend(merge_equal_findings(hosts.iter().map(|host| agent(host).with_subject(host.id.as_str()))));
    findings
        .extend(merge_equal_findings(hosts.iter().flat_map(|host| fence_devices(host, &status.alerts, now))));

    // The findings above already cover the alerts about agents and fence devices.
    let (about_certificates, others): (Vec<&Alert>, Vec<&Alert>) = status
        .alerts
        .iter()
        .filter(|alert| !AGENT_ALERTS.contains(&alert.kind) && !FENCE_ALERTS.contains(&alert.kind))
        .partition(|alert| alert.kind == AlertKind::Certificate);
    let others = others.into_iter().map(|alert| {
        let status = if alert.severity == Severity::Critical { Status::Failed } else { Status::Warning };
        let fix = fix_of(alert, "see docs/ha/alerts.md, and run `ctool ha status`");
        Check::HaAlerts.finding(status, &alert.text, fix).with_subject(&alert.object)
    });
    findings.extend(alert_findings(Check::HaAlerts, merge_equal_findings(others), "ctool ha status"));

    // The manager does not report when the agents' certificates expire.
    for alert in about_certificates {
        findings.push(
            Check::Certificates
                .warning(format!("the manager reports: {}", alert.text), issuer.how_to_renew(false)),
        );
    }
    findings.extend(merge_equal_findings(
        hosts.iter().filter_map(|host| unchecked_agent_certificate(host, hosts_with_certificate)),
    ));
    findings
}

fn fix_of(alert: &Alert, default: &str) -> String {
    alert.command.as_ref().map_or(default.to_owned(), |command| format!("run `{command}`"))
}

fn manager(status: &ManagerStatus) -> Finding {
    let cluster = &status.cluster;
    if status.superseded {
        Check::Manager.failed(
            format!("another manager has taken over the cluster {cluster}"),
            "run `ctool doctor` on the other manager's host, and stop one of the two managers",
        )
    } else if !status.managed {
        Check::Manager.warning(
            format!("the manager only observes the cluster {cluster}, so no resource fails over"),
            "add --manage-resources to COORDINATOOL_HA_OPTS and restart coordinatool-ha",
        )
    } else if status.maintenance_until.is_some() {
        Check::Manager.warning(
            format!("the cluster {cluster} is in maintenance, so no resource fails over"),
            "run `ctool ha maintenance --end` when the work is done",
        )
    } else {
        let hosts = count(status.hosts.len() as u64, "host");
        let groups = count(status.groups.len() as u64, "resource group");
        Check::Manager.ok(format!("manages the cluster {cluster}, with {hosts} and {groups}"))
    }
}

/// Judges the agent of one host by the state that the manager reports. The agent itself is not contacted.
fn agent(host: &HostStatus) -> Finding {
    let check = Check::Agents;
    let start_agent =
        "check that the host is up and reachable, and run `systemctl start coordinatool-agent` on it";
    let (problem, fix) = match host.state {
        HostState::Connected => {
            return check.ok(match &host.agent_version {
                Some(version) => format!("connected ({version})"),
                None => "connected".to_owned(),
            });
        }
        // The manager has not declared the host lost yet, and the host may still recover.
        HostState::Suspect => {
            return check.warning("heartbeats are late or the connection was lost", start_agent);
        }
        HostState::Unseen => ("has not connected since the manager started".to_owned(), start_agent),
        HostState::AgentDown => ("the host responds, but its agent does not".to_owned(), start_agent),
        HostState::Lost => ("the host is unresponsive".to_owned(), start_agent),
        HostState::Fencing => {
            ("the host is being fenced".to_owned(), "follow the fencing with `ctool ha status`")
        }
        HostState::Off => ("the host is powered off".to_owned(), "run `ctool ha power on HOST`"),
        HostState::Refused => (
            format!("the manager cannot use the agent: {}", host.detail),
            "read `journalctl -u coordinatool-agent` on the host",
        ),
    };

    // If an operator has taken the host out of service, the host may be down on purpose.
    if !host.active || host.maintenance_until.is_some() {
        return check.warning(format!("{problem} (deactivated or in maintenance)"), fix);
    }
    check.failed(problem, fix)
}

fn fence_devices(host: &HostStatus, alerts: &[Alert], now: SystemTime) -> Vec<Finding> {
    let name = host.id.as_str();
    let mut findings: Vec<Finding> = alerts
        .iter()
        .filter(|alert| alert.object == name && FENCE_ALERTS.contains(&alert.kind))
        .map(|alert| fence_alert(host, alert))
        .collect();

    // The absence of an alert does not prove that a device works.
    if findings.is_empty() {
        findings.push(last_power_status(host, now));
    }
    findings.into_iter().map(|finding| finding.with_subject(name)).collect()
}

fn fence_alert(host: &HostStatus, alert: &Alert) -> Finding {
    let check = Check::FenceDevices;
    let configure =
        "add a `fencing` section for the host to the HA configuration, then run `ctool ha reload`";
    match alert.kind {
        AlertKind::NoFenceDevice if host.self_protected => {
            check.warning("no fence device; the host can be stopped only by its own watchdog", configure)
        }
        AlertKind::NoFenceDevice => {
            check.failed("no fence device, so its resources cannot fail over", configure)
        }
        _ => {
            check.failed(&alert.text, format!("repair the fence device, then {}", fix_of(alert, QUERY_POWER)))
        }
    }
}

fn last_power_status(host: &HostStatus, now: SystemTime) -> Finding {
    let check = Check::FenceDevices;
    let recent = host.power.as_ref().filter(|power| {
        let reported = SystemTime::UNIX_EPOCH + Duration::from_nanos(power.at.try_into().unwrap_or(0));
        now.duration_since(reported).unwrap_or_default() <= MAX_POWER_STATUS_AGE
    });
    match recent {
        Some(power) if power.is_on().is_some() => check.ok("reported the power state within the last hour"),
        Some(power) => check.failed(format!("the last power operation failed: {}", power.said), QUERY_POWER),
        None => check
            .not_checked("no fence device has reported the power state within the last hour", QUERY_POWER),
    }
}

/// Returns a finding for an agent whose certificate the doctor has not seen. The manager does not report when
/// that certificate expires.
fn unchecked_agent_certificate(host: &HostStatus, hosts_with_certificate: &[&str]) -> Option<Finding> {
    let name = host.id.as_str();
    if hosts_with_certificate.iter().any(|other| is_same_host(other, name)) {
        return None;
    }
    let how_to_check = "run `ctool doctor` on each of these hosts, or `ctool cert show` on the host that \
                        has the certificate authority";
    Some(
        Check::Certificates
            .not_checked("the agent's certificate is not on this host", how_to_check)
            .with_subject(name),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::assert_findings;
    use super::*;
    use crate::doctor::facts::{Certificate, Expiry};
    use crate::doctor::report::Status::{Failed, NotChecked, Warning};

    const OK: Status = Status::Ok;
    const NOW_SECONDS: u64 = 10_000;

    /// Checks a healthy cluster with the host `oss1`, after replacing the value at a JSON pointer.
    fn check(pointer: &str, value: Value, local_certificates: &[Certificate]) -> Vec<Finding> {
        let host = json!({
            "id": "oss1", "address": "oss1:8000", "state": "connected", "detail": "wrong name", "since": 0,
            "active": true, "fenced": false, "power": {"said": "on", "at": 9_000_000_000_000_i64},
            "fencing": "ipmi", "self_protected": false,
        });
        let mut status = json!({
            "cluster": "c", "managed": true, "epoch": 1, "superseded": false, "maintenance_until": null,
            "hosts": [host], "groups": [], "alerts": [], "commands": [],
        });
        *status.pointer_mut(pointer).unwrap() = value;
        let manager = Service::Running(serde_json::from_value(status).unwrap());
        findings(
            &manager,
            &super::super::site::hosts_with_certificate(local_certificates, None),
            Issuer::Cert,
            SystemTime::UNIX_EPOCH + Duration::from_secs(NOW_SECONDS),
        )
    }

    #[test]
    fn the_state_of_the_cluster_is_judged() {
        let alert = |kind| json!([Alert::new(kind, "oss1", "the text", 0)]);
        for (pointer, value, check_id, expected) in [
            ("/managed", json!(true), Check::Manager, (OK, "1 host")),
            ("/managed", json!(false), Check::Manager, (Warning, "only observes")),
            ("/superseded", json!(true), Check::Manager, (Failed, "taken over")),
            ("/maintenance_until", json!(1), Check::Manager, (Warning, "maintenance")),
            ("/hosts/0/state", json!("connected"), Check::Agents, (OK, "oss1: connected")),
            ("/hosts/0/state", json!("suspect"), Check::Agents, (Warning, "late")),
            ("/hosts/0/state", json!("lost"), Check::Agents, (Failed, "unresponsive")),
            ("/hosts/0/state", json!("refused"), Check::Agents, (Failed, "wrong name")),
            ("/hosts/0/power/said", json!("on"), Check::FenceDevices, (OK, "oss1")),
            ("/hosts/0/power/said", json!("unknown: timeout"), Check::FenceDevices, (Failed, "timeout")),
            ("/hosts/0/power/at", json!(0), Check::FenceDevices, (NotChecked, "power status")),
            ("/hosts/0/power", json!(null), Check::FenceDevices, (NotChecked, "power status")),
            ("/alerts", alert(AlertKind::NoFenceDevice), Check::FenceDevices, (Failed, "cannot fail over")),
            ("/alerts", alert(AlertKind::FenceDeviceFailing), Check::FenceDevices, (Failed, "the text")),
            ("/alerts", alert(AlertKind::FenceDeviceFailing), Check::HaAlerts, (OK, "no other")),
            ("/alerts", alert(AlertKind::GroupDown), Check::HaAlerts, (Failed, "oss1: the text")),
            ("/alerts", alert(AlertKind::NoStandby), Check::HaAlerts, (Warning, "the text")),
            ("/alerts", json!([]), Check::Certificates, (NotChecked, "oss1: the agent's certificate")),
        ] {
            assert_findings(&check(pointer, value, &[]), check_id, &[expected]);
        }
    }

    #[test]
    fn the_managers_certificate_alert_is_reported() {
        let own = Certificate { path: "/tls/oss1.crt".into(), expiry: Expiry::Unknown(String::new()) };
        let alerts = json!([Alert::new(AlertKind::Certificate, "cluster", "expires soon", 0)]);
        assert_findings(&check("/alerts", alerts, &[own]), Check::Certificates, &[(Warning, "expires soon")]);
    }

    #[test]
    fn only_a_manager_that_should_be_reachable_fails() {
        for (manager, expected) in [
            (Service::NotInUse, &[NotChecked][..]),
            (Service::CannotQuery("elsewhere".into()), &[NotChecked; 3]),
            (Service::Down("refused".into()), &[Failed, NotChecked, NotChecked]),
        ] {
            let found = findings(&manager, &[], Issuer::Cert, SystemTime::UNIX_EPOCH);
            assert_eq!(found.iter().map(|finding| finding.status).collect::<Vec<_>>(), expected);
        }
    }
}
