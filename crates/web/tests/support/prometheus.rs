//! Runs a real Prometheus that scrapes the web UI.

use std::process::Command;

use harness::{Process, Value};
use serde_json::json;

use super::page::WebUi;
use super::{curl, logged, spawn, wait};

pub struct Prometheus {
    address: String,
    _process: Process,
}

impl Prometheus {
    /// Starts it with the rules that forward the web UI's alerts. With the address of an observer, it also scrapes
    /// that, and has the rules over raw metrics, without their waiting times.
    pub fn start(page: &WebUi, observer: Option<&str>) -> Self {
        let mut jobs = vec![json!({
            "job_name": "coordinatool-web",
            "static_configs": [{"targets": [page.url.trim_start_matches("https://")]}],
            "scheme": "https",
            "tls_config": {"ca_file": page.state().join("tls/ca.crt")},
            "authorization": {"credentials": page.token},
        })];
        let mut rule_files = vec![harness::repository().join("conf/prometheus/web-alerts.yml")];

        if let Some(observer) = observer {
            jobs.push(
                json!({"job_name": "coordinatool-observer", "static_configs": [{"targets": [observer]}]}),
            );
            let rules =
                std::fs::read_to_string(harness::repository().join("conf/prometheus/alerts.yml")).unwrap();
            let lines: Vec<_> = rules.lines().filter(|line| !line.trim_start().starts_with("for:")).collect();
            std::fs::write(page.directory.join("raw.yml"), lines.join("\n")).unwrap();
            rule_files.push(page.directory.join("raw.yml"));
        }

        let global = json!({"scrape_interval": "2s", "evaluation_interval": "2s"});
        let config = json!({"global": global, "rule_files": rule_files, "scrape_configs": jobs});
        std::fs::write(page.directory.join("prometheus.yml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.current_dir(page.directory.path()).arg("--web.listen-address=127.0.0.1:0");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]);

        let mut process = spawn("prometheus", command, page.directory.path());
        let address = logged(&mut process, r#"msg="Listening on" address="#, "\n");
        let prometheus = Self { address, _process: process };
        wait("the first scrapes", || {
            prometheus.try_query("up == 1").filter(|series| series.len() == jobs.len())
        });
        prometheus
    }

    /// Returns the labels of each series.
    pub fn query(&self, expression: &str) -> Vec<Value> {
        self.try_query(expression).unwrap()
    }

    fn try_query(&self, expression: &str) -> Option<Vec<Value>> {
        let mut curl = curl();
        curl.arg(format!("http://{}/api/v1/query", self.address));
        let output = curl.arg("--data-urlencode").arg(format!("query={expression}")).output().unwrap();
        let answer: Value = serde_json::from_slice(&output.stdout).ok()?;
        Some(answer["data"]["result"].as_array()?.iter().map(|series| series["metric"].clone()).collect())
    }
}
