//! The API and the metrics of an active daemon and its standby.

use harness::{FailoverGroup, Redis, Testbed, Value};

use super::{A, B, settings, start_pair};

fn metrics(group: &FailoverGroup<'_>, node: usize) -> Vec<String> {
    let answer = group.api(node, "GET", "/metrics", "");
    assert_eq!(answer.code, 200, "{}", answer.body);
    answer.body.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

#[track_caller]
fn assert_metric(metrics: &[String], sample: &str) {
    assert!(metrics.contains(&format!("lustre_hsm_failover_{sample}")), "{sample}: {metrics:#?}");
}

fn has_alert(status: &Value, kind: &str) -> bool {
    status["alerts"].as_array().unwrap().iter().any(|alert| alert["kind"] == kind)
}

#[test]
fn a_standby_reports_the_group_and_refers_other_requests_to_the_active_daemon() {
    let bed = Testbed::start("fo-api");
    let redis = Redis::start(&bed);
    let group = start_pair(&bed, &settings(&redis));
    let epoch = group.wait_active(A);
    let view = group.query(B, "failover").unwrap();
    assert!(view["name"] == group.name(B) && view["role"] == "standby" && view["epoch"] == epoch, "{view}");
    assert_eq!(group.registrations(B), 0);
    assert_eq!(group.query(A, "status").unwrap()["failover"]["daemons"].as_array().unwrap().len(), 2);

    for (method, path, body) in [
        ("GET", "status", ""),
        ("GET", "requests", ""),
        ("GET", "events", ""),
        ("POST", "lock", r#"{"lock": "locked"}"#),
        ("POST", "switchover", "{}"),
    ] {
        let answer = group.api(B, method, path, body);
        assert_eq!(answer.code, 503, "{path}: {}", answer.body);
        let text = format!("the active daemon is {}", group.name(A));
        assert!(
            answer.errors().contains(&text) && answer.body.contains(r#""standby""#),
            "{path}: {}",
            answer.body
        );
    }
    assert_eq!(group.query(A, "status").unwrap()["lock"], "unlocked");

    let of_active = metrics(&group, A);
    let of_standby = metrics(&group, B);
    assert_metric(&of_active, "active 1");
    assert_metric(&of_standby, "active 0");
    for metrics in [&of_active, &of_standby] {
        assert_metric(metrics, &format!("epoch {epoch}"));
        assert_metric(metrics, "healthy_standbys 1");
    }
    let is_about_failover = |line: &String| {
        line.starts_with("lustre_hsm_failover_") || line.starts_with("lustre_hsm_coordinator_info")
    };
    assert!(of_standby.iter().all(is_about_failover) && !of_active.iter().all(is_about_failover));
}

#[test]
fn without_a_healthy_standby_there_is_an_alert_and_no_switchover() {
    let bed = Testbed::start("fo-alerts");
    let redis = Redis::start(&bed);
    let mut group = start_pair(&bed, &settings(&redis));
    let epoch = group.wait_active(A);
    let check_refused = |group: &FailoverGroup<'_>, body: &str, text: &str| {
        let answer = group.api(A, "POST", "switchover", body);
        assert!(answer.code == 409 && answer.errors().contains(text), "{body}: {}", answer.body);
    };
    check_refused(&group, r#"{"to": "hsm9"}"#, "no standby named hsm9");
    check_refused(&group, &format!(r#"{{"to": "{}"}}"#, group.name(A)), "already the active daemon");

    group.process(B).kill();
    let alerts = |group: &FailoverGroup<'_>| {
        group
            .query(A, "status")
            .map(|status| ["no_standby", "standby_unhealthy"].map(|kind| has_alert(&status, kind)))
    };
    bed.wait("the alerts are raised", || alerts(&group) == Some([true, true]));
    assert_metric(&metrics(&group, A), "healthy_standbys 0");
    check_refused(&group, "{}", "no healthy standby");
    check_refused(&group, &format!(r#"{{"to": "{}"}}"#, group.name(B)), "is not healthy");

    group.spawn(B);
    bed.wait("the alerts are cleared", || alerts(&group) == Some([false, false]));
    assert_eq!(group.wait_active(A), epoch, "a daemon that returns stays a standby");
}
