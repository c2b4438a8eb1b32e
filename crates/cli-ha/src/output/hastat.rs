//! `ctool ha hastat`: prints the active groups in the format of the `hastat` file of OpenMosix::HA, which is
//! the Perl hash `{group => {node => {level, state}}}`.

use std::collections::BTreeSet;

use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::{GroupStatus, Phase, SeenState};

pub(crate) fn render(mut groups: Vec<GroupStatus>) -> String {
    groups.sort_by(|one, other| one.id.cmp(&other.id));
    let lines: String = groups.iter().filter_map(line).collect();
    if lines.is_empty() { "{}\n".to_owned() } else { format!("{{\n{lines}}}\n") }
}

/// Returns the entry of a group, or `None` if the group is not active on any host.
fn line(group: &GroupStatus) -> Option<String> {
    let (level, state) = level(group)?;
    let nodes: Vec<String> = hosts(group)
        .into_iter()
        .map(|host| {
            format!("{} => {{ level => {}, state => \"{state}\" }}", key(host.as_str()), value(level))
        })
        .collect();
    if nodes.is_empty() {
        return None;
    }
    Some(format!("  {} => {{ {} }},\n", key(group.id.as_str()), nodes.join(", ")))
}

fn hosts(group: &GroupStatus) -> BTreeSet<&HostId> {
    let seen = group.resources.iter().flat_map(|resource| &resource.on);
    let active = seen.filter(|(_, seen)| !matches!(seen.state, SeenState::Stopped | SeenState::Unknown));
    active.map(|(host, _)| host).chain(group.init.iter().flat_map(|init| &init.planned)).collect()
}

/// Returns the run level and the state in the terms of OpenMosix::HA, or `None` for a stopped group.
fn level(group: &GroupStatus) -> Option<(&str, &'static str)> {
    let level = group.init.as_ref().and_then(|init| init.level.as_deref()).unwrap_or("start");
    let tests = group
        .resources
        .iter()
        .filter(|resource| resource.parameters.get("mode").is_some_and(|mode| mode == "test"));
    let has_failed =
        tests.clone().flat_map(|test| test.on.values()).any(|seen| seen.state == SeenState::Degraded);
    let only_tests = group.resources.len() > 1 && tests.count() + 1 == group.resources.len();

    Some(match group.phase {
        Phase::Stopped => return None,
        Phase::Planned if group.init.as_ref().is_some_and(|init| init.testing) => ("test", "CHECKING"),
        Phase::Planned | Phase::Unknown => ("plan", "DONE"),
        Phase::Starting => (level, "STARTING"),
        Phase::Stopping => (level, "STOPPING"),
        Phase::Failed => (level, "FAILED"),
        _ if has_failed => (level, "FAILED"),
        _ if only_tests => (level, "PASSED"),
        Phase::Running | Phase::Partial | Phase::Frozen => (level, "DONE"),
    })
}

fn key(text: &str) -> String {
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_word { text.to_owned() } else { value(text) }
}

/// Quotes a Perl value. Consumers `eval` the output, so every character that is special in Perl must be
/// escaped.
fn value(text: &str) -> String {
    if text.parse::<u32>().is_ok_and(|number| number.to_string() == text) {
        return text.to_owned();
    }
    let escaped = text.bytes().map(|byte| match byte {
        b'"' | b'\\' | b'$' | b'@' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02X}"),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_escaped_for_perl() {
        let written = ["web", "3", "03", "lnet@oss1", "${\\exit}ü"].map(super::key);
        assert_eq!(written, ["web", "3", r#""03""#, r#""lnet\@oss1""#, r#""\${\\exit}\xC3\xBC""#]);
    }
}
