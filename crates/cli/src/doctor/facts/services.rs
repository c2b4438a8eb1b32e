//! Finds the HSM daemon and the HA manager, and queries their status.

use std::io;
use std::net::{ToSocketAddrs as _, UdpSocket};
use std::path::{Path, PathBuf};

use coordinatool_base::duration::span;
use coordinatool_base::sockets::{DIRECTORY, HA_SOCKET, HSM_PREFIX};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::daemons::{ENABLED, sockets};
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use hyper::StatusCode;
use serde::de::DeserializeOwned;

use super::{DaemonStatus, ManagerStatus};
use crate::doctor::Options;
use crate::hsm::which_daemon;
use crate::settings::Settings;
use crate::status::is_not_served;

const HA_SOCKET_VARIABLES: [&str; 2] = ["COORDINATOOL_HA_SOCKET", "HALO_SOCKET"];
const HA_CONFIG: &str = "/etc/coordinatool/ha.yaml";

/// The result of searching for a service and querying its status.
#[derive(Debug)]
pub(in crate::doctor) enum Service<T> {
    Running(Box<T>),
    /// The service should be reachable but is not. The text is the cause.
    Down(String),
    /// The site uses the service, but it cannot be queried from this host or by this user. The text is the reason.
    OutOfReach(String),
    /// Nothing on this host shows that the site uses the service.
    NoSign,
}

pub(super) fn settings(options: &Options) -> Result<Settings, String> {
    which_daemon::settings(&options.daemon.place, &crate::System).map_err(|error| error.message().to_owned())
}

/// Queries the daemon of `fsname`, or the only daemon on this host.
pub(super) async fn daemon(
    options: &Options,
    settings: &Settings,
    fsname: Option<&str>,
) -> Result<Service<DaemonStatus>, String> {
    let api = match (remote(options, HSM_PORT)?, &options.daemon.place.socket) {
        (Some(api), _) => api,
        (None, Some(socket)) => Api::new(socket),
        (None, None) => match find_daemon(settings, fsname) {
            Ok(socket) => Api::new(&socket),
            Err(service) => return Ok(service),
        },
    };
    Ok(query(&api, "/api/v1/hsm/status", options).await)
}

/// Returns the socket of the local daemon, or the state of a daemon that has no socket here.
fn find_daemon(settings: &Settings, fsname: Option<&str>) -> Result<PathBuf, Service<DaemonStatus>> {
    // The daemon and its movers often share one configuration file, so `api_socket` does not imply a local daemon.
    let is_remote = || settings.server_set && !is_local_host(&settings.host);
    match settings.api_socket.as_deref() {
        Some(socket) if socket.eq_ignore_ascii_case("none") => {
            return Err(Service::OutOfReach(
                "the configuration disables its API (`api_socket none`)".to_owned(),
            ));
        }
        Some(socket) if may_exist(Path::new(socket)) || !is_remote() => return Ok(socket.into()),
        _ => {}
    }
    if Path::new(DIRECTORY).read_dir().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        return Err(Service::OutOfReach(format!("this user may not list {DIRECTORY}")));
    }
    let all = sockets(Path::new(DIRECTORY), HSM_PREFIX);
    let matching: Vec<_> =
        all.iter().filter(|socket| fsname.is_none_or(|name| name == socket.fsname)).collect();
    let units = enabled_units(|name| name.starts_with("coordinatool@") || name == "coordinatool.service");
    Err(match matching.as_slice() {
        [socket] => return Ok(socket.path.clone()),
        [_, _, ..] => {
            Service::OutOfReach("this host runs several daemons, and none was chosen with --fs".to_owned())
        }
        [] if units.len() > all.len() => Service::Down(format!(
            "a daemon is enabled on this host ({}), but its socket is not in {DIRECTORY}",
            units.join(", ")
        )),
        [] if is_remote() => {
            Service::OutOfReach(format!("the daemon is configured to run on {}", settings.host))
        }
        [] if settings.server_set && all.is_empty() => Service::Down(format!(
            "the daemon is configured to run on this host ({}), but its socket is not in {DIRECTORY}",
            settings.host
        )),
        [] if !enabled_units(|name| name.starts_with("coordinatool-mover@")).is_empty() => {
            Service::OutOfReach("this host runs a mover, but no daemon for the file system".to_owned())
        }
        [] => Service::NoSign,
    })
}

pub(super) async fn manager(options: &Options) -> Result<Service<ManagerStatus>, String> {
    let from_environment =
        || HA_SOCKET_VARIABLES.iter().filter_map(std::env::var_os).find(|value| !value.is_empty());
    let given_socket = options.ha_socket.clone().or_else(|| from_environment().map(PathBuf::from));
    let is_enabled = |unit: &str| !enabled_units(|name| name == unit).is_empty();
    let api = if let Some(api) = remote(options, HA_PORT)? {
        api
    } else if let Some(socket) = given_socket {
        Api::new(&socket)
    } else if may_exist(Path::new(HA_SOCKET)) || is_enabled("coordinatool-ha.service") {
        Api::new(Path::new(HA_SOCKET))
    } else if is_enabled("coordinatool-agent.service")
        || Path::new(HA_CONFIG).exists()
        || options.only.is_some()
    {
        return Ok(Service::OutOfReach("no HA manager runs on this host".to_owned()));
    } else {
        return Ok(Service::NoSign);
    };
    Ok(query(&api, "/api/v1/ha/status", options).await)
}

fn remote(options: &Options, default_port: u16) -> Result<Option<Api>, String> {
    Ok(options.daemon.remote.open(default_port)?.map(Api::remote))
}

async fn query<T: DeserializeOwned>(api: &Api, path: &str, options: &Options) -> Service<T> {
    let timeout = options.probe_timeout;
    // `--server` names a host without saying which of the two services it runs.
    let is_optional = options.daemon.remote.server.is_some() && options.only.is_none();
    let Ok(response) = tokio::time::timeout(timeout, api.get(path)).await else {
        return Service::Down(format!("no response within {}", span(timeout)));
    };
    match response {
        Ok(status) => Service::Running(status),
        Err(error) if is_optional && is_not_served(&error) => Service::NoSign,
        Err(ApiError::Forbidden { socket, .. }) => {
            Service::OutOfReach(format!("this user may not connect to {}", socket.display()))
        }
        Err(error @ ApiError::Refused { status: StatusCode::FORBIDDEN, .. }) => {
            Service::OutOfReach(format!("access was denied: {error}"))
        }
        Err(ApiError::NoManager { socket, why }) => {
            Service::Down(format!("cannot connect to {}: {why}", socket.display()))
        }
        Err(ApiError::Lost(cause)) => Service::Down(format!("the connection failed: {cause}")),
        Err(ApiError::Strange(cause)) => Service::Down(format!("cannot parse the response: {cause}")),
        Err(error @ ApiError::Refused { .. }) => {
            Service::Down(format!("the status query was rejected: {error}"))
        }
    }
}

/// Returns false only if the path is known not to exist. A user may be unable to search its directory.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// Returns whether `host` is a socket path, or resolves to an address of this host.
fn is_local_host(host: &str) -> bool {
    let resolve = |name: &str| (name, 0).to_socket_addrs().into_iter().flatten().collect::<Vec<_>>();
    host.starts_with('/') || host.split(',').flat_map(resolve).any(|address| UdpSocket::bind(address).is_ok())
}

/// Returns the sorted names of the systemd units that start at boot and that `wanted` accepts.
fn enabled_units(wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let entries = std::fs::read_dir(ENABLED).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = names.filter(|name| wanted(name)).collect();
    names.sort();
    names
}
