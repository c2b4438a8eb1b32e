//! Finds the services that `ctool status` shows, and queries them.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::daemons::{ENABLED, enabled_instances, sockets};
use coordinatool_cli_common::services::DEFAULT_PATH as SERVICES_FILE;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use hyper::StatusCode;
use serde_json::Value;

use super::report::{Error, Report};
use crate::hsm::failover::{STATUS_TAKEOVER_TIMEOUT, query_status};
use crate::hsm::which_daemon;
use crate::options::common::DaemonOptions;
use crate::options::tree::OverviewOptions;
use crate::outcome::CommandError;
use crate::settings::HostEnvironment;
use crate::site::instance::Kind;
use crate::site::{self, Site};

/// A service that hangs must not hide the status of the others for long.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Queries all services. Only invalid arguments are returned as an error; other failures are in the report.
pub(super) async fn collect(options: &OverviewOptions) -> Result<Report, CommandError> {
    let mut report = Report::default();
    let site = query_site(options).await.unwrap_or_else(|error| {
        report.errors.push(Error::CannotQuery(error.to_string()));
        None
    });
    if let Some(site) = &site {
        report.add_site(site, SystemTime::now());
    }

    // For each kind of service that `services.conf` lists, the listed services are queried instead of those
    // on this host.
    if site.as_ref().is_none_or(|site| site.hsm.is_empty()) {
        add_hsm_daemons(&options.daemon, &mut report).await?;
    }
    if site.as_ref().is_none_or(|site| site.policy.is_empty()) {
        add_policy_engines(options, &mut report).await;
    }
    #[cfg(feature = "ha")]
    if site.as_ref().is_none_or(|site| site.ha.is_empty()) {
        add_manager(options, &mut report).await?;
    }

    if site.is_none() && report.is_empty() {
        report.errors.push(Error::CannotQuery(no_service_found(options.daemon.remote.server.as_deref())));
    }
    report.collect_alerts();
    Ok(report)
}

async fn query_site(options: &OverviewOptions) -> coordinatool_base::error::Result<Option<Site>> {
    #[cfg(feature = "ha")]
    let ha_socket = options.ha_socket.as_ref();
    #[cfg(not(feature = "ha"))]
    let ha_socket = None;
    if site::is_bypassed(&options.daemon, &options.policy, ha_socket) {
        return Ok(None);
    }

    let certificate = options.daemon.remote.certificate.as_deref();
    let mut site = Site::query(certificate, site::QUERY_TIMEOUT).await?;
    if let Some(site) = &mut site {
        site.certificates.add_client(certificate);
    }
    Ok(site)
}

/// Queries the HSM daemons and adds their status to `report`. Only a usage error is returned; the other
/// errors are added to `report`.
async fn add_hsm_daemons(options: &DaemonOptions, report: &mut Report) -> Result<(), CommandError> {
    let mut daemons = match hsm_daemons(options, &mut report.errors) {
        Ok(daemons) => daemons,
        Err(CommandError::Failed(error)) => {
            report.errors.push(Error::CannotQuery(error));
            Vec::new()
        }
        Err(usage) => return Err(usage),
    };

    // If this host has no daemon, query the daemons that its configuration lists.
    let mut is_remote = options.remote.server.is_some();
    if daemons.is_empty()
        && let Some(configured_hosts) =
            which_daemon::api_of_configured_hosts(&options.place, options.remote.certificate.as_deref())
    {
        daemons.push(configured_hosts);
        is_remote = true;
    }

    for api in daemons {
        // During a takeover, the query waits a short time for the new active daemon.
        match with_timeout(query_status(&api, STATUS_TAKEOVER_TIMEOUT)).await {
            Ok(status) => report.hsm.push(status),
            // A remote host that does not offer this API counts as having no daemon.
            Err(error) if is_remote && is_not_served(&error) => {}
            Err(error) => {
                let is_denied = is_denied(&error);
                report.errors.push(Error::new(is_denied, CommandError::from(error).message().to_owned()));
            }
        }
    }
    Ok(())
}

async fn add_policy_engines(options: &OverviewOptions, report: &mut Report) {
    for socket in options.policy.sockets(&options.daemon, options.daemon.place.fs.as_deref()) {
        match socket {
            Ok(socket) => match with_timeout(Api::new(&socket).get(Kind::PolicyEngine.path())).await {
                Ok(status) => report.policy.push(status),
                Err(error) => report.errors.push(Error::new(is_denied(&error), error.about_policy_engine())),
            },
            Err(missing) => report.errors.push(Error::Down(missing.to_string())),
        }
    }
}

