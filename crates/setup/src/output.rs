//! Renders reports. Hosts with the same text are listed together.

use std::path::Path;

use coordinatool_cli_common::console::{plain, print, print_error};
use coordinatool_cli_common::text::fold;

use crate::report::{Action, Change, FileReport, Report, UnitAction};
use crate::service::Service;
use crate::step::{Batch, Step};

/// Returns each text once, in the order of its first occurrence, with the node set of its hosts.
pub(crate) fn by_text<'a, T: PartialEq>(texts: impl IntoIterator<Item = (&'a str, T)>) -> Vec<(String, T)> {
    let mut groups: Vec<(Vec<&str>, T)> = Vec::new();
    for (host, text) in texts {
        match groups.iter_mut().find(|(_, other)| *other == text) {
            Some((hosts, _)) => hosts.push(host),
            None => groups.push((vec![host], text)),
        }
    }
    groups.into_iter().map(|(hosts, text)| (fold(&hosts), text)).collect()
}

pub(crate) fn print_problems(problems: &[(String, String)]) {
    for (hosts, problem) in by_text(problems.iter().map(|(host, problem)| (host.as_str(), problem))) {
        print_error(&format!("{hosts}: {problem}"));
    }
}

pub(crate) fn print_warnings(reports: &[(String, Report)]) {
    let warnings =
        reports.iter().flat_map(|(host, report)| report.warnings.iter().map(|one| (host.as_str(), one)));
    for (hosts, warning) in by_text(warnings) {
        print_error(&format!("warning: {hosts}: {warning}"));
    }
}

/// With `verbose`, a new configuration file is shown with its content.
pub(crate) fn print_changes(reports: &[(String, Report)], verbose: bool) {
    let texts = reports.iter().map(|(host, report)| (host.as_str(), changes(report, verbose)));
    for (hosts, text) in by_text(texts.filter(|(_, text)| !text.is_empty())) {
        print(&format!("{hosts}:\n{}\n", plain(&text)));
    }
}

fn changes(report: &Report, verbose: bool) -> String {
    let mut text = String::new();
    for obstacle in &report.overridden {
        text += &format!("  {:<9} {obstacle}\n", "IGNORE");
    }
    for files in report.files.chunk_by(share_a_line) {
        let Some(FileReport { change, difference, .. }) = files.first() else { continue };
        let (verb, note) = describe_change(*change);
        text += &format!("  {verb:<9} {}{note}\n", joined_paths(files));
        if verbose || !matches!(change, Change::Create | Change::ReplaceDefault) {
            text.extend(difference.iter().map(|line| format!("      {line}\n")));
        }
    }

    for service in &report.firewall {
        text += &format!("  {:<9} {} in firewalld\n", "open", ports(*service));
    }
    for (verb, units) in [("enable", &report.new_mount_retries), ("disable", &report.obsolete_mount_retries)]
    {
        text.extend(units.iter().map(|unit| format!("  {verb:<9} {unit}\n")));
    }
    for unit in &report.actions {
        let (verb, object) = describe_action(unit);
        let is_first_start = matches!(unit.action, Action::Initialize | Action::Start);
        if is_first_start && unit.service.ports().next().is_some() {
            text += &format!("  {verb:<9} {object} ({})\n", ports(unit.service));
        } else {
            text += &format!("  {verb:<9} {object}\n");
        }
    }
    text
}

/// Returns whether two files are printed on one line. With one line per file, the many keys and certificates
/// would hide the other changes.
fn share_a_line(one: &FileReport, other: &FileReport) -> bool {
    one.change == other.change
        && one.difference.is_empty()
        && other.difference.is_empty()
        && Path::new(&one.path).parent() == Path::new(&other.path).parent()
}

/// Formats the paths of files in one directory like a shell: `/etc/{a,b}`.
fn joined_paths(files: &[FileReport]) -> String {
    let parts: Vec<_> = files.iter().filter_map(|file| file.path.rsplit_once('/')).collect();
    match &parts[..] {
        [] => String::new(),
        [(directory, name)] => format!("{directory}/{name}"),
        [(directory, _), ..] => {
            let names: Vec<&str> = parts.iter().map(|(_, name)| *name).collect();
            format!("{directory}/{{{}}}", names.join(","))
        }
    }
}

fn describe_change(change: Change) -> (&'static str, &'static str) {
    match change {
        Change::Create => ("create", ""),
        Change::Update => ("update", ""),
        Change::ReplaceDefault => ("replace", " (the package's default)"),
        Change::Merge => ("update", " (its manual edits are kept)"),
        Change::KeepEdit => ("keep", " (edited since setup wrote it; delete it to get setup's version back)"),
        Change::Conflict => ("CONFLICT", ""),
        Change::Overwrite => ("OVERWRITE", " (a copy is kept as FILE.saved)"),
        Change::Repair => ("repair", " (it is empty or damaged; a copy is kept as FILE.saved)"),
        Change::RestorePermissions => ("update", " (only its owner and mode)"),
        Change::Remove => ("delete", ""),
        Change::Abandon => ("keep", " (no longer used, but edited since setup wrote it)"),
    }
}

fn describe_action(UnitAction { service, unit, action }: &UnitAction) -> (&'static str, String) {
    match action {
        Action::Initialize | Action::Start => ("start", unit.clone()),
        Action::Restart => ("restart", unit.clone()),
        Action::Reload if matches!(service, Service::Etcd | Service::Sentinel) => {
            ("update", format!("the member list of {unit}"))
        }
        Action::Reload => ("reload", unit.clone()),
        Action::Enable => ("enable", unit.clone()),
        Action::Stop | Action::Replace => ("stop", unit.clone()),
        Action::AwaitMount(path) => ("postpone", format!("{unit}, because {path} is not mounted")),
        Action::AwaitDirectory(path) => {
            ("postpone", format!("{unit}, because the directory {path} does not exist"))
        }
    }
}

fn ports(service: Service) -> String {
    let ports: Vec<String> = service.ports().map(|port| port.to_string()).collect();
    format!("TCP {}", ports.join(", "))
}

/// Returns the lines that announce a batch.
pub(crate) fn progress(batch: &Batch, reports: &[(String, Report)]) -> Vec<String> {
    let mut lines = Vec::new();
    for (host, report) in reports.iter().filter(|(host, _)| batch.hosts.contains(host)) {
        let is_written = |file: &FileReport| file.change != Change::KeepEdit && !file.change.is_removal();
        if batch.step == Step::WriteFiles && report.files.iter().any(is_written) {
            lines.push((host.as_str(), "write the files".to_owned()));
        }
        for unit in report.actions.iter().filter(|unit| Step::of(unit) == Some(batch.step)) {
            let (verb, object) = describe_action(unit);
            lines.push((host.as_str(), format!("{verb} {object}")));
        }
    }
    by_text(lines).into_iter().map(|(hosts, line)| format!("{hosts}: {line}")).collect()
}

/// Returns the reason for each service that cannot start yet, with its host.
pub(crate) fn postponed(reports: &[(String, Report)]) -> Vec<(String, String)> {
    let mut reasons = Vec::new();
    for (host, report) in reports {
        for unit in report.actions.iter().filter(|unit| unit.action.is_postponed()) {
            reasons.push((host.clone(), format!("cannot start {}", describe_action(unit).1)));
        }
    }
    reasons
}
