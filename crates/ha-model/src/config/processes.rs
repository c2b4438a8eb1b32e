//! Reading `processes` of a group. Those of its level become resources ([`crate::process`]); another level is another
//! configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use super::keys;
use super::read::{At, Field, Reader};
use super::resource::Raw;
use crate::ids::GroupId;
use crate::process::{Check, Mode, Task, is_name};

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
    at: At,
    name: &'a str,
    command: String,
    mode: Mode,
    levels: BTreeSet<String>,
    timeout: Duration,
}

pub(super) fn read(reader: &mut Reader, fields: &Field<'_>) -> Option<Processes> {
    let group = GroupId::from(name(reader, fields)?);
    let items = reader.list(&fields.get("processes"))?;
    let all: Vec<Process<'_>> = items.into_iter().filter_map(|item| process(reader, item)).collect();
    if all.iter().map(|process| process.command.len()).sum::<usize>() > MAX_COMMANDS {
        let message = format!("more than {MAX_COMMANDS} bytes of commands: put them into scripts");
        reader.error(&fields.at.key("processes"), message);
    }
    let of = |level| {
        all.iter().filter(move |process| process.mode != Mode::Off && process.levels.contains::<str>(level))
    };
    let level = if fields.has("level") { reader.name(&fields.get("level"))? } else { "start" };
    if matches!(level, "plan" | "test") {
        reader.error(&fields.at.key("level"), format!("no group stays in the level {level}"));
    } else if level != "stop" && of(level).next().is_none() {
        let hint = reader.suggest(level, all.iter().flat_map(|process| &process.levels).map(String::as_str));
        reader.warn(&fields.at.key("level"), format!("no process of {group} has the level {level}"), hint);
    }

    let stop: Vec<String> = of("stop").map(|process| process.command.clone()).collect();
    let root = Task::Root(stop.clone()).spec(group.as_str().into(), &group);
    let stop_timeout = of("stop").map(|process| process.timeout).reduce(|sum, more| sum + more);
    let mut resources = vec![Raw { stop_timeout, ..Raw::new(fields.at.clone(), root) }];
    for process in of(level).filter(|_| level != "stop") {
        let parent = resources.last_mut()?;
        parent
            .dependents
            .push((parent.at.key("dependents").told_at(process.at.place), process.name.to_owned()));
        let spec = Task::Process(process.mode, process.command.clone()).spec(process.name.into(), &group);
        resources.push(Raw { start_timeout: Some(process.timeout), ..Raw::new(process.at.clone(), spec) });
    }
    let tests = of("test").filter(|process| !process.levels.contains("plan"));
    let checks = of("plan")
        .chain(tests)
        .map(|process| Check { command: process.command.clone(), counts: process.mode == Mode::Test });
    Some(Processes { level: Some(level.to_owned()), resources, checks: checks.collect(), stop })
}

fn name<'a>(reader: &mut Reader, fields: &Field<'a>) -> Option<&'a str> {
    let name = reader.name(&fields.get("name"))?;
    if !is_name(name) {
        let message = "letters, digits and _ are expected, after the first also . and -, 200 bytes at most";
        reader.error(&fields.at.key("name"), message);
    }
    Some(name)
}

fn process<'a>(reader: &mut Reader, item: Field<'a>) -> Option<Process<'a>> {
    let fields = reader.fields(item, &keys::PROCESS)?;
    let name = name(reader, &fields);
    let command = reader.text(&fields.get("command")).unwrap_or_default().to_owned();
    let mode = reader.text(&fields.get("mode")).unwrap_or("respawn");
    if command.trim().is_empty() || command.contains('\0') {
        reader.error(&fields.at.key("command"), "a line for sh is needed");
    }
    let mode = mode.parse().map_err(|why: String| reader.error(&fields.at.key("mode"), why)).ok()?;
    let mut levels: BTreeSet<_> =
        reader.one_or_more(&fields.get("levels")).into_iter().map(|(_, level)| level).collect();
    if !fields.has("levels") {
        levels.insert("start".to_owned());
    }
    if let Some(level) = PASSING.iter().find(|level| mode == Mode::Respawn && levels.contains(**level)) {
        let message = format!("nothing respawns in the level {level}, which must come to an end");
        reader.error_with_hint(&fields.at.key("mode"), message, "write wait or test".to_owned());
    }
    let timeout = reader.duration(&fields.get("timeout"), Duration::from_secs(1)).unwrap_or(TIMEOUT);
    Some(Process { at: fields.at, name: name?, command, mode, levels, timeout })
}
