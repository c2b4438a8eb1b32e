//! Renders Lustre parameters as text.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_cli_common::table::{Table, page};
use coordinatool_cli_common::text::{fold, moment, one_line};
use coordinatool_ha_model::file_system::parameters::status::{
    Description, LiveValue, ParameterStatus, ParametersStatus, Side,
};

/// Renders a table with one row for each setting, and one for each parameter that has no setting.
pub(super) fn list(status: &ParametersStatus, with_help: bool, columns: usize) -> String {
    let mut table = Table::new(&["PARAMETER", "MGS", "SERVERS", "DIFFERS", "SET BY", "DESCRIPTION"]);
    for parameter in &status.parameters {
        let whole = parameter.settings.iter().rfind(|setting| setting.name == parameter.name);
        let by = |name: &str| {
            let last = parameter.changes.iter().rfind(|change| change.setting.name == name);
            last.filter(|change| change.setting.value.is_some()).map_or("", |change| &change.by)
        };
        let live = parameter.live().join(", ");
        let help = parameter.description.as_ref().filter(|_| with_help).map_or("", |known| &known.help);
        let differs = if parameter.differences.is_empty() { "" } else { "yes" };
        let value = whole.map_or("-", |setting| &setting.value);
        let cells = [
            parameter.name.as_str(),
            value,
            if live.is_empty() { "-" } else { &live },
            differs,
            by(&parameter.name),
            help,
        ];
        table.row(cells.map(one_line).into());
        for part in parameter.settings.iter().filter(|setting| Some(*setting) != whole) {
            let name = format!("  {}", one_line(part.conf_param.as_ref().unwrap_or(&part.name)));
            table.row(vec![
                name,
                one_line(&part.value),
                String::new(),
                String::new(),
                one_line(by(&part.name)),
            ]);
        }
    }
    let mut text = String::new();
    match (table.is_empty(), status.method) {
        (true, Some(_)) => {
            text.push_str("no parameters are set; pass --all to list the available parameters\n")
        }
        (true, None) => {}
        (false, _) => table.print(columns, &mut text),
    }
    text
}

/// Renders all details of one parameter.
pub(super) fn one(parameter: &ParameterStatus, columns: usize) -> String {
    let mut lines = vec![one_line(&parameter.name)];
    let mut add = |label: &str, text: &str| lines.push(format!("  {label:<11} {}", one_line(text)));
    if let Some(known) = &parameter.description {
        add("description", &known.help);
        add("values", &range(known));
        known.default.iter().for_each(|default| add("default", default));
        add(
            "used by",
            match known.side {
                Side::Server => "servers",
                Side::Client => "clients",
                Side::Both => "servers and clients",
            },
        );
        known.conf_param.iter().for_each(|name| add("conf_param", name));
    }
    for setting in &parameter.settings {
        add("MGS", &format!("{}={}", setting.conf_param.as_ref().unwrap_or(&setting.name), setting.value));
    }
    let mut hosts: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for LiveValue { host, name, value } in &parameter.values {
        hosts.entry((name, value)).or_default().push(host.as_str());
    }
    for ((name, value), hosts) in hosts {
        add("live", &format!("{name}={value} on {}", fold(&hosts)));
    }
    for change in &parameter.changes {
        let name = &change.setting.name;
        let what = change
            .setting
            .value
            .as_ref()
            .map_or_else(|| format!("unset {name}"), |value| format!("set {name}={value}"));
        let why = change.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        add("changed", &format!("{} {} {what}{why}", moment(change.at), change.by));
    }
    parameter.differences.iter().for_each(|difference| add("differs", &difference.message));
    page(&lines.join("\n"), columns)
}

/// Renders one line for each difference.
pub(super) fn differences(status: &ParametersStatus, columns: usize) -> String {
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
pub(super) fn range(Description { range, unit, .. }: &Description) -> String {
    if unit.is_empty() { range.clone() } else { format!("{range} ({unit})") }
}
