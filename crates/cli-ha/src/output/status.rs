//! Renders the HA status as text: alerts, resource group trees, hosts and commands.

use std::collections::BTreeMap;
use std::fmt::Write;

use coordinatool_alert::Severity;
use coordinatool_cli_common::table::{Table, folded};
use coordinatool_cli_common::text::{ago, fold, lasting, moment, one_line};
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::status::{
    GroupStatus, HostState, HostStatus, Phase, ResourceStatus, SeenState, Status,
};

use crate::options::StatusOptions;

/// Deeper dependents are not indented further.
const MAX_DEPTH_SHOWN: usize = 16;

/// Renders the status for a terminal of width `columns`. `now` is in nanoseconds since the epoch. With
/// `--abnormal`, a healthy cluster yields an empty string.
pub fn render(status: &Status, now: i64, options: &StatusOptions, columns: usize) -> String {
    let mut out = String::new();
    append_cluster_summary(status, options, &mut out);
    alerts(status, now, columns, &mut out);
    let tables = [groups, hosts, commands].map(|table| table(status, now, options));
    for table in tables.iter().filter(|table| !table.is_empty()) {
        start_section(&mut out);
        table.print(columns, &mut out);
    }
    out
}

fn start_section(out: &mut String) {
    if !out.is_empty() {
        out.push('\n');
    }
}

/// Appends the lines about the whole cluster: its mode, its managers and a maintenance. With `--abnormal`,
/// only a takeover by another manager and a maintenance are shown.
fn append_cluster_summary(status: &Status, options: &StatusOptions, out: &mut String) {
    let mode = if status.superseded {
        "another manager has taken over; this manager only monitors"
    } else if status.managed {
        "managed"
    } else {
        "monitoring only; the manager does not start, stop or fence anything"
    };
    if !options.abnormal || status.superseded {
        // Writing to a String does not fail.
        let _ = writeln!(out, "Cluster {}: {mode} (epoch {})", status.cluster, status.epoch);
    }

    if !options.abnormal && !status.managers.is_empty() {
        let managers = status.managers.iter().map(|manager| {
            let role = if manager.leads {
                "leader"
            } else if manager.is_unready_standby(&status.alerts) {
                "standby, not ready"
            } else {
                "standby"
            };
            format!("{} ({role})", one_line(&manager.host))
        });
        let _ = writeln!(out, "Managers: {}", managers.collect::<Vec<_>>().join(", "));
    }

    if let Some(until) = status.maintenance_until {
        let _ = writeln!(out, "In maintenance until {}: resource groups are not managed", moment(until));
    }
}

fn alerts(status: &Status, now: i64, columns: usize, out: &mut String) {
    if status.alerts.is_empty() {
        return;
    }
    start_section(out);
    for alert in &status.alerts {
        let severity = match alert.severity {
            Severity::Critical => "CRITICAL",
            Severity::Warning => "WARNING",
        };
        let text = one_line(&alert.text);
        let since = lasting(now, alert.since);
        let since = if since.is_empty() { since } else { format!(" ({})", since.trim_start()) };
        let line = format!("{severity:<8}  {}: {text}{since}", alert.object);
        let _ = writeln!(out, "{}", folded(&line, 10, columns));
        if let Some(command) = &alert.command {
            let _ = writeln!(out, "          -> {}", one_line(command));
        }
    }
}

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Unknown => "unknown",
        Phase::Stopped => "stopped",
        Phase::Planned => "planned",
        Phase::Starting => "starting",
        Phase::Running => "running",
        Phase::Partial => "partial",
        Phase::Stopping => "stopping",
        Phase::Failed => "failed",
        Phase::Frozen => "frozen",
    }
}

fn state_name(state: SeenState) -> &'static str {
    match state {
        SeenState::Running => "running",
        SeenState::Degraded => "degraded",
        SeenState::Starting => "starting",
        SeenState::Stopping => "stopping",
        SeenState::Stopped => "stopped",
        SeenState::Error => "error",
        SeenState::Unknown => "unknown",
    }
}

