//! Runs all alert rules. Managers, daemons and policy engines report their own alerts, which the rules only
//! convert.

use super::{
    Alert, AlertSubject, Fault, activity, capacity, daemon, ha, health, kernel, outage, policy,
    recurring_errors, reported, server, storage, symptoms, target,
};
use crate::events::Subsystem;
use crate::site::Site;

/// Returns all current alerts, with causes listed before their effects.
pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut found: Vec<_> = target::double_mounts(site).collect();
    found.extend(outage::find(site));
    found.extend(ha::find(site));
    found.extend(server::find(site));
    found.extend(kernel::find(site));
    found.extend(storage::find(site));
    found.extend(health::find(site));
    found.extend(reported::find(site));
    found.extend(activity::find(site));
    found.extend(target::find(site));
    found.extend(capacity::exceeded_quotas(site));
    found.extend(symptoms::find(site));
    found.extend(recurring_errors::lasting(site));
    found.extend(daemon::find(site));
    found.extend(policy::find(site));
    found.extend(site.internal_problems.iter().map(|(subject, text)| internal_problem(subject, text)));

    for alert in &mut found {
        add_involved_objects(site, alert);
        #[cfg(test)]
        tests::assert_as_declared(alert);
    }
    found
}

fn internal_problem(subject: &str, text: &str) -> Alert {
    AlertSubject::new(Subsystem::WebUi, subject, "/alerts")
        .alert(Fault::Other, "trouble", text)
        .with_advice("On the host that runs the web UI, run:")
        .with_command("journalctl -u coordinatool-web")
}

