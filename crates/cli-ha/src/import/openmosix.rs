//! `cltab` and `hactl` of OpenMosix::HA, as `Cluster/Init/Conf.pm` and `gethactl` in `OpenMosix/HA.pm` read them.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_model::process::Mode;

use super::report::Report;
use crate::draft::{Draft, Process, ProcessGroup};

/// The level of each group.
pub type Levels = BTreeMap<String, String>;

/// With their numbers; without comments.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

fn fields(line: &str) -> Option<[&str; 5]> {
    line.splitn(5, ':').map(str::trim).collect::<Vec<_>>().try_into().ok()
}

pub(super) fn is_cltab(text: &str) -> bool {
    lines(text).filter_map(|(_, line)| fields(line)).any(|[.., mode, _]| mode.parse::<Mode>().is_ok())
}

/// `None`: this is no `hactl`. Of two lines for a group the later holds.
pub fn hactl(text: &str) -> Option<Levels> {
    let entry =
        |(_, line): (usize, &str)| match *line.split('#').next()?.split_whitespace().collect::<Vec<_>>() {
            [group, level] if !group.contains(':') => Some((group.to_owned(), level.to_owned())),
            _ => None,
        };
    lines(text).map(entry).collect()
}

/// The groups of a `cltab` in these levels, and what was left out of it.
pub fn cltab(text: &str, wanted: &Levels) -> (Vec<ProcessGroup>, Vec<String>) {
    let (mut groups, mut lost, mut tags) =
        (BTreeMap::<&str, ProcessGroup>::new(), Vec::new(), BTreeSet::new());
    let names: BTreeSet<&str> = lines(text).filter_map(|(_, line)| Some(fields(line)?[0])).collect();
    for (number, line) in lines(text) {
        let entry = fields(line)
            .ok_or_else(|| "GROUP:TAG:LEVELS:MODE:COMMAND is expected".to_owned())
            .and_then(|entry| match entry {
                // Where Cluster::Init has its own files.
                ["", ..] => Ok(None),
                [_, tag, ..] if !tags.insert(tag) => Err(format!("the tag {tag:?} is there already")),
                [.., mode, _] => mode.parse::<Mode>().map(|_| Some(entry)),
            });
        let Ok(Some([group, tag, field, mode, command])) =
            entry.map_err(|why| lost.push(format!("line {number}: {why}")))
        else {
            continue;
        };
        let level = wanted.get(group).map_or("stop", String::as_str);
        let new = || ProcessGroup { name: group.to_owned(), level: level.to_owned(), processes: Vec::new() };
        groups.entry(group).or_insert_with(new).processes.push(Process {
            // Here groups and processes share their names.
            name: if names.contains(tag) { format!("{tag}.process") } else { tag.to_owned() },
            levels: levels(field, level),
            mode: mode.to_owned(),
            command: command.to_owned(),
        });
    }
    let unknown = wanted.keys().filter(|group| !groups.contains_key(group.as_str()));
    lost.extend(unknown.map(|group| format!("hactl names the group {group}, which has no line here")));
    (groups.into_values().collect(), lost)
}

/// A field without a comma is a level, and so is each of its letters: written is what was meant by all that is known.
fn levels(field: &str, wanted: &str) -> Vec<String> {
    let letters = || field.chars().map(String::from);
    let is_name = field == wanted || ["plan", "test", "start", "stop"].contains(&field);
    let are_letters =
        letters().any(|letter| letter == wanted) || field.bytes().all(|byte| byte.is_ascii_digit());
    if are_letters && !is_name && !field.contains(',') {
        return letters().collect();
    }
    field.split(',').map(str::trim).filter(|level| !level.is_empty()).map(str::to_owned).collect()
}

pub(super) fn import(text: &str, wanted: &Levels, report: &mut Report) -> Draft {
    let (processes, errors) = cltab(text, wanted);
    errors.into_iter().for_each(|error| report.error(error));
    report.warn("stop mosha on all nodes first: what it has started is not found here".to_owned());
    Draft { processes, ..Draft::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_names_lists_or_letters() {
        for (field, wanted, expected) in [
            ("start", "3", "start"),
            ("12", "stop", "1 2"),
            ("12", "12", "12"),
            ("ab", "a", "a b"),
            ("long3,", "3", "long3"),
            ("long1,long2,5", "5", "long1 long2 5"),
            ("night", "start", "night"),
        ] {
            assert_eq!(levels(field, wanted).join(" "), expected, "{field} in {wanted}");
        }
    }

    #[test]
    fn what_the_original_would_try_for_ever_is_told() {
        let wanted = hactl("# all\nweb 1\nweb start # now\ngone 2\n").unwrap();
        let (groups, lost) = cltab(
            ":::log:/x\nweb:web:start:once:a:b\ndb:d:1:wait:c\ndb:d:1:wait:c\ndb:e:1:twice:c\nhm",
            &wanted,
        );
        let read: Vec<_> = groups
            .iter()
            .map(|group| (&*group.level, &*group.processes[0].name, &*group.processes[0].command))
            .collect();
        assert_eq!(read, [("stop", "d", "c"), ("start", "web.process", "a:b")]);
        let places: Vec<_> = lost.iter().map(|why| &why[..6]).collect();
        assert_eq!(places, ["line 4", "line 5", "line 6", "hactl "]);
    }
}