/// Summarizes a resource's states on all hosts. Returns the most significant state, the hosts in that state,
/// and a comment.
fn overall_state(resource: &ResourceStatus) -> (SeenState, String, Option<&str>) {
    use SeenState::{Degraded, Error, Running, Starting, Stopped, Stopping, Unknown};
    // The states are ordered by significance.
    for state in [Error, Stopping, Starting, Degraded, Running, Unknown] {
        let matching: Vec<_> = resource.on.iter().filter(|(_, seen)| seen.state == state).collect();
        if matching.is_empty() {
            continue;
        }
        let running = resource.on.values().any(|seen| matches!(seen.state, Running | Degraded));
        if state == Unknown && running {
            continue;
        }
        let names: Vec<&str> = matching.iter().map(|(host, _)| host.as_str()).collect();
        let comment = matching.iter().find_map(|(_, seen)| seen.comment.as_deref());
        return (state, fold(&names), comment);
    }
    (Stopped, String::new(), None)
}

/// Returns whether a group is managed, healthy and running on its home host.
fn is_normal(group: &GroupStatus) -> bool {
    group.phase == Phase::Running
        && group.managed
        && group.maintenance_until.is_none()
        && !group.stopped_by_operator
        && group.waits_for.is_empty()
        && group.location.as_ref() == Some(&group.home)
        && group.resources.iter().all(|resource| {
            resource.failures.is_empty()
                && !resource.stopped_by_operator
                && overall_state(resource).0 == SeenState::Running
        })
}

fn groups(status: &Status, now: i64, options: &StatusOptions) -> Table {
    let mut table = Table::new(&["GROUP", "KIND", "STATE", "HOST", "NOTES"]);
    for group in &status.groups {
        if options.abnormal && is_normal(group) {
            continue;
        }

        // The first resource is the group's root. It has no row of its own, because the group's row shows it.
        table.row(group_row(group, now));
        add_wait_reasons(group, &mut table);
        let Some((root, dependents)) = group.resources.split_first() else { continue };
        add_details(root, now, options, &mut table);

        for resource in dependents {
            table.row(dependent_row(resource, now));
            add_details(resource, now, options, &mut table);
        }
    }
    table
}

fn group_row(group: &GroupStatus, now: i64) -> Vec<String> {
    let mut kind = String::new();
    let mut state = phase_name(group.phase).to_owned();
    let mut notes = group_notes(group);

    if let Some(root) = group.resources.first() {
        let (root_state, root_hosts, comment) = overall_state(root);
        if matches!(root_state, SeenState::Error | SeenState::Unknown) {
            if !root_hosts.is_empty() {
                notes.push(format!("{} on {root_hosts}", state_name(root_state)));
            }
        } else if !is_implied_by_phase(root_state, group.phase) {
            state += &format!(" ({}: {})", root.id, state_name(root_state));
        }
        notes.extend(resource_notes(root, comment, now));
        kind.clone_from(&root.kind);
    }

    let host = group.location.as_ref().map(ToString::to_string).unwrap_or_default();
    vec![group.id.to_string(), kind, state, host, notes.join(", ")]
}

/// Returns whether the state of a group's root would add nothing to the group's phase.
fn is_implied_by_phase(root_state: SeenState, phase: Phase) -> bool {
    match phase {
        Phase::Starting | Phase::Stopping => true,
        Phase::Running => root_state == SeenState::Running,
        Phase::Stopped => root_state == SeenState::Stopped,
        _ => false,
    }
}

