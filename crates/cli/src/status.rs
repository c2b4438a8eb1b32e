//! `ctool status`: the status of the HSM daemons, the policy engines and the HA manager on one host.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{plain, print, print_error};
use coordinatool_cli_common::daemons::{ENABLED, enabled_instances, sockets};
use coordinatool_cli_common::table::{columns, folded, screen};
use coordinatool_cli_common::text::one_line;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use coordinatool_policy_core::alerts::Severity as PolicySeverity;
use coordinatool_policy_core::status::Status as PolicyStatus;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::hsm::failover::{STATUS_TAKEOVER_TIMEOUT, query_status};
use crate::hsm::which_daemon;
use crate::options::common::DaemonOptions;
use crate::options::tree::OverviewOptions;
use crate::outcome::{CommandError, CommandResult, Outcome, block_on, print_json};
use crate::output::status::render_status;
use crate::policy_engines;
use crate::settings::HostEnvironment;

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// A service that hangs must not hide the status of the others for long.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The combined status. Each service's part is the API's response, unchanged, unless only a standby
/// responded.
#[derive(Debug, Default, Serialize)]
struct Report {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hsm: Vec<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policy: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ha: Option<Value>,
    errors: Vec<String>,
}

pub(crate) fn run(options: &OverviewOptions) -> CommandResult {
    block_on(show(options))
}

async fn show(options: &OverviewOptions) -> CommandResult {
    loop {
        let mut report = collect(options).await?;
        if options.json {
            print_json(&report)?;
        } else if options.watch {
            let text = report.render() + &plain(&report.errors.join("\n"));
            print(&screen(&text, io::stdout().is_terminal()));
        } else {
            print(&report.render());
            report.errors.iter().for_each(|error| print_error(error));
        }

        if !options.watch {
            return Ok(if report.errors.is_empty() { Outcome::Done } else { Outcome::Failed });
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Queries all services. Only invalid arguments are returned as an error; other failures are in the report.
async fn collect(options: &OverviewOptions) -> Result<Report, CommandError> {
    let mut report = Report::default();
    add_hsm_daemons(&options.daemon, &mut report).await?;
    add_policy_engines(options, &mut report).await;
    #[cfg(feature = "ha")]
    add_manager(options, &mut report).await?;

    if report.hsm.is_empty() && report.policy.is_empty() && report.ha.is_none() && report.errors.is_empty() {
        report.errors.push(no_service_found(options.daemon.remote.server.as_deref()));
    }
    Ok(report)
}

/// Queries the HSM daemons and adds their status to `report`. Only a usage error is returned; the other
/// errors are added to `report`.
async fn add_hsm_daemons(options: &DaemonOptions, report: &mut Report) -> Result<(), CommandError> {
    let mut daemons = match hsm_daemons(options, &mut report.errors) {
        Ok(daemons) => daemons,
        Err(CommandError::Failed(error)) => {
            report.errors.push(error);
            Vec::new()
        }
        Err(usage) => return Err(usage),
    };

    // A host without a daemon shows the daemons that its configuration lists.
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
            Err(error) => report.errors.push(CommandError::from(error).message().to_owned()),
        }
    }
    Ok(())
}

async fn add_policy_engines(options: &OverviewOptions, report: &mut Report) {
    for socket in options.policy.sockets(&options.daemon, options.daemon.place.fs.as_deref()) {
        match socket {
            Ok(socket) => match with_timeout(Api::new(&socket).get(policy_engines::STATUS_PATH)).await {
                Ok(status) => report.policy.push(status),
                Err(error) => report.errors.push(error.about_policy_engine()),
            },
            Err(missing) => report.errors.push(missing.to_string()),
        }
    }
}

#[cfg(feature = "ha")]
async fn add_manager(options: &OverviewOptions, report: &mut Report) -> Result<(), CommandError> {
    let remote = &options.daemon.remote;
    let manager = coordinatool_cli_ha::configured_manager(options.ha_socket.clone(), remote)
        .map_err(|error| CommandError::Usage(error.to_string()))?;
    let Some(api) = manager else { return Ok(()) };

    match with_timeout(api.get("/api/v1/ha/status")).await {
        Ok(status) => report.ha = Some(status),
        Err(error) if remote.server.is_some() && is_not_served(&error) => {}
        Err(error) => report.errors.push(error.to_string()),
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
             command on the host that runs them, or pass --server HOST"
        ),
    }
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
fn hsm_daemons(daemon: &DaemonOptions, errors: &mut Vec<String>) -> Result<Vec<Api>, CommandError> {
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
        // The configuration's list of hosts belongs to only one of these daemons.
        _ => sockets.into_iter().map(|socket| Api::hsm(Some(socket), None, certificate.clone())).collect(),
    })
}

fn local_daemons(socket_directory: &Path, enabled: &Path, errors: &mut Vec<String>) -> Vec<PathBuf> {
    const PLAIN_UNIT: &str = "coordinatool.service";
    let found = sockets(socket_directory, HSM_PREFIX);
    let mut units = enabled_instances(enabled);
    if enabled.join(PLAIN_UNIT).symlink_metadata().is_ok() {
        units.push(PLAIN_UNIT.to_owned());
    }
    if found.len() < units.len() {
        errors.push(format!(
            "an enabled HSM daemon has no API socket in {}; check `systemctl status {}`",
            socket_directory.display(),
            units.join(" ")
        ));
    }
    found.into_iter().map(|socket| socket.path).collect()
}

impl Report {
    /// Renders one section for each service. A status that cannot be parsed is added to the errors instead.
    fn render(&mut self) -> String {
        let mut sections = Vec::new();
        for status in &self.hsm {
            match render_status(status, columns()) {
                Ok(text) => sections.push(format!("== HSM ==\n{text}")),
                Err(error) => self.errors.push(error.message().to_owned()),
            }
        }
        for status in &self.policy {
            match PolicyStatus::deserialize(status) {
                Ok(status) => sections.push(format!("== Policies ==\n{}", render_policy(&status))),
                Err(error) => self.errors.push(ApiError::Strange(error.to_string()).about_policy_engine()),
            }
        }
        #[cfg(feature = "ha")]
        if let Some(status) = &self.ha {
            match coordinatool_cli_ha::commands::status::render_json(status) {
                Ok(text) => sections.push(format!("== HA ==\n{text}")),
                Err(error) => self.errors.push(error.to_string()),
            }
        }
        sections.join("\n")
    }
}

fn render_policy(status: &PolicyStatus) -> String {
    const INDENT: usize = 4;
    let mut lines = vec![format!("{}: {}", status.engine.fsname, status.describe_headline())];
    for alert in &status.alerts {
        let severity = PolicySeverity::from(alert.common.severity);
        lines.push(format!("{} {}", severity.label(), alert.common.text));
    }
    lines.extend(status.describe_catalogs().map(|text| format!("Catalog: {text}")));
    lines.push(format!(
        "The engine is {}. For the rules, run `ctool policy status`.",
        status.describe_engine()
    ));
    lines.iter().map(|line| folded(&one_line(line), INDENT, columns()) + "\n").collect()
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
