//! Tests the Prometheus rules, the Grafana dashboard and the firewalld services in `conf`.
//!
//! [`crate::site`] checks that running services export the metrics that they use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::ha_support::{program, run};

const RULES: &str = include_str!("../../conf/prometheus/alerts.yml");
const WEB_RULES: &str = include_str!("../../conf/prometheus/web-alerts.yml");
const DASHBOARD: &str = include_str!("../../conf/grafana/lustre.json");
const CASES: &str = include_str!("../data/prometheus-cases.txt");
const CONF: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../conf");
/// Longer than the longest `for` of a rule.
const CASE_MINUTES: u32 = 70;

/// Returns the metric families that the rules and the dashboard use.
pub fn used_metrics() -> BTreeSet<&'static str> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
    let words = [RULES, WEB_RULES, DASHBOARD].into_iter().flat_map(move |text| text.split(is_separator));
    let is_metric =
        |word: &&str| ["lustre_", "coordinatool_", "recovery_"].iter().any(|it| word.starts_with(it));
    words.filter(is_metric).map(|name| name.trim_end_matches("_bucket")).collect()
}

/// Runs promtool on a file with `content`. JSON is valid YAML.
#[track_caller]
fn promtool(arguments: &[&str], content: &Value) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, content.to_string()).unwrap();
    let mut command = program("promtool");
    command.args(arguments).arg(file.path());
    let result = run(command);
    assert_eq!(result.code, Some(0), "{}{}", result.out, result.err);
}

/// Returns a test in which the alert fires or not, for the lines of its case that start with `keyword`.
fn rule_test(alert: &str, case: &[&str], keyword: &str) -> Value {
    let mut series = Vec::new();
    for line in case.iter().filter_map(|line| line.trim().strip_prefix(keyword)) {
        let (name, value) = line.trim().rsplit_once(' ').unwrap();
        let step = if value.contains('+') { "" } else { "+0" };
        let values = if value.contains(',') {
            value.replace(',', " ")
        } else {
            format!("{value}{step}x{CASE_MINUTES}")
        };
        series.push(json!({"series": name, "values": values}));
    }
    assert!(!series.is_empty(), "{alert} has no line `{keyword}`");

    let expected = if keyword == "fires" { json!([{"labels": "{}", "value": 1}]) } else { json!([]) };
    let count = format!(r#"count(ALERTS{{alertname="{alert}",alertstate="firing"}})"#);
    let check = json!({"expr": count, "eval_time": format!("{CASE_MINUTES}m"), "exp_samples": expected});
    let name = format!("{alert} {keyword}");
    json!({"name": name, "interval": "1m", "input_series": series, "promql_expr_test": [check]})
}

#[test]
fn each_rule_fires_for_its_fault_and_not_for_a_similar_state() {
    let lines: Vec<&str> = CASES.lines().filter(|line| !line.starts_with('#')).collect();
    let cases: Vec<&[&str]> = lines.chunk_by(|_, next| next.starts_with(' ')).collect();
    let alerts: Vec<&str> = RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert_eq!(Vec::from_iter(cases.iter().map(|case| case[0])), alerts);

    let tests: Vec<Value> = cases
        .iter()
        .flat_map(|case| ["fires", "quiet"].map(|keyword| rule_test(case[0], case, keyword)))
        .collect();
    let rule_files = [format!("{CONF}/prometheus/alerts.yml")];
    promtool(
        &["test", "rules"],
        &json!({"rule_files": rule_files, "evaluation_interval": "5m", "tests": tests}),
    );
}

#[test]
fn the_sample_configuration_and_the_queries_of_the_dashboard_are_valid() {
    let mut command = program("promtool");
    command.args(["check", "config", "--syntax-only", &format!("{CONF}/prometheus/prometheus.yml")]);
    assert_eq!(run(command).code, Some(0));

    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let mut rules = Vec::new();
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap().replace("$__rate_interval", "1m").replace("$fs", "fs");
        rules.push(json!({"record": format!("query{}", rules.len()), "expr": query}));
    }
    promtool(&["check", "rules"], &json!({"groups": [{"name": "dashboard", "rules": rules}]}));
}

#[test]
fn the_firewalld_services_open_the_default_ports() {
    use coordinatool_user_access::protocol::Service;
    let mover_port = |port: &str| port.parse::<u16>().unwrap();
    let expected = [
        ("agent", vec![coordinatool_ha_model::config::DEFAULT_PORT]),
        ("ha", vec![coordinatool_http_client::address::HA_PORT]),
        (
            "hsm",
            vec![
                mover_port(coordinatool_tls::mover::DEFAULT_TLS_PORT),
                coordinatool_http_client::address::HSM_PORT,
            ],
        ),
        ("hsm-plain", vec![mover_port(coordinatool_base::config::DEFAULT_PORT)]),
        ("hsm-users", vec![Service::Hsm.default_port()]),
        ("observer", vec![coordinatool_http_client::service_list::OBSERVER_PORT]),
        ("policy", vec![coordinatool_base::sockets::POLICY_PORT]),
        ("policy-users", vec![Service::Policy.default_port()]),
        ("web", vec![coordinatool_cli_common::services::WEB_PORT]),
    ];

    let directory = Path::new(CONF).join("firewalld");
    assert_eq!(fs::read_dir(&directory).unwrap().count(), expected.len());
    for (name, ports) in expected {
        let text = fs::read_to_string(directory.join(format!("coordinatool-{name}.xml"))).unwrap();
        let listed = text.split(r#"<port protocol="tcp" port=""#).skip(1);
        let listed: Vec<u16> = listed.map(|rest| rest.split('"').next().unwrap().parse().unwrap()).collect();
        assert_eq!(listed, ports, "{name}");
    }
}
