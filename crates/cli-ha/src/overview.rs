//! Renders the HA status as text: alerts, resource group trees, hosts and commands.

use std::collections::BTreeMap;
use std::fmt::Write;

use coordinatool_cli_common::table::{Table, folded};
use coordinatool_cli_common::text::{ago, fold, lasting, moment, one_line};
use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::status::{
    CommandStatus, GroupStatus, HostState, HostStatus, Phase, ResourceStatus, SeenState, Severity, Status,
};

use super::options::StatusOptions;

/// Renders the status for a terminal of width `columns`. `now` is in nanoseconds since the epoch. With
/// `--abnormal`, a healthy cluster yields an empty string.
pub fn render(status: &Status, now: i64, options: &StatusOptions, columns: usize) -> String {
    let mut out = String::new();
    cluster(status, options, &mut out);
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

fn cluster(status: &Status, options: &StatusOptions, out: &mut String) {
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
        let shown = status.managers.iter().map(|one| {
            let standby =
                if one.is_unready_standby(&status.alerts) { "standby, not ready" } else { "standby" };
            format!("{} ({})", one_line(&one.host), if one.leads { "leader" } else { standby })
        });
        let _ = writeln!(out, "Managers: {}", shown.collect::<Vec<_>>().join(", "));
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

fn phase(phase: Phase) -> &'static str {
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
fn seen(resource: &ResourceStatus) -> (SeenState, String, Option<&str>) {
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
                && seen(resource).0 == SeenState::Running
        })
}

fn groups(status: &Status, now: i64, options: &StatusOptions) -> Table {
    let mut table = Table::new(&["GROUP", "KIND", "STATE", "HOST", "NOTES"]);
    for group in &status.groups {
        if options.abnormal && is_normal(group) {
            continue;
        }
        let mut resources = group.resources.iter();
        let root = resources.next();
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
        if let Some(location) = &group.location
            && *location != group.home
        {
            notes.push(format!("home is {}", group.home));
        }
        if let Some(init) = &group.init {
            notes.extend(init.level.iter().map(|level| format!("level {}", one_line(level))));
            notes.extend(
                init.planned
                    .iter()
                    .filter(|_| init.testing && group.location.is_none())
                    .map(|host| format!("test running on {host}")),
            );
        }
        let mut state = phase(group.phase).to_owned();
        if let Some(root) = root {
            let (root_state, root_host, comment) = seen(root);
            let is_uncertain = matches!(root_state, SeenState::Error | SeenState::Unknown);
            let moves = matches!(group.phase, Phase::Starting | Phase::Stopping);
            if !is_uncertain && !moves && phase(group.phase) != state_name(root_state) {
                let _ = write!(state, " ({}: {})", root.id, state_name(root_state));
            }
            if is_uncertain && !root_host.is_empty() {
                notes.push(format!("{} on {root_host}", state_name(root_state)));
            }
            notes.extend(resource_notes(root, comment, now, false));
        }
        let host = group.location.as_ref().map(ToString::to_string).unwrap_or_default();
        let kind = root.map(|root| root.kind.clone()).unwrap_or_default();
        table.row(vec![group.id.to_string(), kind, state, host, notes.join(", ")]);
        for reason in &group.waits_for {
            table.line(format!("  ! {}", one_line(reason)));
        }
        let mut passed_over: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (host, why) in group.init.iter().flat_map(|init| &init.passed_over) {
            passed_over.entry(why).or_default().push(host.as_str());
        }
        for (why, hosts) in passed_over {
            table.line(format!("  test fails on {}: {}", fold(&hosts), one_line(why)));
        }
        if let Some(root) = root {
            details(root, now, options, &mut table);
        }
        for resource in resources {
            let (state, host, comment) = seen(resource);
            let name = format!("{}{}", "  ".repeat(resource.depth.min(16)), resource.id);
            let notes = resource_notes(resource, comment, now, true).join(", ");
            table.row(vec![name, resource.kind.clone(), state_name(state).to_owned(), host, notes]);
            details(resource, now, options, &mut table);
        }
    }
    table
}

fn resource_notes(resource: &ResourceStatus, comment: Option<&str>, now: i64, own: bool) -> Vec<String> {
    let mut notes = Vec::new();
    if own && resource.stopped_by_operator {
        notes.push("stopped by an operator".to_owned());
    }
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

fn details(resource: &ResourceStatus, now: i64, options: &StatusOptions, table: &mut Table) {
    if !options.verbose {
        return;
    }
    let indent = "  ".repeat(resource.depth.min(16) + 1);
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

fn hosts(status: &Status, now: i64, options: &StatusOptions) -> Table {
    // Hosts with identical cells share a row, at the position of the first such host.
    let mut lines: Vec<(Vec<&str>, Vec<String>)> = Vec::new();
    let mut known: BTreeMap<Vec<String>, usize> = BTreeMap::new();
    for host in &status.hosts {
        let normal = host.state == HostState::Connected
            && host.active
            && !host.fenced
            && host.maintenance_until.is_none();
        if options.abnormal && normal {
            continue;
        }
        let cells = host_cells(host, now, options);
        let line = *known.entry(cells.clone()).or_insert_with(|| {
            lines.push((Vec::new(), cells));
            lines.len() - 1
        });
        if let Some((names, _)) = lines.get_mut(line) {
            names.push(host.id.as_str());
        }
    }
    let mut table = Table::new(if options.verbose {
        &["HOST", "STATE", "POWER", "NOTES", "AGENT", "FENCING"]
    } else {
        &["HOST", "STATE", "POWER", "NOTES"]
    });
    for (names, cells) in lines {
        table.row([vec![fold(&names)], cells].concat());
    }
    table
}

fn host_cells(host: &HostStatus, now: i64, options: &StatusOptions) -> Vec<String> {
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
    let power = host.power.as_ref().map_or(String::new(), |power| {
        let said = one_line(&power.said);
        // An alert explains why the power state is unknown. Here the explanation would push the notes off the
        // screen.
        let short = said.split(':').next().unwrap_or_default().to_owned();
        if options.verbose { format!("{said} ({} ago)", ago(now, power.at)) } else { short }
    });
    let mut cells = vec![host_state(host.state).to_owned(), power, notes.join(", ")];
    if options.verbose {
        let mut agent = host.address.clone();
        if let Some(version) = &host.agent_version {
            let _ = write!(agent, " {}", one_line(version));
        }
        if let Some(isolation) = &host.isolation {
            let _ = write!(agent, " {isolation:?}");
        }
        cells.push(agent);
        let mut fencing = one_line(&host.fencing);
        if host.self_protected {
            fencing.push_str(", resets itself when isolated");
        }
        cells.push(fencing);
    }
    cells
}

/// Builds the table of running commands. With `--verbose` it also has the recently completed ones.
pub(super) fn commands(status: &Status, now: i64, options: &StatusOptions) -> Table {
    let is_running = |command: &&CommandStatus| matches!(command.progress, Progress::Running { .. });
    let mut table = Table::new(&["COMMAND", "DESCRIPTION", "BY", "AGE", "PROGRESS"]);
    for command in
        status.commands.iter().filter(|command| !options.abnormal && (options.verbose || is_running(command)))
    {
        let progress = match &command.progress {
            Progress::Running { doing } => format!("... {}", one_line(doing)),
            Progress::Done { result } if result.is_empty() || result == "done" => "done".to_owned(),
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
#[path = "overview_tests.rs"]
mod tests;