/// Adds the target and the server that an alert's subject implies, so that each rule does not have to add
/// them.
fn add_involved_objects(site: &Site, alert: &mut Alert) {
    // Do not look up the subject of an HSM alert among the servers. That subject is a file system, even if a
    // server has the same name.
    if site.targets.contains_key(&alert.subject) {
        alert.targets.insert(alert.common.subject.clone());
    } else if alert.subsystem != Subsystem::Hsm
        && let Some((name, _)) = site.server(&alert.subject)
    {
        alert.servers.insert(0, name.to_owned());
    }

    if alert.servers.is_empty()
        && let Some(target) = alert.targets.iter().find_map(|name| site.targets.get(name))
        && !target.server.is_empty()
    {
        alert.servers.push(target.server.clone());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::alerts::{AlertLedger, Silence, SuggestedAction, severity_name};

    /// Every test that runs the rules checks this. The alert of a service has its own severity and advice.
    pub(super) fn assert_as_declared(alert: &Alert) {
        let is_as_declared = alert.kind.grade().allows(alert.severity) && !alert.advice.is_empty();
        assert!(is_as_declared || alert.source.is_some(), "{alert:?}");
    }

    #[test]
    fn a_double_mount_is_distinguished_from_a_move() {
        let mut site = Site::default();
        for (server, now, alerts) in [("x", 100, 0), ("y", 105, 0), ("y", 115, 0), ("x", 120, 1)] {
            crate::site::tests::receive_targets(&mut site, server, now, now, json!([{"name": "a-MDT0000"}]));
            assert_eq!(find(&site).len(), alerts, "{now}");
        }
    }

    fn manager_alerts(alerts: serde_json::Value) -> Vec<Alert> {
        let status = json!({"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "hosts": [],
            "groups": [], "commands": [], "alerts": alerts});
        ha::reported_alerts(&Site::default(), "m", &serde_json::from_value(status).unwrap())
    }

    #[test]
    fn a_muted_manager_alert_stays_muted_when_it_gains_a_kind_and_its_text_changes() {
        let alert = |kind: &str, text: &str| {
            json!({"kind": kind, "severity": "warning", "object": "oss1",
            "text": text, "since": 0})
        };
        let mut ledger = AlertLedger::default();
        let mut old = manager_alerts(json!([alert("unknown", "ipmi does not work")]));
        assert_eq!(ledger.update(&mut old, true, 100).len(), 1);
        ledger.silence(
            &old[0].key,
            Some(Silence { by: "anna".into(), note: String::new(), muted_until: Some(900) }),
        );
        for text in ["ipmi does not work", "the check of ipmi failed"] {
            let mut new = manager_alerts(json!([alert("fence_device_failing", text)]));
            assert_eq!(ledger.update(&mut new, true, 200), [], "{text}");
            assert!(new[0].is_muted() && new[0].since() == 100, "{text}");
        }
        let mut two = manager_alerts(json!([
            alert("fence_device_failing", "ipmi"),
            alert("fence_device_failing", "pdu")
        ]));
        ledger.update(&mut two, true, 300);
        assert_eq!(two.iter().filter(|alert| alert.is_muted()).count(), 1);
    }

    #[test]
    fn a_missing_failover_host_is_dated_from_its_detection() {
        for (kind, since) in [("no_failover_host", 900), ("host_lost", 100)] {
            let mut alerts = manager_alerts(json!([{"kind": kind, "severity": "warning", "object": "oss1",
                "text": "", "since": 100_000_000_000_i64}]));

            AlertLedger::default().update(&mut alerts, true, 900);
            assert_eq!(alerts[0].since(), since, "{kind}");
        }
    }

    #[test]
    fn a_manager_alert_keeps_its_id_when_a_similar_one_clears() {
        let alert = |id: &str| {
            json!({"id": id, "kind": "fence_device_failing", "severity": "warning", "object": "oss1",
                "text": "", "since": 0})
        };
        let both = manager_alerts(json!([alert("ipmi"), alert("pdu")]));
        assert_ne!(both[0].id, both[1].id);
        assert_eq!(manager_alerts(json!([alert("pdu")]))[0].id, both[1].id);
    }

    #[test]
    fn a_button_depends_on_the_suggested_action_and_not_on_the_command_line() {
        let has_button = |fields: serde_json::Value| {
            let mut alert = json!({"kind": "superseded", "severity": "critical", "object": "cluster",
                "text": "", "since": 0});
            alert.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let alert = manager_alerts(json!([alert])).remove(0);
            assert_eq!(alert.command().as_deref(), fields["command"].as_str());
            matches!(alert.suggested_action, Some(SuggestedAction::Web { .. }))
        };

        assert!(has_button(
            json!({"id": "a", "command": "reworded", "suggested_action": {"kind": "takeover"}})
        ));
        assert!(!has_button(json!({"id": "a", "command": "ctool new", "suggested_action": {"kind": "new"}})));
        // Older managers send only the command line, which the model converts.
        for command in ["ctool ha takeover", "coordinatool-client ha takeover"] {
            assert!(has_button(json!({"command": command})));
        }
        assert!(!has_button(json!({"command": "other ha takeover"})));
    }

    #[test]
    fn a_source_that_keeps_failing_is_an_alert() {
        let mut site = Site::default();
        let failed = json!(["lnetctl: Operation not permitted"]);
        for (reading, problems, expected) in [
            (1, &failed, ""),
            (1, &failed, ""),
            (2, &failed, "network metrics are missing: lnetctl: Operation not permitted"),
            (3, &json!([]), ""),
            (4, &failed, ""),
        ] {
            let source = json!({"age_seconds": 0, "uptime_ms": reading, "facts": {"problems": problems}});
            let response = json!({"sources": {"network": source}}).to_string();
            let next =
                site.servers.entry("x".to_owned()).or_default().next("x", response.as_bytes(), 1).unwrap();
            site.update_server("x", next.into(), 1);
            assert_eq!(
                find(&site).into_iter().map(|alert| alert.common.text).collect::<String>(),
                expected,
                "{reading}"
            );
        }
    }

    #[test]
    fn server_alerts_are_attributed_to_its_file_systems() {
        let unclean =
            json!({"name": "x", "online": false, "standby": false, "maintenance": false, "unclean": true});
        let in_full = json!({"name": "x.example", "online": false, "standby": false, "maintenance": false,
            "unclean": false});
        for (source, facts, wanted) in [
            ("cluster", json!({"hosts": [in_full]}), "warning: node is offline in Pacemaker"),
            ("host", json!({"health": {"state": "healthy"}}), ""),
            ("host", json!({"health": {"state": "LBUG"}}), "critical: Lustre's health check reports LBUG"),
            (
                "network",
                json!({"interfaces": [{"nid": "1@tcp", "status": "down"}]}),
                "critical: LNet interface 1@tcp is down",
            ),
            (
                "storage",
                json!({"pools": [{"name": "p", "health": "DEGRADED"}]}),
                "warning: ZFS pool p is DEGRADED",
            ),
            (
                "cluster",
                json!({"hosts": [unclean]}),
                "critical: node is unresponsive, and Pacemaker has not fenced it yet",
            ),
            ("targets", json!({"targets": []}), "critical: target is not mounted; it was last mounted on x"),
            (
                "targets",
                json!({"targets": [{"name": "a-MDT0000", "inodes": 100, "free_inodes": 1}]}),
                "critical: inode usage is 99 %",
            ),
        ] {
            let mut site = Site::default();
            crate::site::tests::receive_targets(&mut site, "x", 1, 1, json!([{"name": "a-MDT0000"}]));
            let mut response = json!({"sources": {"targets": {"age_seconds": 1}}});
            response["sources"][source] = json!({"age_seconds": 0, "uptime_ms": 2000, "facts": facts});
            let next = site.servers["x"].next("x", response.to_string().as_bytes(), 2).unwrap();
            site.update_server("x", next.into(), 2);
            let found = find(&site);
            assert!(found.iter().all(|alert| alert.file_systems.contains("a") && !alert.advice.is_empty()));
            let message: Vec<_> = found
                .iter()
                .map(|alert| format!("{}: {}", severity_name(alert.severity), alert.text))
                .collect();
            assert_eq!(message.concat(), wanted);
        }
    }
}
