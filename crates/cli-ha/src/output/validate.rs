//! Renders the result of `ctool ha validate`, as text or as JSON.

use std::path::Path;

use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::count;
use coordinatool_ha_model::config::{Config, FenceLevel, Group, Loaded, Problem};
use serde_json::{Value, json};

/// The result of checking a configuration.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub loaded: Option<Loaded>,
    pub warnings: Vec<Problem>,
    pub problems: Vec<Problem>,
    /// The problems on this host. `None` without `--host-checks`.
    pub host_problems: Option<Vec<Problem>>,
}

impl Report {
    pub(crate) fn print(&self, path: &Path) {
        for warning in &self.warnings {
            print_error(&format!("warning: {warning}"));
        }
        for problem in &self.problems {
            print_error(&problem.to_string());
        }
        match &self.loaded {
            Some(loaded) => print(&summary(&loaded.config)),
            None => {
                print_error(&format!("{}: {}", path.display(), count(self.problems.len() as u64, "problem")))
            }
        }
    }

    /// Returns the report for `--json`. ctool(1) documents the fields.
    pub(crate) fn json(&self, path: &Path) -> Value {
        let config = self.loaded.as_ref().map(|loaded| &loaded.config);
        json!({
            "file": path,
            "valid": self.loaded.is_some(),
            "problems": problems_json(&self.problems),
            "warnings": problems_json(&self.warnings),
            "host_problems": self.host_problems.as_deref().map(problems_json),
            "cluster": config.map(|config| config.settings.cluster.as_str()),
            "hosts": config.map(hosts_json),
            "groups": config.map(groups_json),
        })
    }
}

fn device_names(level: &FenceLevel) -> Vec<&str> {
    level.devices.iter().map(|device| device.name.as_str()).collect()
}

/// Prints the result of `--host-checks`.
pub(crate) fn print_host_problems(problems: &[Problem]) {
    for problem in problems {
        print_error(&problem.to_string());
    }
    if problems.is_empty() {
        say("host checks passed: all required agents are installed, and no managed resource starts at boot");
    }
}

fn problems_json(problems: &[Problem]) -> Vec<Value> {
    let mut values = Vec::new();
    for Problem { file, line, column, key, message, hint } in problems {
        let line = if *line > 0 { Some(line) } else { None };
        values.push(json!({
            "file": file,
            "line": line,
            "column": column,
            "key": key,
            "message": message,
            "hint": hint,
        }));
    }
    values
}

fn hosts_json(config: &Config) -> Vec<Value> {
    let mut values = Vec::new();
    for host in config.hosts_in_file_order() {
        let fencing: Vec<_> = host.fencing.iter().map(device_names).collect();
        values.push(json!({"host": host.id, "address": host.address, "port": host.port, "fencing": fencing}));
    }
    values
}

/// Returns the groups in file order, with their hosts and resources.
fn groups_json(config: &Config) -> Vec<Value> {
    let mut values = Vec::new();
    for Group { id, home, failover, members, .. } in config.groups_in_file_order() {
        values.push(json!({"group": id, "home": home, "failover": failover, "resources": members}));
    }
    values
}

/// Renders the hosts with their fence devices, and the groups with their hosts.
fn summary(config: &Config) -> String {
    let mut out = format!(
        "cluster {}: {}, {}, {}\n\n",
        config.settings.cluster,
        count(config.hosts.len() as u64, "host"),
        count(config.groups.len() as u64, "group"),
        count(config.resources.len() as u64, "resource")
    );

    let mut table = Table::new(&["HOST", "AGENT", "FENCING"]);
    for host in config.hosts_in_file_order() {
        // All devices of a level must succeed, and the levels are tried in order.
        let levels: Vec<String> = host.fencing.iter().map(|level| device_names(level).join(" + ")).collect();
        let fencing = if levels.is_empty() { "none".to_owned() } else { levels.join(", then ") };
        let agent_address = host.listens();
        table.row(vec![host.id.to_string(), agent_address, fencing]);
    }
    table.print(columns(), &mut out);
    out.push('\n');

    let mut table = Table::new(&["GROUP", "HOME", "FAILOVER", "RESOURCES"]);
    for group in config.groups_in_file_order() {
        // A floating group has no home host, and may run on any of its hosts.
        let (home, failover) = if group.rules.floats {
            ("-".to_owned(), format!("any of {} hosts", group.hosts().count()))
        } else {
            (group.home.to_string(), group.failover.join(" "))
        };
        table.row(vec![group.id.to_string(), home, failover, group.members.join(" ")]);
    }
    table.print(columns(), &mut out);
    out
}
