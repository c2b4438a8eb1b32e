//! Imports the `cltab` and `hactl` files of OpenMosix::HA. Parsing follows `Cluster/Init/Conf.pm`, and
//! `gethactl` in `OpenMosix/HA.pm`.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_model::process::Mode;

use super::report::Report;
use crate::draft::{Draft, Process, ProcessGroup};

/// The requested run level of each group, by group name.
pub type Levels = BTreeMap<String, String>;

/// Returns the lines with their line numbers, without blank lines and comment lines.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

fn fields(line: &str) -> Option<[&str; 5]> {
    line.splitn(5, ':').map(str::trim).collect::<Vec<_>>().try_into().ok()
}

pub(crate) fn is_cltab(text: &str) -> bool {
    lines(text).filter_map(|(_, line)| fields(line)).any(|[.., mode, _]| mode.parse::<Mode>().is_ok())
}

/// Parses a `hactl` file, or returns `None` if the text is not one. If a group has several lines, the last
/// line wins.
pub fn hactl(text: &str) -> Option<Levels> {
    let mut levels = Levels::new();
    for (_, line) in lines(text) {
        let words: Vec<&str> = line.split('#').next()?.split_whitespace().collect();
        match words[..] {
            [group, level] if !group.contains(':') => levels.insert(group.to_owned(), level.to_owned()),
            _ => return None,
        };
    }
    Some(levels)
}

/// Parses a `cltab`, the process table of OpenMosix::HA. Each line defines one process: its group, its unique
/// tag, the run levels at which it runs, its mode and its command.
///
/// Each group gets its level from `requested`, or else the level `stop`. Returns the groups, and an error
/// message for each entry that was not imported.
pub fn cltab(text: &str, requested: &Levels) -> (Vec<ProcessGroup>, Vec<String>) {
    let group_names: BTreeSet<&str> =
        lines(text).filter_map(|(_, line)| fields(line)).map(|[group, ..]| group).collect();
    let mut groups: BTreeMap<&str, ProcessGroup> = BTreeMap::new();
    let mut tags = BTreeSet::new();
    let mut errors = Vec::new();

    for (number, line) in lines(text) {
        let Some([group, tag, levels_field, mode, command]) = fields(line) else {
            errors.push(format!("line {number}: invalid syntax: expected GROUP:TAG:LEVELS:MODE:COMMAND"));
            continue;
        };
        // A line without a group sets the path of a file that OpenMosix::HA itself uses. The import does not
        // need these paths.
        if group.is_empty() {
            continue;
        }
        if !tags.insert(tag) {
            errors.push(format!("line {number}: duplicate tag {tag:?}"));
            continue;
        }
        if let Err(error) = mode.parse::<Mode>() {
            errors.push(format!("line {number}: {error}"));
            continue;
        }

        let level = requested.get(group).map_or("stop", String::as_str);
        let group = groups.entry(group).or_insert_with(|| ProcessGroup {
            name: group.to_owned(),
            level: level.to_owned(),
            processes: Vec::new(),
        });
        group.processes.push(Process {
            // Groups and processes share one namespace in the HA configuration.
            name: if group_names.contains(tag) { format!("{tag}.process") } else { tag.to_owned() },
            levels: parse_levels(levels_field, level),
            mode: mode.to_owned(),
            command: command.to_owned(),
        });
    }

    for group in requested.keys().filter(|group| !groups.contains_key(group.as_str())) {
        errors.push(format!("hactl names the group {group}, which is not defined in the cltab"));
    }
    (groups.into_values().collect(), errors)
}

/// Parses the LEVELS field of a `cltab` line.
///
/// Without a comma the field is ambiguous: it can be one level name, or a list of one-character levels. The
/// requested level and the standard level names decide which reading is used.
fn parse_levels(field: &str, requested: &str) -> Vec<String> {
    let letters: Vec<String> = field.chars().map(String::from).collect();
    let is_name = field == requested || ["plan", "test", "start", "stop"].contains(&field);
    let are_letters =
        letters.iter().any(|letter| letter == requested) || field.bytes().all(|byte| byte.is_ascii_digit());
    if are_letters && !is_name && !field.contains(',') {
        return letters;
    }
    field.split(',').map(str::trim).filter(|level| !level.is_empty()).map(str::to_owned).collect()
}

pub(crate) fn import(text: &str, requested: &Levels, report: &mut Report) -> Draft {
    let (processes, errors) = cltab(text, requested);
    errors.into_iter().for_each(|error| report.error(error));
    report.warn(
        "stop mosha on all nodes first: the HA manager does not detect processes that mosha started"
            .to_owned(),
    );
    Draft { processes, ..Draft::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_names_lists_or_letters() {
        for (field, requested, expected) in [
            ("start", "3", "start"),
            ("12", "stop", "1 2"),
            ("12", "12", "12"),
            ("ab", "a", "a b"),
            ("long3,", "3", "long3"),
            ("long1,long2,5", "5", "long1 long2 5"),
            ("night", "start", "night"),
        ] {
            assert_eq!(parse_levels(field, requested).join(" "), expected, "{field} in {requested}");
        }
    }

    #[test]
    fn invalid_lines_and_unknown_groups_are_reported() {
        let requested = hactl("# all\nweb 1\nweb start # now\ngone 2\n").unwrap();
        let (groups, errors) = cltab(
            ":::log:/x\nweb:web:start:once:a:b\ndb:d:1:wait:c\ndb:d:1:wait:c\ndb:e:1:twice:c\nhm",
            &requested,
        );
        let read: Vec<_> = groups
            .iter()
            .map(|group| (&*group.level, &*group.processes[0].name, &*group.processes[0].command))
            .collect();
        assert_eq!(read, [("stop", "d", "c"), ("start", "web.process", "a:b")]);
        let places: Vec<_> = errors.iter().map(|message| &message[..6]).collect();
        assert_eq!(places, ["line 4", "line 5", "line 6", "hactl "]);
    }
}
