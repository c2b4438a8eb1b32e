//! The commands that alerts and wait reasons suggest to an operator.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{GroupId, HostId};

/// A command that fixes a problem, or shows more about it. `Display` gives the command line.
///
/// The names of the variants and fields are part of the API: add new ones, but never rename or reuse one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SuggestedCommand {
    Activate {
        host: HostId,
    },
    EndMaintenance {
        host: HostId,
    },
    Fence {
        host: HostId,
        force: bool,
    },
    ConfirmOff {
        host: HostId,
    },
    Reset {
        host: HostId,
    },
    PowerOn {
        host: HostId,
    },
    PowerStatus {
        host: HostId,
    },
    /// Start the agent's service. This command runs on the alert's host, not through the manager.
    StartAgent,
    RenewCertificate {
        host: HostId,
    },
    Clear {
        /// A group or resource.
        target: String,
    },
    Move {
        group: GroupId,
        to: HostId,
    },
    Takeover,
    Reload,
    AttachEtcd,
    DetachEtcd,
    CreateFileSystem {
        file_system: String,
    },
    ExtendFileSystem {
        file_system: String,
    },
    ChangeNids {
        file_system: String,
    },
    SkipDrain {
        file_system: String,
    },
    /// A newer manager has suggested a command that this version does not have.
    #[serde(other)]
    Unknown,
}

impl SuggestedCommand {
    pub fn clear(target: impl ToString) -> Self {
        Self::Clear { target: target.to_string() }
    }

    /// Reads the `command` of an alert from a manager that sends only the command line. The oldest managers
    /// call the program `coordinatool-client`. Returns `None` for any other command line.
    pub(crate) fn decode_released_command_line(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        let arguments = match words[..] {
            ["systemctl", "start", "coordinatool-agent"] => return Some(Self::StartAgent),
            ["ctool" | "coordinatool-client", ref arguments @ ..] => arguments,
            _ => return None,
        };

        Some(match *arguments {
            ["ha", "activate", host] => Self::Activate { host: host.into() },
            ["ha", "maintenance", host, "--end"] => Self::EndMaintenance { host: host.into() },
            ["ha", "fence", host] => Self::Fence { host: host.into(), force: false },
            ["ha", "fence", host, "--force"] => Self::Fence { host: host.into(), force: true },
            ["ha", "confirm-off", host] => Self::ConfirmOff { host: host.into() },
            ["ha", "reset", host] => Self::Reset { host: host.into() },
            ["ha", "power", "on", host] => Self::PowerOn { host: host.into() },
            ["ha", "power", "status", host] => Self::PowerStatus { host: host.into() },
            ["cert", "issue", "--renew", host] => Self::RenewCertificate { host: host.into() },
            ["ha", "clear", target] => Self::clear(target),
            ["ha", "move", group, "--to", host] => Self::Move { group: group.into(), to: host.into() },
            ["ha", "takeover"] => Self::Takeover,
            ["ha", "reload"] => Self::Reload,
            ["ha", "etcd", "attach"] => Self::AttachEtcd,
            ["ha", "etcd", "detach"] => Self::DetachEtcd,
            ["fs", "create", name] => Self::CreateFileSystem { file_system: name.to_owned() },
            ["fs", "extend", name] => Self::ExtendFileSystem { file_system: name.to_owned() },
            ["fs", "nids", name] => Self::ChangeNids { file_system: name.to_owned() },
            ["fs", "skip-drain", name] => Self::SkipDrain { file_system: name.to_owned() },
            _ => return None,
        })
    }
}

impl fmt::Display for SuggestedCommand {
    /// Writes the command line that the operator should run.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Activate { host } => write!(f, "ctool ha activate {host}"),
            Self::EndMaintenance { host } => write!(f, "ctool ha maintenance {host} --end"),
            Self::Fence { host, force: false } => write!(f, "ctool ha fence {host}"),
            Self::Fence { host, force: true } => write!(f, "ctool ha fence {host} --force"),
            Self::ConfirmOff { host } => write!(f, "ctool ha confirm-off {host}"),
            Self::Reset { host } => write!(f, "ctool ha reset {host}"),
            Self::PowerOn { host } => write!(f, "ctool ha power on {host}"),
            Self::PowerStatus { host } => write!(f, "ctool ha power status {host}"),
            Self::StartAgent => f.write_str("systemctl start coordinatool-agent"),
            Self::RenewCertificate { host } => write!(f, "ctool cert issue --renew {host}"),

            Self::Clear { target } => write!(f, "ctool ha clear {target}"),
            Self::Move { group, to } => write!(f, "ctool ha move {group} --to {to}"),

            Self::Takeover => f.write_str("ctool ha takeover"),
            Self::Reload => f.write_str("ctool ha reload"),
            Self::AttachEtcd => f.write_str("ctool ha etcd attach"),
            Self::DetachEtcd => f.write_str("ctool ha etcd detach"),

            Self::CreateFileSystem { file_system } => write!(f, "ctool fs create {file_system}"),
            Self::ExtendFileSystem { file_system } => write!(f, "ctool fs extend {file_system}"),
            Self::ChangeNids { file_system } => write!(f, "ctool fs nids {file_system}"),
            Self::SkipDrain { file_system } => write!(f, "ctool fs skip-drain {file_system}"),

            // A newer manager has suggested a command that this version cannot format. The manager also sends
            // the command line as text, and `ctool ha status` shows that text.
            Self::Unknown => f.write_str("ctool ha status"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_command_lines_of_older_managers_are_understood() {
        for line in [
            "ctool ha activate h",
            "ctool ha maintenance h --end",
            "ctool ha fence h",
            "ctool ha fence h --force",
            "ctool ha confirm-off h",
            "ctool ha reset h",
            "ctool ha power on h",
            "ctool ha power status h",
            "systemctl start coordinatool-agent",
            "ctool cert issue --renew h",
            "ctool ha clear g",
            "ctool ha move g --to h",
            "ctool ha takeover",
            "ctool ha reload",
            "ctool ha etcd attach",
            "ctool ha etcd detach",
            "ctool fs create fs",
            "ctool fs extend fs",
            "ctool fs nids fs",
            "ctool fs skip-drain fs",
        ] {
            let command = SuggestedCommand::decode_released_command_line(line).expect(line);
            assert_eq!(command.to_string(), line);
            let oldest = line.replace("ctool", "coordinatool-client");
            assert_eq!(SuggestedCommand::decode_released_command_line(&oldest), Some(command));
        }
        assert_eq!(SuggestedCommand::decode_released_command_line("ctool ha fence"), None);
    }

    #[test]
    fn a_command_of_a_newer_manager_is_accepted() {
        let command = json!({"kind": "added_in_a_later_version", "host": "h"});
        assert_eq!(SuggestedCommand::deserialize(&command).unwrap(), SuggestedCommand::Unknown);
    }
}
