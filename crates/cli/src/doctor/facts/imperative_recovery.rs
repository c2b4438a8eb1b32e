//! Reads the state of Lustre's imperative recovery, in which the MGS tells the clients that a target has
//! restarted.

use std::collections::BTreeMap;

/// The MGS lists its own logs as if they were file systems.
const OWN_LOGS: [&str; 2] = ["params", "nodemap"];

/// The state of one file system (`lprocfs_rd_ir_state`, mgs/mgs_nids.c).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::doctor) enum RecoveryState {
    Full,
    /// The MGS has started recently, and may not know all clients yet.
    Startup,
    /// At least one client does not take part in imperative recovery.
    Partial,
    Disabled,
    Unknown(String),
}

/// Parses the output of `lctl get_param mgs.MGS.live.*`, and returns the state of each file system.
pub(in crate::doctor) fn parse(output: &str) -> BTreeMap<String, RecoveryState> {
    let mut states = BTreeMap::new();
    let mut fsname = None;
    for line in output.lines() {
        if let Some((name, _)) = line.strip_prefix("mgs.MGS.live.").and_then(|rest| rest.split_once('=')) {
            fsname = Some(name);
        }

        let Some(fsname) = fsname.filter(|name| !OWN_LOGS.contains(name)) else { continue };
        let Some(word) = line.trim().strip_prefix("state: ") else { continue };
        let state = match word {
            "full" => RecoveryState::Full,
            "startup" => RecoveryState::Startup,
            "partial" => RecoveryState::Partial,
            "disabled" => RecoveryState::Disabled,
            other => RecoveryState::Unknown(other.to_owned()),
        };
        states.insert(fsname.to_owned(), state);
    }
    states
}
