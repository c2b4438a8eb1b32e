//! The connections from this host's client mounts and MDTs to targets. Reading their state sends no request.

use coordinatool_observer_api::network;
use coordinatool_observer_api::network::{ConnectionOwner, DEACTIVATED};

use crate::parameters::Parameters;

#[derive(Debug)]
pub(crate) struct Connection {
    pub target: String,
    owner: ConnectionOwner,
    /// The parameter directory, such as `osc/testfs-OST0000-osc-ffff8f2c`.
    pub device: String,
    state: String,
}

impl Connection {
    pub(crate) fn is_deactivated(&self) -> bool {
        self.state == DEACTIVATED
    }
}

/// Returns the connections that cannot carry requests. A client closes an unused connection (`IDLE`), and
/// opens it again on demand.
pub(crate) fn unusable(parameters: &Parameters) -> Vec<network::Connection> {
    let mut connections = of(parameters, ConnectionOwner::Mdt);
    // Leave out the deactivated connections of MDTs, because the `targets` source reports them as
    // restrictions.
    connections.retain(|connection| !connection.is_deactivated());

    connections.extend(of(parameters, ConnectionOwner::Client));
    connections.retain(|connection| !["FULL", "IDLE"].contains(&connection.state.as_str()));

    let reported = |Connection { target, owner, state, .. }| network::Connection { target, owner, state };
    connections.into_iter().map(reported).collect()
}

pub(crate) fn of(parameters: &Parameters, owner: ConnectionOwner) -> Vec<Connection> {
    let state_files = match owner {
        ConnectionOwner::Client => [("mdc", "mds_server_uuid"), ("osc", "ost_server_uuid")],
        ConnectionOwner::Mdt => [("osp", "mdt_server_uuid"), ("osp", "ost_server_uuid")],
    };

    let mut connections = Vec::new();
    for (directory, file) in state_files {
        for name in parameters.names(directory) {
            // Skip the connections of MDTs, which older Lustre versions also list under `osc`.
            if owner == ConnectionOwner::Client && name.contains("-osc-MDT") {
                continue;
            }
            let device = format!("{directory}/{name}");
            if let Some(text) = parameters.text(&format!("{device}/{file}"))
                && let Some((target, state)) = parse(&text)
            {
                connections.push(Connection { target: target.into(), owner, device, state: state.into() });
            }
        }
    }
    connections
}

/// Returns whether an MDT's device `osp` is connected to its OST, and has finished its recovery.
pub(super) fn is_connected_to_ost(parameters: &Parameters, osp: &str) -> bool {
    let text = parameters.text(&format!("osp/{osp}/ost_server_uuid"));
    matches!(text.as_deref().and_then(parse), Some((_, "FULL")))
}

/// Parses `TARGET_UUID STATE [DEACTIVATED]` (`lprocfs_server_uuid_seq_show`,
/// lustre/obdclass/lprocfs_status.c).
fn parse(text: &str) -> Option<(&str, &str)> {
    let mut words = text.split_ascii_whitespace();
    Some((words.next()?.strip_suffix("_UUID")?, words.next_back()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unusable_connections_are_reported() {
        for (file, state, expected) in [
            ("osc/a-OST0000-osc-ff/ost_server_uuid", "FULL", None),
            ("osc/a-OST0000-osc-ff/ost_server_uuid", "IDLE", None),
            ("osc/a-OST0000-osc-ff/ost_server_uuid", "FULL\tDEACTIVATED", Some(ConnectionOwner::Client)),
            ("mdc/a-MDT0000-mdc-ff/mds_server_uuid", "CONNECTING", Some(ConnectionOwner::Client)),
            ("osc/a-OST0000-osc-MDT0000/ost_server_uuid", "DISCONN", None),
            ("osp/a-OST0000-osc-MDT0000/ost_server_uuid", "DISCONN", Some(ConnectionOwner::Mdt)),
            ("osp/a-OST0000-osc-MDT0000/ost_server_uuid", "DISCONN\tDEACTIVATED", None),
        ] {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join("proc/fs/lustre").join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("a-OST0000_UUID\t{state}\n")).unwrap();

            let found = unusable(&Parameters::below(root.path()));
            assert_eq!(found.first().map(|connection| connection.owner), expected, "{file} {state}");
        }
    }
}
