//! Processes as resources, following the rules of Cluster::Init (`Cluster/Init/Process.pm`), which
//! OpenMosix::HA uses.
//!
//! A process group is a chain of resources. Its root runs the commands of the `stop` level when it is
//! stopped. The processes of the current level follow in order. The agent has a built-in resource agent for
//! all of them, whose parameters encode a [`Task`].

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{GroupId, ResourceId};
use serde::{Deserialize, Serialize};

use super::protocol::ResourceSpec;

/// The resource kind of processes.
pub const KIND: &str = "coordinatool/process";
/// The time from SIGINT to SIGTERM, and the time from SIGTERM to SIGKILL.
pub const GRACE: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(10)];

/// How a process is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Run in the foreground: the next process starts after this one has exited.
    Wait,
    /// Run once in the background.
    Once,
    /// Run in the background, and restart whenever it exits.
    Respawn,
    /// Like `Wait`, but a non-zero exit code fails the test.
    Test,
    /// Do not run.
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

    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, mode)| *mode == self).map_or("", |(name, _)| name)
    }
}

impl std::str::FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.iter().find(|(name, _)| *name == text).map(|(_, mode)| *mode);
        found.ok_or_else(|| {
            format!("unknown mode {text:?}; valid modes: {}", Self::ALL.map(|(name, _)| name).join(", "))
        })
    }
}

/// A command that checks whether a group can run on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// A command line for `sh`.
    pub command: String,
    /// Whether the command must succeed for the host to be eligible.
    pub counts: bool,
}

/// The role of a process resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Task {
    /// A process and its command line for `sh`.
    Process(Mode, String),
    /// The root of a group, with the commands of the `stop` level.
    Root(Vec<String>),
    /// A resource that is never started. Probing it runs the checks, and then the cleanup commands if a check
    /// fails.
    Eligibility(Vec<Check>, Vec<String>),
}

impl Task {
    /// Encodes the task as a resource of `group`. The resource's name is included as a parameter, so that two
    /// processes with the same command have different identities.
    pub fn spec(&self, id: ResourceId, group: &GroupId) -> ResourceSpec {
        let own = match self {
            Self::Process(mode, command) => {
                vec![("mode", mode.name().to_owned()), ("command", command.clone())]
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

    /// Decodes the parameters that [`Self::spec`] produced.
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

/// Returns the group of a process resource, which is also the name of the group's root.
pub fn group_of(spec: &ResourceSpec) -> Option<&str> {
    if spec.kind != KIND {
        return None;
    }
    spec.parameters.get("group").map(String::as_str)
}

/// The start of `spec` can leave processes behind. Returns the resource whose stop kills those processes. In
/// `respawn` mode, that resource is `spec` itself. In the other modes it is the group's root, because a
/// daemon started by `wait` or `once` must live until the `stop` level has run.
pub fn owner(spec: &ResourceSpec) -> ResourceId {
    let respawns = spec.parameters.get("mode").is_some_and(|mode| mode == Mode::Respawn.name());
    match group_of(spec) {
        Some(root) if !respawns => root.into(),
        _ => spec.id.clone(),
    }
}

/// Returns whether `name` is valid for a process or a process group. It is used as a file name on the host.
pub fn is_name(name: &str) -> bool {
    let fits = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);
    (1..=200).contains(&name.len()) && !name.starts_with(['.', '-']) && name.chars().all(fits)
}

/// Throttles a process that keeps exiting.
#[derive(Debug, Default)]
pub struct RespawnLimit {
    last: Option<Mono>,
    fast: u32,
}

impl RespawnLimit {
    /// Records an exit at `now`, and returns how long to wait before the restart.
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
