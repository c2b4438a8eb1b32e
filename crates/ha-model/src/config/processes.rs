//! Parses a group's `processes`. The processes of the configured level become resources ([`crate::process`]),
//! so changing the level is a configuration change.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_ha_api::ids::GroupId;
use coordinatool_yaml::{Field, Location, Reader};

use super::keys;
use super::resource::RawResource;
use crate::process::{Check, Mode, Task, is_name};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum total size of a group's commands. Several commands are passed in one parameter, whose size is
/// limited.
const MAX_COMMAND_BYTES: usize = 16 << 10;
/// The processes of these levels must exit, because the test or the stop of a group waits for them.
const LEVELS_THAT_MUST_FINISH: [&str; 3] = ["plan", "test", "stop"];

/// The resources and commands generated from a group's processes.
#[derive(Default)]
pub(super) struct Processes {
    pub level: Option<String>,
    /// A chain that starts with the root; each resource is the parent of the next.
    pub resources: Vec<RawResource>,
    /// The commands of the `plan` and `test` levels.
    pub checks: Vec<Check>,
    /// The commands of the `stop` level.
    pub stop: Vec<String>,
}

struct Process<'a> {
    at: Location,
    name: &'a str,
    command: String,
    mode: Mode,
    levels: BTreeSet<String>,
    timeout: Duration,
}

/// Parses a group's `processes`. Like the run level of init, the group's `level` selects the processes that
/// run. The selected processes become resources. The levels `plan` and `test` hold the commands that check a
/// host, and the level `stop` holds the commands that clean up. Returns `None` if the group's name, process
/// list or level is invalid.
pub(super) fn read(reader: &mut Reader, fields: &Field<'_>) -> Option<Processes> {
    let group = GroupId::from(name(reader, fields)?);
    let items = reader.list(&fields.get("processes"))?;
    let all: Vec<Process<'_>> = items.into_iter().filter_map(|item| process(reader, item)).collect();

    // Several commands are passed to the agent in one parameter, whose size is limited.
    if all.iter().map(|process| process.command.len()).sum::<usize>() > MAX_COMMAND_BYTES {
        let message =
            format!("the group's commands exceed {MAX_COMMAND_BYTES} bytes in total; move them into scripts");
        reader.error(&fields.at.key("processes"), message);
    }
    let level = read_level(reader, fields, &group, &all)?;

    // The group gets a generated root resource, which runs the commands of the `stop` level when it is
    // stopped. They run one after the other, so their timeouts add up.
    let stop: Vec<String> = in_level(&all, "stop").map(|process| process.command.clone()).collect();
    let root = Task::Root(stop.clone()).spec(group.as_str().into(), &group);
    let stop_timeout = in_level(&all, "stop").map(|process| process.timeout).reduce(|sum, more| sum + more);
    let mut resources = vec![RawResource { stop_timeout, ..RawResource::new(fields.at.clone(), root) }];

    // Each process depends on the previous one, so that they start in file order.
    if level != "stop" {
        for process in in_level(&all, level) {
            let parent = resources.last_mut()?;
            let at = parent.at.key("dependents").reported_at(process.at.place);
            parent.dependents.push((at, process.name.to_owned()));

            let spec = Task::Process(process.mode, process.command.clone()).spec(process.name.into(), &group);
            let start_timeout = Some(process.timeout);
            resources.push(RawResource { start_timeout, ..RawResource::new(process.at.clone(), spec) });
        }
    }

    Some(Processes { level: Some(level.to_owned()), resources, checks: checks(&all), stop })
}

/// Returns the commands of the levels `plan` and `test`. Only those in the mode `test` must succeed.
fn checks(all: &[Process<'_>]) -> Vec<Check> {
    // A process that is in both levels runs only once.
    let tests = in_level(all, "test").filter(|process| !process.levels.contains("plan"));
    in_level(all, "plan")
        .chain(tests)
        .map(|process| Check { command: process.command.clone(), counts: process.mode == Mode::Test })
        .collect()
}

fn read_level<'a>(
    reader: &mut Reader,
    fields: &Field<'a>,
    group: &GroupId,
    all: &[Process<'_>],
) -> Option<&'a str> {
    let level = if fields.has("level") { reader.required_name(&fields.get("level"))? } else { "start" };
    let at = fields.at.key("level");
    if matches!(level, "plan" | "test") {
        reader.error(
            &at,
            format!(
                "a group cannot stay in the level {level}, whose processes only check whether a host can run \
                 the group"
            ),
        );
    } else if level != "stop" && in_level(all, level).next().is_none() {
        let hint = reader.suggest(level, all.iter().flat_map(|process| &process.levels).map(String::as_str));
        reader.warn_with_hint(&at, format!("no process of {group} has the level {level}"), hint);
    }
    Some(level)
}

/// Returns the processes that run in a level.
fn in_level<'a>(all: &'a [Process<'a>], level: &'a str) -> impl Iterator<Item = &'a Process<'a>> {
    all.iter().filter(move |process| process.mode != Mode::Off && process.levels.contains(level))
}

fn name<'a>(reader: &mut Reader, fields: &Field<'a>) -> Option<&'a str> {
    let name = reader.required_name(&fields.get("name"))?;
    if !is_name(name) {
        let message = "invalid name: use at most 200 bytes of letters, digits, _, . and -, and do not \
                       start with . or -";
        reader.error(&fields.at.key("name"), message);
    }
    Some(name)
}

/// Parses one process. The default mode is `respawn`, and the default level is `start`. Returns `None` if the
/// item is not a mapping, or if its name or mode is invalid.
fn process<'a>(reader: &mut Reader, item: Field<'a>) -> Option<Process<'a>> {
    let fields = reader.mapping_with_keys(item, &keys::PROCESS.names())?;
    let name = name(reader, &fields);
    let command = reader.text(&fields.get("command")).unwrap_or_default().to_owned();
    let mode = reader.text(&fields.get("mode")).unwrap_or("respawn");
    if command.trim().is_empty() || command.contains('\0') {
        reader.error(&fields.at.key("command"), "a shell command is required");
    }
    let mode = match mode.parse::<Mode>() {
        Ok(mode) => mode,
        Err(error) => return reader.reject(&fields.at.key("mode"), error.to_string()),
    };

    let mut levels: BTreeSet<_> =
        reader.one_or_more(&fields.get("levels")).into_iter().map(|(_, level)| level).collect();
    if !fields.has("levels") {
        levels.insert("start".to_owned());
    }
    if let Some(level) =
        LEVELS_THAT_MUST_FINISH.iter().find(|level| mode == Mode::Respawn && levels.contains(**level))
    {
        let message = format!("mode respawn is not allowed in the level {level}, whose processes must exit");
        reader.error_with_hint(&fields.at.key("mode"), message, "use mode wait or test".to_owned());
    }

    let timeout = reader.duration(&fields.get("timeout"), Duration::from_secs(1)).unwrap_or(DEFAULT_TIMEOUT);
    Some(Process { at: fields.at, name: name?, command, mode, levels, timeout })
}