fn group_notes(group: &GroupStatus) -> Vec<String> {
    let mut notes = Vec::new();
    if !group.managed {
        notes.push("unmanaged".to_owned());
    }
    if let Some(until) = group.maintenance_until {
        notes.push(format!("maintenance until {}", moment(until)));
    }
    if group.stopped_by_operator {
        notes.push("stopped by an operator".to_owned());
    }
    if group.location.as_ref().is_some_and(|location| *location != group.home) {
        notes.push(format!("home is {}", group.home));
    }

    let Some(init) = &group.init else { return notes };
    notes.extend(init.level.iter().map(|level| format!("level {}", one_line(level))));
    if init.testing && group.location.is_none() {
        notes.extend(init.planned.iter().map(|host| format!("test running on {host}")));
    }
    notes
}

/// Adds the lines that explain why a group does not start.
fn add_wait_reasons(group: &GroupStatus, table: &mut Table) {
    for reason in &group.waits_for {
        table.line(format!("  ! {}", one_line(reason)));
    }

    let mut hosts_by_test_failure: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (host, failure) in group.init.iter().flat_map(|init| &init.passed_over) {
        hosts_by_test_failure.entry(failure).or_default().push(host.as_str());
    }
    for (failure, hosts) in hosts_by_test_failure {
        table.line(format!("  test fails on {}: {}", fold(&hosts), one_line(failure)));
    }
}

fn dependent_row(resource: &ResourceStatus, now: i64) -> Vec<String> {
    let (state, hosts, comment) = overall_state(resource);
    let mut notes = resource_notes(resource, comment, now);
    if resource.stopped_by_operator {
        notes.insert(0, "stopped by an operator".to_owned());
    }

    let name = format!("{}{}", "  ".repeat(resource.depth.min(MAX_DEPTH_SHOWN)), resource.id);
    vec![name, resource.kind.clone(), state_name(state).to_owned(), hosts, notes.join(", ")]
}

fn resource_notes(resource: &ResourceStatus, comment: Option<&str>, now: i64) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(comment) = comment {
        notes.push(one_line(comment));
    }
    if let Some(last) = resource.failures.last() {
        let count = match resource.failures.len() {
            1 => "1 failure".to_owned(),
            count => format!("{count} failures, most recently"),
        };
        let ago = ago(now, last.at);
        notes.push(format!("{count} {ago} ago: {} on {}: {}", last.action, last.host, one_line(&last.what)));
    }
    notes
}

fn add_details(resource: &ResourceStatus, now: i64, options: &StatusOptions, table: &mut Table) {
    if !options.verbose {
        return;
    }
    let indent = "  ".repeat(resource.depth.min(MAX_DEPTH_SHOWN) + 1);
    if !resource.parameters.is_empty() {
        let parameters: Vec<String> =
            resource.parameters.iter().map(|(name, value)| format!("{name}={}", one_line(value))).collect();
        table.line(format!("{indent}  {}", parameters.join(" ")));
    }
    for (host, seen) in &resource.on {
        let comment = seen.comment.as_deref().map(one_line).unwrap_or_default();
        let comment = if comment.is_empty() { comment } else { format!(": {comment}") };
        let state = state_name(seen.state);
        table.line(format!("{indent}  {host}: {state}{}{comment}", lasting(now, seen.since)));
    }
}

fn host_state(state: HostState) -> &'static str {
    match state {
        HostState::Unseen => "unseen",
        HostState::Connected => "connected",
        HostState::Suspect => "suspect",
        HostState::AgentDown => "agent down",
        HostState::Lost => "lost",
        HostState::Fencing => "fencing",
        HostState::Off => "off",
        HostState::Refused => "refused",
    }
}

/// A row for all hosts that have the same cells.
struct SharedRow<'a> {
    host_names: Vec<&'a str>,
    cells: Vec<String>,
}

