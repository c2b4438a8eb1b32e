//! A client for the engine's API.

use std::path::{Path, PathBuf};

use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_base::sockets;
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::daemons;
use coordinatool_cli_common::policy::EngineOptions;
use coordinatool_lustre::mount::mounted_name;
use coordinatool_policy_api::status::{RuleStatus, Status};
use coordinatool_policy_core::config::DEFAULT_PATH;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime::Runtime;

use super::site::{load_settings, policy_path};
use super::{Error, Exit, Result};

pub(super) struct Engine {
    api: Api,
    runtime: Runtime,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Reply {
    pub message: String,
    /// Identifies a requested run or scan in the status.
    pub request: Option<u64>,
}

impl Engine {
    pub(super) fn new(options: &EngineOptions) -> Result<Self> {
        let api = match (options.remote.open(sockets::POLICY_PORT)?, &options.socket) {
            (Some(remote), _) => Api::remote(remote),
            (None, Some(socket)) => Api::new(socket),
            (None, None) => Api::new(&socket(&policy_path(options.common.policy.as_deref()))?),
        };
        let runtime = coordinatool_system::runtime()
            .map_err(|error| format!("cannot start the async runtime: {error}"))?;
        Ok(Self { api, runtime })
    }

    pub(super) fn status<T: DeserializeOwned>(&self) -> Result<T> {
        Ok(self.runtime.block_on(self.api.get("/api/v1/policy/status"))?)
    }

    /// Fails unless the engine is active, because only then does its status have the rules.
    pub(super) fn active_status(&self) -> Result<Status> {
        let status: Status = self.status()?;
        match (&status.index, &status.engine.standby) {
            (Some(_), _) => Ok(status),
            (None, Some(reason)) => Err(format!("this policy engine is a standby: {reason}").into()),
            (None, None) => {
                Err(Exit::Failure.because("the policy engine is not active; see `ctool policy status`"))
            }
        }
    }

    pub(super) fn send(&self, verb: &str, rule: Option<&RuleStatus>, body: &Value) -> Result<Reply> {
        let scope = rule.map(|rule| format!("rules/{}/", rule.name)).unwrap_or_default();
        Ok(self.runtime.block_on(self.api.post(&format!("/api/v1/policy/{scope}{verb}"), body))?)
    }
}

pub(super) fn find_rule<'a>(status: &'a Status, name: &str) -> Result<&'a RuleStatus> {
    status.rules.iter().find(|rule| rule.name == name).ok_or_else(|| {
        let hint = did_you_mean(name, status.rules.iter().map(|rule| rule.name.as_str()));
        Exit::NoMatch.because(format!("the running policy has no rule {name:?}{hint}"))
    })
}

/// Returns the socket of the engine's API. If the host has only one engine, this works even while the default
/// policy file is invalid or Lustre is unmounted, so that the engine can still be paused.
fn socket(policy: &Path) -> Result<PathBuf> {
    configured_socket(policy).or_else(|Error { exit, message }| {
        let fallback = if policy == Path::new(DEFAULT_PATH) { only_socket() } else { None };
        fallback.ok_or_else(|| exit.because(format!("{message}\nSelect the engine with --socket PATH.")))
    })
}

fn configured_socket(policy: &Path) -> Result<PathBuf> {
    let config = load_settings(Some(policy))?;
    let socket = config.api_socket.clone().or_else(|| Some(config.api_socket(&mounted_name(&config.mount)?)));
    Ok(socket.ok_or_else(|| format!("no Lustre file system is mounted on {}", config.mount.display()))?)
}

fn only_socket() -> Option<PathBuf> {
    let mut sockets = daemons::sockets(Path::new(sockets::DIRECTORY), sockets::POLICY_PREFIX);
    if sockets.len() == 1 { sockets.pop().map(|socket| socket.path) } else { None }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        Self::from(error.about_policy_engine())
    }
}
