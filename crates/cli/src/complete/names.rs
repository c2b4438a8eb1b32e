//! Looks up the names that a shell offers: movers, file systems, rules, hosts, groups and resources. A lookup that
//! fails or is slow yields no names.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX, POLICY_PREFIX};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::daemons::sockets;
use coordinatool_hsm_api::Mover;
use coordinatool_policy_api::status::Status;
use coordinatool_policy_core::config;

use super::lookup::{Given, Kind, with_timeout};
use crate::hsm::which_daemon;
use crate::options::common::LocalDaemon;

/// Returns the existing names of this kind.
pub fn names(kind: Kind, given: &Given) -> Vec<String> {
    let found = match kind {
        Kind::FileSystem => {
            let found = sockets(Path::new(DIRECTORY), HSM_PREFIX);
            return found.into_iter().map(|socket| socket.fsname).collect();
        }
        Kind::Mover => with_timeout(movers(given)),
        Kind::Rule => with_timeout(rules(given)),
        #[cfg(feature = "ha")]
        _ => super::ha::names(kind, given),
        #[cfg(not(feature = "ha"))]
        _ => None,
    };
    found.unwrap_or_default().into_iter().collect()
}

async fn movers(given: &Given) -> Option<BTreeSet<String>> {
    let path = |name: &str| given.get(name).map(PathBuf::from);
    let local_daemon =
        LocalDaemon { socket: path("socket"), fs: given.get("fs").cloned(), config: path("config") };
    let api = which_daemon::api(&local_daemon, None, &[]).ok()?.with_takeover_timeout(Duration::ZERO);
    let movers: Vec<Mover> = api.get("/api/v1/hsm/movers").await.ok()?;
    Some(movers.into_iter().filter(|mover| mover.is_mover).map(|mover| mover.id).collect())
}

/// Returns the rules of the policy engines on this host.
async fn rules(given: &Given) -> Option<BTreeSet<String>> {
    let engines = match given.get("socket").map(PathBuf::from).or_else(|| configured_policy_socket(given)) {
        Some(socket) => vec![socket],
        None => sockets(Path::new(DIRECTORY), POLICY_PREFIX).into_iter().map(|socket| socket.path).collect(),
    };

    let mut names = BTreeSet::new();
    for socket in engines {
        if let Ok(status) = Api::new(&socket).get::<Status>("/api/v1/policy/status").await {
            names.extend(status.rules.into_iter().map(|rule| rule.name));
        }
    }
    Some(names)
}

fn configured_policy_socket(given: &Given) -> Option<PathBuf> {
    let path = given.get("policy").cloned().or_else(|| std::env::var(config::PATH_ENV).ok());
    let text = std::fs::read_to_string(path.as_deref().unwrap_or(config::DEFAULT_PATH)).ok()?;
    config::parse_without_rules(&text).ok()?.api_socket
}
