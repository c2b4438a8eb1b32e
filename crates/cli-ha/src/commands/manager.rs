//! Finds the HA manager that a command uses.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use coordinatool_base::sockets::HA_SOCKET;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print_error, run_async};
use coordinatool_cli_common::daemons::ENABLED;
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_cli_common::services::only_group;
use coordinatool_http_client::address::HA_PORT;

use crate::options::WithManager;
use crate::outcome::Outcome;

pub(crate) const DEFAULT_CONFIG_FILE: &str = "/etc/coordinatool/ha.yaml";
/// The environment variables that set the manager's socket, in order of precedence.
const SOCKET_VARIABLES: [&str; 2] = ["COORDINATOOL_HA_SOCKET", "HALO_SOCKET"];

impl<C: Subcommand> WithManager<C> {
    /// Runs the verb with `run`, and returns the exit code.
    pub fn run(self, run: impl AsyncFnOnce(&Api, C) -> Outcome) -> ExitCode {
        let api = match configured_manager(self.socket, &self.remote) {
            Ok(Some(api)) => api,
            Ok(None) => listed_managers(&self.remote).unwrap_or_else(|| Api::new(Path::new(HA_SOCKET))),
            Err(error) => return Outcome::usage(&error).into(),
        };
        run_async(run(&api, self.command))
    }
}

/// Returns a client for the managers in `services.conf`. An error is only printed, because some commands need
/// no manager.
fn listed_managers(options: &RemoteOptions) -> Option<Api> {
    let group = only_group(|services| &services.ha).inspect_err(|error| print_error(&error.to_string()));
    let options = RemoteOptions::for_group(&group.ok()??, options.certificate.as_deref());
    options.open(HA_PORT).inspect_err(|error| print_error(error)).ok()?.map(Api::remote)
}

/// Returns a client for the manager that the options select, or for the local one if this host is set up to
/// run a manager. The signs of that are a socket, an enabled unit, or a configuration file.
///
/// # Errors
/// Fails if `--server` or the client certificate is invalid.
pub fn configured_manager(socket: Option<PathBuf>, remote: &RemoteOptions) -> Result<Option<Api>, String> {
    if let Some(remote) = remote.open(HA_PORT)? {
        return Ok(Some(Api::remote(remote)));
    }

    let unit = Path::new(ENABLED).join("coordinatool-ha.service");
    let signs = [Path::new(HA_SOCKET), &unit, Path::new(DEFAULT_CONFIG_FILE)];
    let is_configured = socket.is_some()
        || socket_from_environment(&SOCKET_VARIABLES).is_some()
        || signs.iter().any(|path| path.symlink_metadata().is_ok());
    if is_configured { Ok(Some(Api::new(&manager_socket(socket)))) } else { Ok(None) }
}

/// Returns `given`, else the first non-empty environment variable of `variables`, else the default socket
/// path.
pub(crate) fn socket(given: Option<PathBuf>, variables: &[&str]) -> PathBuf {
    given.or_else(|| socket_from_environment(variables)).unwrap_or_else(|| PathBuf::from(HA_SOCKET))
}

fn socket_from_environment(variables: &[&str]) -> Option<PathBuf> {
    variables.iter().filter_map(std::env::var_os).find(|value| !value.is_empty()).map(PathBuf::from)
}

/// Returns the manager's socket path: `given`, else the one in the environment, else the default.
pub fn manager_socket(given: Option<PathBuf>) -> PathBuf {
    socket(given, &SOCKET_VARIABLES)
}