/// Returns the table of hosts. With `--abnormal`, hosts in a normal state are left out.
fn hosts(status: &Status, now: i64, options: &StatusOptions) -> Table {
    // Hosts with identical cells share a row, at the position of the first such host.
    let mut rows: Vec<SharedRow<'_>> = Vec::new();
    let mut row_by_cells: BTreeMap<Vec<String>, usize> = BTreeMap::new();
    for host in &status.hosts {
        if options.abnormal && is_normal_host(host) {
            continue;
        }
        let cells = host_cells(host, now, options);
        if let Some(row) = row_by_cells.get(&cells) {
            rows[*row].host_names.push(host.id.as_str());
        } else {
            row_by_cells.insert(cells.clone(), rows.len());
            rows.push(SharedRow { host_names: vec![host.id.as_str()], cells });
        }
    }

    let mut table = Table::new(if options.verbose {
        &["HOST", "STATE", "POWER", "NOTES", "AGENT", "FENCING"]
    } else {
        &["HOST", "STATE", "POWER", "NOTES"]
    });
    for SharedRow { host_names, cells } in rows {
        // The names are folded into a node set, such as `oss[1-4]`.
        table.row([vec![fold(&host_names)], cells].concat());
    }
    table
}

fn is_normal_host(host: &HostStatus) -> bool {
    host.state == HostState::Connected && host.active && !host.fenced && host.maintenance_until.is_none()
}

fn host_cells(host: &HostStatus, now: i64, options: &StatusOptions) -> Vec<String> {
    let power = match &host.power {
        None => String::new(),
        Some(power) if options.verbose => format!("{} ({} ago)", one_line(&power.said), ago(now, power.at)),
        // Leave out the reason why the power state is unknown. An alert shows that reason, and here it would
        // push the notes off the screen.
        Some(power) => one_line(&power.said).split(':').next().unwrap_or_default().to_owned(),
    };

    let mut cells = vec![host_state(host.state).to_owned(), power, host_notes(host, now).join(", ")];
    if options.verbose {
        cells.extend([agent_cell(host), fencing_cell(host)]);
    }
    cells
}

fn host_notes(host: &HostStatus, now: i64) -> Vec<String> {
    let mut notes = Vec::new();
    if !host.active {
        notes.push("deactivated".to_owned());
    }
    if host.fenced {
        notes.push("fenced and not yet reset".to_owned());
    }
    if let Some(until) = host.maintenance_until {
        notes.push(format!("maintenance until {}", moment(until)));
    }
    if host.state != HostState::Connected {
        let about = [one_line(&host.detail), lasting(now, host.since).trim_start().to_owned()];
        notes.extend(about.into_iter().filter(|note| !note.is_empty()));
    }
    notes
}

fn agent_cell(host: &HostStatus) -> String {
    let mut cell = host.address.clone();
    if let Some(version) = &host.agent_version {
        cell += &format!(" {}", one_line(version));
    }
    if let Some(isolation) = &host.isolation {
        cell += &format!(" {isolation:?}");
    }
    cell
}

fn fencing_cell(host: &HostStatus) -> String {
    let watchdog = if host.self_protected { ", resets itself when isolated" } else { "" };
    format!("{}{watchdog}", one_line(&host.fencing))
}

/// Builds the table of running commands. With `--verbose` it also has the recently completed ones.
pub(crate) fn commands(status: &Status, now: i64, options: &StatusOptions) -> Table {
    let mut table = Table::new(&["COMMAND", "DESCRIPTION", "BY", "AGE", "PROGRESS"]);
    for command in &status.commands {
        let is_running = matches!(command.progress, Progress::Running { .. });
        if options.abnormal || !(is_running || options.verbose) {
            continue;
        }
        let progress = match &command.progress {
            Progress::Running { doing } => format!("... {}", one_line(doing)),
            Progress::Done { result } if !Progress::has_details(result) => "done".to_owned(),
            Progress::Done { result } => format!("done: {}", one_line(result)),
            Progress::Failed { reason } => format!("failed: {}", one_line(reason)),
        };
        let mut what = one_line(&command.what);
        if let Some(reason) = &command.reason {
            let _ = write!(what, " ({})", one_line(reason));
        }
        let by = one_line(&command.by);
        table.row(vec![command.id.to_string(), what, by, ago(now, command.at), progress]);
    }
    table
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
