//! Renders Lustre parameters as text.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_cli_common::table::{Table, page};
use coordinatool_cli_common::text::{fold, moment, one_line};
use coordinatool_ha_api::file_system::parameters::{
    Description, LiveValue, ParameterStatus, ParametersStatus, Side,
};

/// Renders a table with one row for each setting, and one for each parameter that has no setting.
pub(crate) fn list(status: &ParametersStatus, with_help: bool, columns: usize) -> String {
    let mut table = Table::new(&["PARAMETER", "MGS", "SERVERS", "DIFFERS", "SET BY", "DESCRIPTION"]);
    for parameter in &status.parameters {
        add_rows(&mut table, parameter, with_help);
    }

    // If `status.method` is `None`, the manager could not query the MGS, so it is unknown whether a parameter
    // is set.
    let mut text = String::new();
    if !table.is_empty() {
        table.print(columns, &mut text);
    } else if status.method.is_some() {
        text.push_str("no parameters are set; pass --all to list the available parameters\n");
    }
    text
}

fn add_rows(table: &mut Table, parameter: &ParameterStatus, with_help: bool) {
    let name = parameter.name.as_str();
    let exact_setting = parameter.settings.iter().rfind(|setting| setting.name == name);
    let on_mgs = exact_setting.map_or("-", |setting| &setting.value);
    let live = parameter.live().join(", ");
    let on_servers = if live.is_empty() { "-" } else { &live };
    let differs = if parameter.differences.is_empty() { "" } else { "yes" };
    let help = match &parameter.description {
        Some(description) if with_help => &description.help,
        _ => "",
    };
    table.row([name, on_mgs, on_servers, differs, set_by(parameter, name), help].map(one_line).into());

    // Settings with other patterns, such as one for a single target, are listed below the parameter.
    for setting in parameter.settings.iter().filter(|setting| Some(*setting) != exact_setting) {
        let name = format!("  {}", one_line(setting.conf_param.as_ref().unwrap_or(&setting.name)));
        let user = one_line(set_by(parameter, &setting.name));
        table.row(vec![name, one_line(&setting.value), String::new(), String::new(), user]);
    }
}

/// Returns the user who set `name` through the manager, or nothing if it has been unset since.
fn set_by<'a>(parameter: &'a ParameterStatus, name: &str) -> &'a str {
    match parameter.changes.iter().rfind(|change| change.setting.name == name) {
        Some(change) if change.setting.value.is_some() => &change.by,
        _ => "",
    }
}

/// Renders all details of one parameter.
pub(crate) fn details(parameter: &ParameterStatus, columns: usize) -> String {
    let mut lines = vec![one_line(&parameter.name)];
    if let Some(description) = &parameter.description {
        lines.extend(description_lines(description));
    }

    // List the values that are stored on the MGS. `lctl conf_param` uses a different syntax for parameter
    // names, so a setting that it has made is shown in that syntax.
    for setting in &parameter.settings {
        let name = setting.conf_param.as_ref().unwrap_or(&setting.name);
        lines.push(labeled("MGS", &format!("{name}={}", setting.value)));
    }

    // The values in effect on the servers. Hosts with the same value share a line.
    let mut hosts_by_value: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for LiveValue { host, name, value } in &parameter.values {
        hosts_by_value.entry((name, value)).or_default().push(host.as_str());
    }
    for ((name, value), hosts) in hosts_by_value {
        lines.push(labeled("live", &format!("{name}={value} on {}", fold(&hosts))));
    }

    // The changes that operators have made through the manager.
    for change in &parameter.changes {
        let name = &change.setting.name;
        let action = match &change.setting.value {
            Some(value) => format!("set {name}={value}"),
            None => format!("unset {name}"),
        };
        let reason = change.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        lines.push(labeled("changed", &format!("{} {} {action}{reason}", moment(change.at), change.by)));
    }

    lines.extend(parameter.differences.iter().map(|difference| labeled("differs", &difference.message)));
    page(&lines.join("\n"), columns)
}

fn description_lines(description: &Description) -> Vec<String> {
    let users = match description.side {
        Side::Server => "servers",
        Side::Client => "clients",
        Side::Both => "servers and clients",
    };

    let mut lines = vec![labeled("description", &description.help), labeled("values", &range(description))];
    lines.extend(description.default.iter().map(|default| labeled("default", default)));
    lines.push(labeled("used by", users));
    lines.extend(description.conf_param.iter().map(|name| labeled("conf_param", name)));
    lines
}

fn labeled(label: &str, text: &str) -> String {
    format!("  {label:<11} {}", one_line(text))
}

/// Renders one line for each difference.
pub(crate) fn differences(status: &ParametersStatus, columns: usize) -> String {
    let all = status.parameters.iter().flat_map(|parameter| &parameter.differences);
    let mut lines: Vec<String> = all.map(|difference| one_line(&difference.message)).collect();
    // A wildcard setting such as `*.*.job_cleanup_interval` covers several parameters, so its message
    // repeats.
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    match (lines.is_empty(), status.method) {
        (false, _) => page(&lines.join("\n"), columns),
        (true, Some(_)) => "no differences\n".to_owned(),
        (true, None) => "cannot compare the parameters: the MGS could not be queried\n".to_owned(),
    }
}

/// Formats a parameter's valid values with their unit.
pub(crate) fn range(Description { range, unit, .. }: &Description) -> String {
    if unit.is_empty() { range.clone() } else { format!("{range} ({unit})") }
}
