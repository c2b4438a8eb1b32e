//! Processes as resources, by the rules of Cluster::Init (`Cluster/Init/Process.pm`), which OpenMosix::HA uses.
//!
//! A group of them is a chain: a root that runs the level `stop` when it is stopped, then the processes of the present level in
//! their order. The agent has the resource agent for all of them built in; its parameters are a [`Task`].

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use serde::{Deserialize, Serialize};

use super::ids::{GroupId, ResourceId};
use super::protocol::ResourceSpec;

/// The kind of these resources.
pub const KIND: &str = "coordinatool/process";
/// How long a process has after SIGINT before it gets SIGTERM, and after that before it gets SIGKILL.
pub const GRACE: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(10)];

/// How a process is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The next one waits for its end.
    Wait,
    /// In the background.
    Once,
    /// In the background, and again whenever it ends.
    Respawn,
    /// As `Wait`, and its exit code counts.
    Test,
    /// Not at all.
    Off,
}

impl Mode {
    const ALL: [(&str, Self); 5] = [
        ("wait", Self::Wait),
        ("once", Self::Once),
        ("respawn", Self::Respawn),
        ("test", Self::Test),
        ("off", Self::Off),
    ];

    fn word(self) -> &'static str {
        Self::ALL.iter().find(|(_, mode)| *mode == self).map_or("", |(word, _)| word)
    }
}

impl std::str::FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|(word, _)| *word == text).map(|(_, mode)| *mode);
        found.ok_or_else(|| {
            format!("{text:?} is not a mode; there are: {}", Self::ALL.map(|(word, _)| word).join(", "))
        })
    }
}

/// A command that is run to see whether a group can run on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// A line for `sh`.
    pub command: String,
    /// Whether it must succeed.
    pub counts: bool,
}

/// What a resource of this kind is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    /// A line for `sh`.
    Process(Mode, String),
    /// The root of a group, with the commands of the level `stop`.
    Root(Vec<String>),
    /// Never started: a look at it makes the checks, and runs the commands if they fail.
    Eligibility(Vec<Check>, Vec<String>),
}

impl Task {
    /// As a resource of a group. Its name is a parameter too: two may have the same command.
    pub fn spec(&self, id: ResourceId, group: &GroupId) -> ResourceSpec {
        let own = match self {
            Self::Process(mode, command) => {
                vec![("mode", mode.word().to_owned()), ("command", command.clone())]
            }
            Self::Root(stop) => vec![("stop", serde_json::json!(stop).to_string())],
            Self::Eligibility(checks, stop) => vec![
                ("checks", serde_json::json!(checks).to_string()),
                ("stop", serde_json::json!(stop).to_string()),
            ],
        };
        let all = own.into_iter().chain([("name", id.to_string()), ("group", group.to_string())]);
        ResourceSpec {
            parameters: all.map(|(name, value)| (name.to_owned(), value)).collect(),
            id,
            kind: KIND.to_owned(),
        }
    }

    /// From the parameters that [`Self::spec`] has made.
    pub fn of(parameters: &BTreeMap<String, String>) -> Option<Self> {
        if let Some(mode) = parameters.get("mode") {
            return Some(Self::Process(mode.parse().ok()?, parameters.get("command")?.clone()));
        }
        let stop = serde_json::from_str(parameters.get("stop")?).ok()?;
        Some(match parameters.get("checks") {
            Some(checks) => Self::Eligibility(serde_json::from_str(checks).ok()?, stop),
            None => Self::Root(stop),
        })
    }
}

/// The group of a resource of this kind, which is also the name of its root.
pub fn group_of(spec: &ResourceSpec) -> Option<&str> {
    spec.parameters.get("group").filter(|_| spec.kind == KIND).map(String::as_str)
}

/// The resource with whose stop the processes that a start has left are killed. A daemon that `wait` or `once` has put into the
/// background must live until the level `stop` has had its turn.
pub fn owner(spec: &ResourceSpec) -> ResourceId {
    let respawns = spec.parameters.get("mode").is_some_and(|mode| mode == Mode::Respawn.word());
    group_of(spec).filter(|_| !respawns).map_or_else(|| spec.id.clone(), Into::into)
}

/// Whether this can name a process or a group of them: it names a file on the host.
pub fn is_name(name: &str) -> bool {
    let fits = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);
    (1..=200).contains(&name.len()) && !name.starts_with(['.', '-']) && name.chars().all(fits)
}

/// Slows down a process that ends again and again.
#[derive(Debug, Default)]
pub struct RespawnLimit {
    last: Option<Mono>,
    fast: u32,
}

impl RespawnLimit {
    /// How long to wait before one that has ended now is started again.
    pub fn pause(&mut self, now: Mono) -> Duration {
        let is_fast = self.last.replace(now).is_some_and(|last| now.since(last) < Duration::from_secs(1));
        self.fast = if is_fast { self.fast + 1 } else { self.fast.saturating_sub(1) };
        Duration::from_secs(if self.fast > 5 { 60 } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sixth_fast_respawn_waits_a_minute() {
        let pauses = |gap_ms: u64| {
            let mut limit = RespawnLimit::default();
            [1, 2, 3, 4, 5, 6, 7].map(|end| limit.pause(Mono(end * gap_ms * 1_000_000)).as_secs())
        };
        assert_eq!((pauses(900), pauses(1100)), ([0, 0, 0, 0, 0, 0, 60], [0; 7]));
    }
}
