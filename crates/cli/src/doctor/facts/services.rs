//! Finds the HSM daemon, the HA manager and the policy engines, and queries their status.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::duration::span;
use coordinatool_base::error::Result;
use coordinatool_base::sockets::{DIRECTORY, HA_SOCKET, HSM_PREFIX};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::daemons::{self, ENABLED, sockets};
use coordinatool_hsm_api::Status as DaemonStatus;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use coordinatool_policy_api::status::Status as PolicyStatus;
use hyper::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::hsm::failover::query_status;
use crate::hsm::which_daemon;
use crate::local::includes_this_host;
use crate::options::common::DaemonOptions;
use crate::options::doctor::DoctorOptions;
use crate::output::status::StandbyStatus;
use crate::settings::{HostEnvironment, Settings};
use crate::site::Group;
use crate::site::instance::Kind;
use crate::status::is_not_served;

const HA_SOCKET_VARIABLES: [&str; 2] = ["COORDINATOOL_HA_SOCKET", "HALO_SOCKET"];
const HA_CONFIG: &str = "/etc/coordinatool/ha.yaml";

/// The status of the HA manager.
#[cfg(feature = "ha")]
pub(in crate::doctor) type ManagerStatus = coordinatool_ha_api::status::Status;
/// This build cannot interpret the status of the HA manager.
#[cfg(not(feature = "ha"))]
pub(in crate::doctor) type ManagerStatus = serde::de::IgnoredAny;

/// The result of searching for a service and querying its status.
#[derive(Debug)]
pub(in crate::doctor) enum Service<T> {
    Running(Box<T>),
    /// The service should be reachable but is not. The text is the cause.
    Down(String),
    /// The site uses the service, but it cannot be queried from this host or by this user. The text is the
    /// reason.
    CannotQuery(String),
    /// Nothing on this host shows that the site uses the service.
    NotInUse,
}

impl<T: DeserializeOwned> From<&Group> for Service<T> {
    fn from(group: &Group) -> Self {
        match group.status.as_ref().map(Box::<T>::deserialize) {
            Ok(Ok(status)) => Self::Running(status),
            Ok(Err(error)) => unavailable(ApiError::Strange(error.to_string())),
            Err(cause) => Self::Down(cause.clone()),
        }
    }
}

/// The state of a file system's daemon. The second element is a standby's status, which is set if only a
/// standby could be queried.
pub(super) type DaemonFacts = (Service<DaemonStatus>, Option<StandbyStatus>);

pub(super) fn listed_daemon(group: &Group) -> DaemonFacts {
    match group.status.as_ref().map(StandbyStatus::deserialize) {
        Ok(Ok(standby)) => (Service::CannotQuery(standby.queue_unavailable.clone()), Some(standby)),
        _ => (group.into(), None),
    }
}

pub(super) fn settings(options: &DoctorOptions) -> Result<Settings> {
    which_daemon::settings(&options.daemon.place, &HostEnvironment).map_err(|error| error.message().into())
}

/// Queries the daemon of `fsname`, or the only daemon on this host. Also returns a standby's status if the
/// active daemon is out of reach.
pub(super) async fn daemon(
    options: &DoctorOptions,
    settings: &Settings,
    fsname: Option<&str>,
) -> Result<DaemonFacts> {
    let DaemonOptions { place: local_daemon, remote } = &options.daemon;
    let certificate = remote.certificate.as_deref();

    // With `--server` and without `--only`, a host that does not offer this API may be the HA manager's host,
    // so that is no failure yet.
    if let Some(remote) = remote.open(HSM_PORT)? {
        let if_not_served = not_in_use_if_optional(options);
        return Ok(query_daemon(&Api::hsm(None, Some(remote), None), if_not_served, options).await);
    }

    let socket = local_daemon.socket.clone().map_or_else(|| find_local_socket(settings, fsname), Ok);
    let configured_hosts = which_daemon::api_of_configured_hosts(local_daemon, certificate);
    Ok(match (socket, configured_hosts) {
        // `if_not_served` is the state to report if the daemon does not offer the API. A daemon that has a
        // socket on this host must offer the API.
        (Ok(socket), _) => {
            let if_not_served = None;
            query_daemon(
                &which_daemon::api_of_socket_and_peers(socket, local_daemon, certificate),
                if_not_served,
                options,
            )
            .await
        }
        // The API may be disabled on the configured hosts. In that case, report why no local socket could be
        // used.
        (Err(local_result @ Service::CannotQuery(_)), Some(api)) => {
            query_daemon(&api, Some(local_result), options).await
        }
        (Err(local_result), _) => (local_result, None),
    })
}

