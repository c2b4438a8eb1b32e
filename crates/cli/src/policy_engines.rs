//! Finds the policy engines that a command uses.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use coordinatool_base::sockets::{DIRECTORY, POLICY_PREFIX};
use coordinatool_cli_common::daemons::{ENABLED, enabled_units, sockets};
use coordinatool_cli_common::policy::{EngineOptions, PolicyCommand};
use coordinatool_cli_common::services::only_group;
use coordinatool_http_client::service_list::HostPort;
use coordinatool_policy_core::config::{DEFAULT_PATH, PATH_ENV};

use crate::external::{POLICY_ENGINE, exec_with};
use crate::options::common::{DaemonOptions, PolicyEngineOptions};
use crate::outcome::{CommandError, CommandResult, Outcome, runtime};
use crate::site;

/// More policy engines are enabled in systemd than there are sockets of policy engines.
#[derive(Debug, thiserror::Error)]
#[error(
    "an enabled policy engine has no API socket in {}; check `systemctl status {}`, or pass \
     --policy-socket if its policy file sets `api_socket`",
    directory.display(),
    units.join(" ")
)]
pub(crate) struct MissingSocket {
    directory: PathBuf,
    units: Vec<String>,
}

impl PolicyEngineOptions {
    /// Returns the sockets to query, and an error if an engine is enabled in systemd but has no socket.
    pub(crate) fn sockets(
        &self,
        daemon: &DaemonOptions,
        fsname: Option<&str>,
    ) -> Vec<Result<PathBuf, MissingSocket>> {
        match &self.policy_socket {
            Some(socket) => vec![Ok(socket.clone())],
            None if daemon.remote.server.is_some() || daemon.place.socket.is_some() => Vec::new(),
            None => find(Path::new(DIRECTORY), Path::new(ENABLED), fsname),
        }
    }
}

/// Replaces this process with `coordinatool-policy`, which runs the verb. On a host without an engine, a verb
/// that needs one goes to the active engine in `services.conf`.
pub(crate) fn exec(verb: &PolicyCommand, args: &[OsString]) -> CommandResult {
    let mut args = args.to_vec();
    if let Some(options) = engine_options(verb)
        && let Some(engine) = listed_engine(options)?
    {
        let end_of_options = args.iter().position(|word| word == "--").unwrap_or(args.len());
        args.insert(end_of_options, format!("--server={engine}").into());
    }

    // This returns only after it has printed an error.
    let _ = exec_with(POLICY_ENGINE, &args);
    Ok(Outcome::Failed)
}

fn engine_options(verb: &PolicyCommand) -> Option<&EngineOptions> {
    match verb {
        PolicyCommand::Status(options) => Some(&options.engine),
        PolicyCommand::Run(options) => Some(&options.rules.engine),
        PolicyCommand::Scan(options) => Some(&options.engine),
        PolicyCommand::Pause(options) | PolicyCommand::Resume(options) => Some(&options.engine),
        PolicyCommand::Enable(options) | PolicyCommand::Disable(options) => Some(&options.engine),
        PolicyCommand::EmptyQuarantine(options) => Some(&options.rule.engine),
        PolicyCommand::Check(_)
        | PolicyCommand::Preview(_)
        | PolicyCommand::Explain(_)
        | PolicyCommand::Import(_) => None,
    }
}

fn listed_engine(options: &EngineOptions) -> Result<Option<HostPort>, CommandError> {
    let is_selected = options.remote.server.is_some()
        || options.socket.is_some()
        || options.common.policy.is_some()
        || std::env::var_os(PATH_ENV).is_some();
    let runs_here =
        Path::new(DEFAULT_PATH).exists() || !sockets(Path::new(DIRECTORY), POLICY_PREFIX).is_empty();
    if is_selected || runs_here {
        return Ok(None);
    }

    let group =
        only_group(|services| &services.policy).map_err(|error| CommandError::Usage(error.to_string()))?;
    let Some(group) = group else { return Ok(None) };
    Ok(runtime()?.block_on(site::active_engine(&group, options.remote.certificate.as_deref())))
}

fn find(directory: &Path, enabled: &Path, fsname: Option<&str>) -> Vec<Result<PathBuf, MissingSocket>> {
    let all = sockets(directory, POLICY_PREFIX);
    let matching = all.iter().filter(|socket| fsname.is_none_or(|name| name == socket.fsname));
    let mut found: Vec<_> = matching.map(|socket| Ok(socket.path.clone())).collect();

    let units = enabled_units(enabled, |name| {
        name == "coordinatool-policy.service" || name.starts_with("coordinatool-policy@")
    });
    // The name of a systemd unit does not show its file system, so compare only the numbers of units and
    // sockets.
    if units.len() > all.len() && (fsname.is_none() || found.is_empty()) {
        found.push(Err(MissingSocket { directory: directory.to_owned(), units }));
    }
    found
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn an_enabled_engine_without_a_socket_is_an_error() {
        let run = tempfile::tempdir().unwrap();
        let enabled = tempfile::tempdir().unwrap();
        let found =
            |fsname| Vec::from_iter(find(run.path(), enabled.path(), fsname).iter().map(Result::is_ok));
        assert!(found(None).is_empty());
        std::fs::write(enabled.path().join("coordinatool-policy.service"), "").unwrap();
        assert_eq!(found(None), [false]);
        let _one = UnixListener::bind(run.path().join("policy-one.sock")).unwrap();
        assert_eq!(found(None), [true]);
        assert!(found(Some("two")).is_empty());
        std::fs::write(enabled.path().join("coordinatool-policy@two.service"), "").unwrap();
        assert_eq!(found(None), [true, false]);
        assert_eq!(found(Some("one")), [true]);
        assert_eq!(found(Some("two")), [false]);
    }
}