#[cfg(feature = "ha")]
async fn add_manager(options: &OverviewOptions, report: &mut Report) -> Result<(), CommandError> {
    let remote = &options.daemon.remote;
    let manager = coordinatool_cli_ha::configured_manager(options.ha_socket.clone(), remote)
        .map_err(|error| CommandError::Usage(error.to_string()))?;
    let Some(api) = manager else { return Ok(()) };

    match with_timeout(api.get(Kind::HaManager.path())).await {
        Ok(status) => report.add_cluster(status),
        Err(error) if remote.server.is_some() && is_not_served(&error) => {}
        Err(error) => report.errors.push(Error::new(is_denied(&error), error.to_string())),
    }
    Ok(())
}

fn no_service_found(server: Option<&str>) -> String {
    match server {
        Some(server) => format!(
            "no HSM daemon or HA manager accepts API connections at {server}; check that the service is \
             running and serves its API over TLS (default ports: {HSM_PORT} for HSM, {HA_PORT} for HA)"
        ),
        None => format!(
            "no HSM daemon or HA manager was found on this host: {DIRECTORY} has no API socket; run this \
             command on the host that runs them, pass --server HOST, or list the hosts in {SERVICES_FILE}"
        ),
    }
}

/// Returns whether this user is denied access to the service. The state of the service is then unknown.
fn is_denied(error: &ApiError) -> bool {
    matches!(error, ApiError::Forbidden { .. } | ApiError::Refused { status: StatusCode::FORBIDDEN, .. })
}

async fn with_timeout(query: impl Future<Output = Result<Value, ApiError>>) -> Result<Value, ApiError> {
    let timed_out = || ApiError::Lost(format!("no response within {} s", QUERY_TIMEOUT.as_secs()));
    tokio::time::timeout(QUERY_TIMEOUT, query).await.map_err(|_| timed_out())?
}

/// Returns whether a remote host does not offer this API: the port is closed, or belongs to the other
/// service. The host's configuration is not visible from here, so such a service counts as not configured.
pub(crate) fn is_not_served(error: &ApiError) -> bool {
    match error {
        ApiError::NoManager { why, .. } => why.kind() == io::ErrorKind::ConnectionRefused,
        ApiError::Refused { status, .. } => *status == StatusCode::NOT_FOUND,
        _ => false,
    }
}

/// Returns the daemon that the options or the configuration select, or else all daemons on this host. Appends
/// an error if a daemon is enabled in systemd but has no socket.
fn hsm_daemons(daemon: &DaemonOptions, errors: &mut Vec<Error>) -> Result<Vec<Api>, CommandError> {
    if daemon.remote.server.is_some() || daemon.place.socket.is_some() || daemon.place.fs.is_some() {
        return Ok(vec![which_daemon::selected_api(daemon, &[])?]);
    }
    let sockets = match which_daemon::settings(&daemon.place, &HostEnvironment)?.api_socket {
        Some(socket) if socket.eq_ignore_ascii_case("none") => Vec::new(),
        Some(socket) => vec![socket.into()],
        None => local_daemons(Path::new(DIRECTORY), Path::new(ENABLED), errors),
    };
    let certificate = &daemon.remote.certificate;
    Ok(match sockets.as_slice() {
        [only] => {
            vec![which_daemon::api_of_socket_and_peers(only.clone(), &daemon.place, certificate.as_deref())]
        }
        // This host has several daemons. The hosts in the configuration are the peers of only one of them, so
        // each daemon is queried only through its socket.
        _ => sockets.into_iter().map(|socket| Api::hsm(Some(socket), None, certificate.clone())).collect(),
    })
}

fn local_daemons(socket_directory: &Path, enabled: &Path, errors: &mut Vec<Error>) -> Vec<PathBuf> {
    const PLAIN_UNIT: &str = "coordinatool.service";
    let found = sockets(socket_directory, HSM_PREFIX);
    let mut units = enabled_instances(enabled);
    if enabled.join(PLAIN_UNIT).symlink_metadata().is_ok() {
        units.push(PLAIN_UNIT.to_owned());
    }
    if found.len() < units.len() {
        errors.push(Error::Down(format!(
            "an enabled HSM daemon has no API socket in {}; check `systemctl status {}`",
            socket_directory.display(),
            units.join(" ")
        )));
    }
    found.into_iter().map(|socket| socket.path).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn an_enabled_daemon_without_a_socket_is_an_error() {
        let run = tempfile::tempdir().unwrap();
        let enabled = tempfile::tempdir().unwrap();
        let find = || {
            let mut errors = Vec::new();
            (local_daemons(run.path(), enabled.path(), &mut errors).len(), errors.len())
        };
        assert_eq!(find(), (0, 0));
        std::fs::write(enabled.path().join("coordinatool@mnt-one.service"), "").unwrap();
        assert_eq!(find(), (0, 1));
        let _one = UnixListener::bind(run.path().join("hsm-one.sock")).unwrap();
        assert_eq!(find(), (1, 0));
        // The socket of a killed daemon is queried too, which reports the failure.
        drop(UnixListener::bind(run.path().join("hsm-two.sock")).unwrap());
        assert_eq!(find(), (2, 0));
    }
}