/// Like [`query`], for an HSM daemon. Also returns a standby's status if only a standby responds.
async fn query_daemon(
    api: &Api,
    if_not_served: Option<Service<DaemonStatus>>,
    options: &DoctorOptions,
) -> DaemonFacts {
    let mut standby = None;
    let status = async {
        let status = query_status(api, Duration::ZERO).await?;
        let invalid = |error: serde_json::Error| ApiError::Strange(error.to_string());
        if StandbyStatus::matches(&status) {
            standby = Some(StandbyStatus::deserialize(&status).map_err(invalid)?);
        }
        Box::<DaemonStatus>::deserialize(&status).map_err(invalid)
    };
    let service = query(status, if_not_served, options).await;

    match standby {
        Some(standby) => (Service::CannotQuery(standby.queue_unavailable.clone()), Some(standby)),
        None => (service, None),
    }
}

/// Returns the socket of the local daemon, or the state of a daemon that has no socket here. With several
/// daemons on this host, `fsname` must select one. A socket that `api_socket` names is returned even if it
/// does not exist, unless the daemon is configured to run on another host.
fn find_local_socket(settings: &Settings, fsname: Option<&str>) -> Result<PathBuf, Service<DaemonStatus>> {
    if let Some(socket) = &settings.api_socket {
        if socket.eq_ignore_ascii_case("none") {
            let reason = "the configuration disables its API (`api_socket none`)";
            return Err(Service::CannotQuery(reason.to_owned()));
        }
        // The daemon and its movers often share one configuration file, so `api_socket` does not imply a
        // local daemon.
        if may_exist(Path::new(socket)) || !is_configured_elsewhere(settings) {
            return Ok(socket.into());
        }
    }

    // A directory that cannot be listed must not look like one without sockets.
    if Path::new(DIRECTORY).read_dir().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        return Err(Service::CannotQuery(format!("this user may not list {DIRECTORY}")));
    }

    let all_sockets = sockets(Path::new(DIRECTORY), HSM_PREFIX);
    let matching: Vec<_> =
        all_sockets.iter().filter(|socket| fsname.is_none_or(|name| name == socket.fsname)).collect();
    match matching.as_slice() {
        [socket] => Ok(socket.path.clone()),
        [] => Err(daemon_without_socket(settings, all_sockets.len())),
        _ => Err(Service::CannotQuery(
            "this host runs several daemons, and none was chosen with --fs".to_owned(),
        )),
    }
}

/// Infers the state of a daemon from systemd and the configuration. `other_daemon_count` is the number of
/// daemons of other file systems on this host.
fn daemon_without_socket(settings: &Settings, other_daemon_count: usize) -> Service<DaemonStatus> {
    let units = enabled_units(|name| name.starts_with("coordinatool@") || name == "coordinatool.service");
    // Each daemon of another file system accounts for one enabled systemd unit. Any further enabled unit
    // belongs to a daemon that has no socket.
    if units.len() > other_daemon_count {
        return Service::Down(format!(
            "a daemon is enabled on this host ({}), but its socket is not in {DIRECTORY}",
            units.join(", ")
        ));
    }

    let host = &settings.host;
    if is_configured_elsewhere(settings) {
        return Service::CannotQuery(format!("the daemon is configured to run on {host}"));
    }
    // Report a missing daemon if the configuration names this host. Do not report it if another daemon runs
    // here, because the configuration may belong to that other daemon.
    if settings.server_set && other_daemon_count == 0 {
        return Service::Down(format!(
            "the daemon is configured to run on this host ({host}), but its socket is not in {DIRECTORY}"
        ));
    }

    // A mover shows that the site has a daemon somewhere.
    let movers = enabled_units(|name| name.starts_with("coordinatool-") && name.contains("-mover@"));
    if !movers.is_empty() {
        return Service::CannotQuery("this host runs a mover, but no daemon for the file system".to_owned());
    }
    Service::NotInUse
}

