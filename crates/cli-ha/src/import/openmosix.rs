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

pub(super) fn is_cltab(text: &str) -> bool {
    lines(text).filter_map(|(_, line)| fields(line)).any(|[.., mode, _]| mode.parse::<Mode>().is_ok())
}

/// Parses a `hactl` file, or returns `None` if the text is not one. If a group has several lines, the last
/// line wins.
pub fn hactl(text: &str) -> Option<Levels> {
    let entry =
        |(_, line): (usize, &str)| match *line.split('#').next()?.split_whitespace().collect::<Vec<_>>() {
            [group, level] if !group.contains(':') => Some((group.to_owned(), level.to_owned())),
            _ => None,
        };
    lines(text).map(entry).collect()
}

/// Parses a `cltab` and sets each group to its level in `requested`. Returns the groups, and an error message
/// for each entry that was not imported.
pub fn cltab(text: &str, requested: &Levels) -> (Vec<ProcessGroup>, Vec<String>) {
    let (mut groups, mut errors, mut tags) =
        (BTreeMap::<&str, ProcessGroup>::new(), Vec::new(), BTreeSet::new());
    let names: BTreeSet<&str> = lines(text).filter_map(|(_, line)| Some(fields(line)?[0])).collect();
    for (number, line) in lines(text) {
        let entry = fields(line)
            .ok_or_else(|| "invalid syntax: expected GROUP:TAG:LEVELS:MODE:COMMAND".to_owned())
            .and_then(|entry| match entry {
                // Lines without a group set the paths of Cluster::Init's own files.
                ["", ..] => Ok(None),
                [_, tag, ..] if !tags.insert(tag) => Err(format!("duplicate tag {tag:?}")),
                [.., mode, _] => mode.parse::<Mode>().map(|_| Some(entry)),
            });
        let Ok(Some([group, tag, field, mode, command])) =
            entry.map_err(|message| errors.push(format!("line {number}: {message}")))
        else {
            continue;
        };
        let level = requested.get(group).map_or("stop", String::as_str);
        let new = || ProcessGroup { name: group.to_owned(), level: level.to_owned(), processes: Vec::new() };
        groups.entry(group).or_insert_with(new).processes.push(Process {
            // Groups and processes share one namespace in the HA configuration.
            name: if names.contains(tag) { format!("{tag}.process") } else { tag.to_owned() },
            levels: levels(field, level),
            mode: mode.to_owned(),
            command: command.to_owned(),
        });
    }
    let unknown = requested.keys().filter(|group| !groups.contains_key(group.as_str()));
    errors.extend(
        unknown.map(|group| format!("hactl names the group {group}, which is not defined in the cltab")),
    );
    (groups.into_values().collect(), errors)
}

/// Parses the LEVELS field of a `cltab` line.
///
/// Without a comma the field is ambiguous: it can be one level name, or a list of one-character levels. The
/// requested level and the standard level names decide which reading is used.
fn levels(field: &str, requested: &str) -> Vec<String> {
    let letters = || field.chars().map(String::from);
    let is_name = field == requested || ["plan", "test", "start", "stop"].contains(&field);
    let are_letters =
        letters().any(|letter| letter == requested) || field.bytes().all(|byte| byte.is_ascii_digit());
    if are_letters && !is_name && !field.contains(',') {
        return letters().collect();
    }
    field.split(',').map(str::trim).filter(|level| !level.is_empty()).map(str::to_owned).collect()
}

pub(super) fn import(text: &str, requested: &Levels, report: &mut Report) -> Draft {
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
            assert_eq!(levels(field, requested).join(" "), expected, "{field} in {requested}");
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
