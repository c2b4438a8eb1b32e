//! Reading `processes` of a group. Those of its level become resources ([`crate::ha::process`]); another level is another
//! configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use super::keys;
use super::read::{Fields, Reader, below};
use super::resource::{Raw, one_or_more};
use super::yaml::{Node, Place};
use crate::ha::ids::GroupId;
use crate::ha::process::{Check, Mode, Task, is_name};

const TIMEOUT: Duration = Duration::from_secs(300);
/// The most bytes of all commands of a group: some of them share one parameter.
const MAX_COMMANDS: usize = 16 << 10;
/// Levels that a group passes through.
const PASSING: [&str; 3] = ["plan", "test", "stop"];

/// What the processes of a group come to.
#[derive(Default)]
pub(super) struct Processes {
    pub level: Option<String>,
    /// The root first, each the parent of the next.
    pub resources: Vec<Raw>,
    /// The levels `plan` and `test`.
    pub checks: Vec<Check>,
    /// The level `stop`.
    pub stop: Vec<String>,
}

struct Process<'a> {
    place: Place,
    path: String,
    name: &'a str,
    command: String,
    mode: Mode,
    levels: BTreeSet<String>,
    timeout: Duration,
}

pub(super) fn read(reader: &mut Reader, fields: &Fields<'_>, path: &str) -> Option<Processes> {
    let group = GroupId::from(name(reader, fields, path)?);
    let at = below(path, "processes");
    let nodes = reader.list(fields.get("processes")?, &at)?.iter().enumerate();
    let all: Vec<Process<'_>> =
        nodes.filter_map(|(number, node)| process(reader, node, format!("{at}[{number}]"))).collect();
    if all.iter().map(|process| process.command.len()).sum::<usize>() > MAX_COMMANDS {
        reader.error(
            fields.place,
            &at,
            format!("more than {MAX_COMMANDS} bytes of commands: put them into scripts"),
        );
    }
    let of = |level| {
        all.iter().filter(move |process| process.mode != Mode::Off && process.levels.contains::<str>(level))
    };
    let level = if fields.get("level").is_some() { reader.name(fields, path, "level")? } else { "start" };
    if matches!(level, "plan" | "test") {
        reader.error(fields.place, &below(path, "level"), format!("no group stays in the level {level}"));
    } else if level != "stop" && of(level).next().is_none() {
        let hint = reader.suggest(level, all.iter().flat_map(|process| &process.levels).map(String::as_str));
        reader.warn(
            fields.place,
            &below(path, "level"),
            format!("no process of {group} has the level {level}"),
            hint,
        );
    }

    let stop: Vec<String> = of("stop").map(|process| process.command.clone()).collect();
    let root = Task::Root(stop.clone()).spec(group.as_str().into(), &group);
    let stop_timeout = of("stop").map(|process| process.timeout).reduce(|sum, more| sum + more);
    let mut resources = vec![Raw { stop_timeout, ..Raw::new(fields.place, path.to_owned(), root) }];
    for process in of(level).filter(|_| level != "stop") {
        resources.last_mut()?.dependents.push((process.place, process.name.to_owned()));
        let spec = Task::Process(process.mode, process.command.clone()).spec(process.name.into(), &group);
        resources.push(Raw {
            start_timeout: Some(process.timeout),
            ..Raw::new(process.place, process.path.clone(), spec)
        });
    }
    let tests = of("test").filter(|process| !process.levels.contains("plan"));
    let checks = of("plan")
        .chain(tests)
        .map(|process| Check { command: process.command.clone(), counts: process.mode == Mode::Test });
    Some(Processes { level: Some(level.to_owned()), resources, checks: checks.collect(), stop })
}

fn name<'a>(reader: &mut Reader, fields: &Fields<'a>, path: &str) -> Option<&'a str> {
    let name = reader.name(fields, path, "name")?;
    if !is_name(name) {
        let message = "letters, digits and _ are expected, after the first also . and -, 200 bytes at most";
        reader.error(fields.place, &below(path, "name"), message);
    }
    Some(name)
}

fn process<'a>(reader: &mut Reader, node: &'a Node, path: String) -> Option<Process<'a>> {
    let (place, fields) = (node.place, reader.fields(node, &path, &keys::PROCESS)?);
    let name = name(reader, &fields, &path);
    let mut text = |key| reader.text(fields.get(key)?, &below(&path, key));
    let (command, mode) = (text("command").unwrap_or_default(), text("mode").unwrap_or("respawn"));
    if command.trim().is_empty() || command.contains('\0') {
        reader.error(place, &below(&path, "command"), "a line for sh is needed");
    }
    let mode = mode.parse().map_err(|why: String| reader.error(place, &below(&path, "mode"), why)).ok()?;
    let mut levels: BTreeSet<_> =
        one_or_more(reader, &fields, &path, "levels").into_iter().map(|(_, level)| level).collect();
    if fields.get("levels").is_none() {
        levels.insert("start".to_owned());
    }
    if let Some(level) = PASSING.iter().find(|level| mode == Mode::Respawn && levels.contains(**level)) {
        let message = format!("nothing respawns in the level {level}, which must come to an end");
        reader.error_with_hint(place, &below(&path, "mode"), message, "write wait or test".to_owned());
    }
    let timeout = fields
        .get("timeout")
        .and_then(|node| reader.duration(node, &below(&path, "timeout"), Duration::from_secs(1)));
    Some(Process {
        place,
        path,
        name: name?,
        command: command.to_owned(),
        mode,
        levels,
        timeout: timeout.unwrap_or(TIMEOUT),
    })
}
