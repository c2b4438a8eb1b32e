//! `ctool policy status`.

use std::time::Duration;

use coordinatool_cli_common::console::print;
use coordinatool_cli_common::policy::RulesOptions;
use coordinatool_cli_common::table::{Table, columns, folded};
use coordinatool_cli_common::text::{count, one_line, span};
use coordinatool_policy_api::alerts::{Severity, StatusAlert};
use coordinatool_policy_api::rule::{Mode, RunEnd, RunReport};
use coordinatool_policy_api::status::{IndexStatus, RuleStatus, Status};
use coordinatool_policy_api::time::Timestamp;
use serde_json::Value;

use super::engine::{Engine, find_rule};
use super::output::{amount, mode_name, print_json};
use super::{Exit, Result};

const LABEL_WIDTH: usize = 10;

pub(super) fn run(options: &RulesOptions) -> Result<Exit> {
    let engine = Engine::new(&options.engine)?;
    if let Some(name) = &options.rule {
        find_rule(&engine.active_status()?, name)?;
    }
    let is_selected = |rule: &str| options.rule.as_ref().is_none_or(|name| name == rule);

    if options.engine.common.json {
        // The fields of a newer engine are passed through.
        let mut status: Value = engine.status()?;
        if let Some(Value::Array(rules)) = status.get_mut("rules") {
            rules.retain(|rule| is_selected(rule["name"].as_str().unwrap_or_default()));
        }
        print_json(&status);
    } else {
        let mut status: Status = engine.status()?;
        status.rules.retain(|rule| is_selected(&rule.name));
        print(&render(&status, columns()));
    }
    Ok(Exit::Success)
}

fn render(status: &Status, columns: usize) -> String {
    let headline = format!("{}: {}", status.engine.fsname, status.describe_headline());
    let mut out = folded(&one_line(&headline), LABEL_WIDTH, columns) + "\n";
    for (label, text) in labeled_lines(status) {
        out += &folded(&format!("{label:<LABEL_WIDTH$}{}", one_line(&text)), LABEL_WIDTH, columns);
        out.push('\n');
    }

    let mut table = Table::new(&["RULE", "ACTION", "MODE", "NEXT RUN", "LATEST RUN"]);
    for rule in &status.rules {
        add_rule(rule, status.time, &mut table);
    }
    if !table.is_empty() {
        out.push('\n');
        table.print(columns, &mut out);
    }
    out
}

/// Returns the lines between the headline and the rules, with the alerts first.
fn labeled_lines(status: &Status) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    for StatusAlert { common: alert } in &status.alerts {
        lines.push((Severity::from(alert.severity).label(), alert.text.clone()));
    }

    if let Some(headline) = &status.headline {
        let text = format!(
            "{} as of {} ago; deleted with a copy: {}",
            amount(headline.total),
            span(status.time.since(headline.time)),
            amount(headline.deleted_with_copy)
        );
        lines.push(("Data", text));
    }

    lines.push(("Engine", status.describe_engine()));
    if let Some(index) = &status.index {
        lines.push(("Index", describe_index(index, status.time)));
        lines.push(("Changes", describe_changes(status, index)));
    }
    lines.extend(status.describe_catalogs().map(|text| ("Catalog", text)));
    lines
}

pub(super) fn describe_index(index: &IndexStatus, now: Timestamp) -> String {
    let state = if index.complete { "complete" } else { "INCOMPLETE" };
    match (&index.running_scan, &index.completed_scan) {
        (Some(scan), _) => {
            format!("{state}; a scan has read {} entries in {}", scan.entries, span(now.since(scan.started)))
        }
        (None, Some(scan)) => format!("{state}; last scanned {} ago", span(now.since(scan.started))),
        (None, None) => format!("{state}; no scan has started"),
    }
}

fn describe_changes(status: &Status, index: &IndexStatus) -> String {
    if status.changelogs.is_empty() {
        return "found by scans only".to_owned();
    }
    format!(
        "{} in the backlog, {} behind {}",
        index.backlog,
        span(Duration::from_secs(index.lag_seconds)),
        count(status.changelogs.len() as u64, "changelog")
    )
}

fn add_rule(rule: &RuleStatus, now: Timestamp, table: &mut Table) {
    let state = &rule.state;
    let next_run = if rule.mode == Mode::Paused || state.current.is_some() {
        "-".to_owned()
    } else if state.next_run > now {
        format!("in {}", span(state.next_run.since(now)))
    } else {
        "due".to_owned()
    };
    let latest = state.current.as_ref().or(state.last.as_ref());
    let latest = latest.map_or("none".to_owned(), |run| {
        format!("{} ago, {}", span(now.since(run.started)), describe_run(run))
    });
    table.row([&rule.name, &rule.action, mode_name(rule.mode), &next_run, &latest].map(one_line).into());

    if let Some(purge) = &state.purge {
        let mut parts = vec![format!("listed: {}", amount(purge.listed))];
        if purge.quarantined.files > 0 {
            parts.push(format!("in the quarantine: {}", amount(purge.quarantined)));
        }
        if purge.old_directories > 0 {
            parts.push(format!("empty directories that it would remove: {}", purge.old_directories));
        }
        if purge.removed_directories > 0 {
            parts.push(format!("directories removed so far: {}", purge.removed_directories));
        }
        table.line(format!("    {}", parts.join("; ")));
        for condition in &purge.unmatched_exemptions {
            table.line(format!("    no file matches the exemption `{}`", one_line(condition)));
        }
    }

    if let Some(overdue) = state.last.as_ref().and_then(|run| run.overdue) {
        let age = span(now.since(overdue.oldest));
        table.line(format!("    overdue: {}; the oldest has an age of {age}", amount(overdue.amount)));
    }
    if let Some(reason) = &state.blocked {
        table.line(format!("    waiting: {}", one_line(&reason.to_string())));
    }
    if rule.mode == Mode::DryRun {
        table.line(format!("    -> ctool policy enable {}", one_line(&rule.name)));
    }
}

pub(super) fn describe_run(run: &RunReport) -> String {
    let mut text = match run.end {
        None => format!("running: {} of {} done", run.done.files, amount(run.selected)),
        Some(end @ RunEnd::DryRun) => format!("{end}: would select up to {}", amount(run.selected)),
        Some(end @ (RunEnd::BelowWatermark | RunEnd::SpaceNotFreed)) if run.selected.files == 0 => {
            end.to_string()
        }
        Some(end) => format!("{end}: {} done", amount(run.done)),
    };
    for (number, label, last) in
        [(run.skipped, "skipped", &run.last_skip), (run.failed, "FAILED", &run.last_error)]
    {
        if number > 0 {
            text += &format!(", {number} {label}");
            text.extend(last.as_ref().map(|cause| format!(" (last: {cause})")));
        }
    }
    text
}