fn is_configured_elsewhere(settings: &Settings) -> bool {
    settings.server_set && !includes_this_host(&settings.host)
}

pub(super) async fn manager(options: &DoctorOptions) -> Result<Service<ManagerStatus>> {
    let from_environment =
        || HA_SOCKET_VARIABLES.iter().filter_map(std::env::var_os).find(|value| !value.is_empty());
    let given_socket = options.ha_socket.clone().or_else(|| from_environment().map(PathBuf::from));
    let is_enabled = |unit: &str| !enabled_units(|name| name == unit).is_empty();

    let api = if let Some(remote) = options.daemon.remote.open(HA_PORT)? {
        Api::remote(remote)
    } else if let Some(socket) = given_socket {
        Api::new(&socket)
    } else if may_exist(Path::new(HA_SOCKET)) || is_enabled("coordinatool-ha.service") {
        Api::new(Path::new(HA_SOCKET))
    } else if is_enabled("coordinatool-agent.service")
        || Path::new(HA_CONFIG).exists()
        || options.only.is_some()
    {
        return Ok(Service::CannotQuery("no HA manager runs on this host".to_owned()));
    } else {
        return Ok(Service::NotInUse);
    };
    Ok(query(api.get("/api/v1/ha/status"), not_in_use_if_optional(options), options).await)
}

/// Queries the policy engine of `fsname`, or all engines on this host.
pub(super) async fn policy_engines(
    options: &DoctorOptions,
    fsname: Option<&str>,
) -> Vec<Service<PolicyStatus>> {
    let mut engines = Vec::new();
    for socket in options.policy.sockets(&options.daemon, fsname) {
        engines.push(match socket {
            Ok(socket) => query(Api::new(&socket).get(Kind::PolicyEngine.path()), None, options).await,
            Err(missing) => Service::Down(missing.to_string()),
        });
    }
    engines
}

/// Returns `NotInUse`, the state to report for a missing service, if `--server` is given without `--only`.
/// The host may then run only the HSM daemon or only the HA manager.
fn not_in_use_if_optional<T>(options: &DoctorOptions) -> Option<Service<T>> {
    if options.daemon.remote.server.is_some() && options.only.is_none() {
        Some(Service::NotInUse)
    } else {
        None
    }
}

/// Waits for a status. `if_not_served` replaces the failure if the host does not offer the API.
async fn query<T>(
    status: impl Future<Output = Result<Box<T>, ApiError>>,
    if_not_served: Option<Service<T>>,
    options: &DoctorOptions,
) -> Service<T> {
    let timeout = options.probe_timeout;
    let Ok(response) = tokio::time::timeout(timeout, status).await else {
        return Service::Down(format!("no response within {}", span(timeout)));
    };

    match (response, if_not_served) {
        (Ok(status), _) => Service::Running(status),
        (Err(error), Some(service)) if is_not_served(&error) => service,
        (Err(error), _) => unavailable(error),
    }
}

/// Converts an API error to the state of the service: `CannotQuery` if this user is denied access, and
/// otherwise `Down`.
fn unavailable<T>(error: ApiError) -> Service<T> {
    match error {
        ApiError::Forbidden { socket, .. } => {
            Service::CannotQuery(format!("this user may not connect to {}", socket.display()))
        }
        error @ ApiError::Refused { status: StatusCode::FORBIDDEN, .. } => {
            Service::CannotQuery(format!("access was denied: {error}"))
        }
        ApiError::NoManager { socket, why } => {
            Service::Down(format!("cannot connect to {}: {why}", socket.display()))
        }
        ApiError::Lost(cause) => Service::Down(format!("the connection failed: {cause}")),
        ApiError::Strange(cause) => Service::Down(format!("cannot parse the response: {cause}")),
        error @ ApiError::Refused { .. } => Service::Down(format!("the status query was rejected: {error}")),
    }
}

/// Returns false only if the path is known not to exist. A user may be unable to search its directory.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// Returns the units that start at boot and that `wanted` accepts.
fn enabled_units(wanted: impl Fn(&str) -> bool) -> Vec<String> {
    daemons::enabled_units(Path::new(ENABLED), wanted)
}
