//! Runs a [`Probe`] on this host.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_system::files::remove_if_there;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::program::{QUERY_TIMEOUT, retry_for};
use super::{readiness, survey, systemd};
use crate::bundle::Bundle;
use crate::compare::Activity;
use crate::probe::{Address, ConnectFailure, Probe, ProbeFailures};

/// Long enough for two lost SYN packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PARALLEL_CONNECTIONS: usize = 256;
/// A service may fail a check for a moment, for example during an election.
const SERVICE_PATIENCE: Duration = Duration::from_secs(3);

pub(crate) async fn run(bundle: &Bundle, probe: &Probe) -> Result<ProbeFailures> {
    let mut failures = probe_files(probe);
    failures.connections = probe_connections(&probe.connect).await;
    if probe.check_services {
        failures.units = failing_units(bundle).await?;
    }
    Ok(failures)
}

fn probe_files(probe: &Probe) -> ProbeFailures {
    let mut failures = ProbeFailures::default();
    for path in &probe.create {
        failures
            .file_errors
            .extend(File::create_new(path).err().map(|error| (path.clone(), error.to_string())));
    }
    for path in &probe.find {
        match fs::exists(path) {
            Ok(true) => {}
            Ok(false) => failures.not_found.push(path.clone()),
            Err(error) => failures.file_errors.push((path.clone(), error.to_string())),
        }
    }
    for path in &probe.delete {
        let error = remove_if_there(Path::new(path)).err();
        failures.file_errors.extend(error.map(|error| (path.clone(), error.to_string())));
    }
    failures
}

async fn probe_connections(addresses: &[Address]) -> Vec<(Address, ConnectFailure)> {
    let mut failures = Vec::new();
    for batch in addresses.chunks(MAX_PARALLEL_CONNECTIONS) {
        let mut attempts = JoinSet::new();
        for address in batch.iter().cloned() {
            attempts.spawn(async move { connect(&address).await.map_err(|failure| (address, failure)) });
        }
        failures.extend(attempts.join_all().await.into_iter().filter_map(Result::err));
    }
    failures.sort_by(|(one, _), (other, _)| one.cmp(other));
    failures
}

/// Succeeds if any address of the host is reachable, because the services try them all.
async fn connect(Address { host, port }: &Address) -> Result<(), ConnectFailure> {
    let found = lookup_host((host.as_str(), *port)).await;
    let addresses: Vec<SocketAddr> = found.map_err(|_| ConnectFailure::UnknownName)?.collect();

    let mut failure = ConnectFailure::UnknownName;
    for address in addresses {
        failure = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Err(error)) if error.kind() != ErrorKind::ConnectionRefused => {
                ConnectFailure::Rejected(error.to_string())
            }
            Ok(_) => return Ok(()),
            Err(_) => ConnectFailure::Timeout,
        };
    }
    Err(failure)
}

/// The comparison reports the units that are not running.
async fn failing_units(bundle: &Bundle) -> Result<Vec<(String, String)>> {
    let platform = survey::platform(bundle)?;
    let units = bundle.units.iter().filter(|unit| unit.service.is_replicated());
    let (services, names): (Vec<_>, Vec<_>) =
        units.map(|unit| (unit.service, unit.service.unit(platform, unit.mount.as_deref()))).unzip();
    let states = systemd::states(&names).await?;

    let mut failing = Vec::new();
    for (service, name) in services.into_iter().zip(names) {
        if !states.get(&name).is_some_and(|state| state.activity == Activity::Running) {
            continue;
        }
        let check = retry_for(SERVICE_PATIENCE, async || readiness::check(bundle, service, &name).await);
        let result = timeout(QUERY_TIMEOUT, check).await.unwrap_or_else(|_| Err("no response".into()));
        failing.extend(result.err().map(|error| (name, error.to_string())));
    }
    Ok(failing)
}
