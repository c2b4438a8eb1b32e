//! `/api/v1/ha/file-systems/{name}/parameters`: reads Lustre parameters from the MGS and the servers, and
//! sets them.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::parameters::ParameterChange;
use coordinatool_ha_api::file_system::status::TargetState;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::{Command, Denied};
use coordinatool_ha_model::file_system::llog;
use coordinatool_ha_model::file_system::parameters::logs::Logs;
use coordinatool_ha_model::file_system::parameters::{Parameters, Plan, logs, resolve};
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::jobs::task;
use coordinatool_ha_model::jobs::task::Printed;
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, success};
use schemars::JsonSchema;
use serde::Deserialize;

use super::ApiResult;
use super::commands::{Notes, check_reason, submit_with_notes};
use super::{Context, Operator, refusals};
use crate::handle::Manager;

/// The maximum number of configuration logs that are read from the MGS concurrently.
const MAX_CONCURRENT_LOG_READS: usize = 8;
/// The exit code of `lctl` if a log or a parameter does not exist.
const ENOENT: i32 = rustix::io::Errno::NOENT.raw_os_error();

/// The reason why `lctl` on a server has no usable output.
#[derive(Debug, thiserror::Error)]
pub(super) enum LctlError {
    #[error("{}", .0.message)]
    Query(Denied),
    #[error("{host}: lctl failed with exit code {code}: {last_line}")]
    Failed { host: HostId, code: i32, last_line: String },
}

/// The reason why the configuration logs of the MGS are unavailable.
#[derive(Debug, thiserror::Error)]
enum MgsError {
    #[error("it is not known to be mounted")]
    NotMounted,
    #[error("cannot read the Lustre version of {0}")]
    UnknownVersion(HostId),
    #[error(transparent)]
    Lctl(#[from] LctlError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// The query that selects one parameter by name. Without a name, all parameters are listed.
#[derive(Debug, Deserialize)]
pub(super) struct Selection {
    name: Option<String>,
}

/// `GET /api/v1/ha/file-systems/{name}/parameters`
pub(super) async fn list(
    State(context): State<Context>,
    Path(system): Path<String>,
    Query(only): Query<Selection>,
) -> ApiResult {
    let scope = ParameterScope::of(&context.manager, system).await?;
    let only = only.name.map(|name| scope.resolve(&name)).transpose()?;
    let (parameters, names) = scope.read(&context.manager, only.as_deref()).await;
    if let Some(name) = &only {
        parameters.check_exists(name).map_err(|errors| Problem { kind: ErrorKind::NotFound, errors })?;
    }
    Ok(success(StatusCode::OK, parameters.status(&names)))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Body {
    name: String,
    /// The member is required, with an explicit null to unset, so that omitting it cannot unset a parameter
    /// by accident.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schemars(required, extend("type" = ["string", "null"]))]
    value: Option<String>,
    #[serde(default)]
    force: bool,
    reason: Option<String>,
    #[serde(default)]
    dry_run: bool,
}

/// `POST /api/v1/ha/file-systems/{name}/parameters`
pub(super) async fn change(operator: Operator, Path(system): Path<String>, bytes: Bytes) -> ApiResult {
    let Body { name, value, force, reason, dry_run } = body::parse(&bytes)?;
    check_reason(reason.as_deref())?;

    let manager = &operator.0.manager;
    let scope = ParameterScope::of(manager, system).await?;
    let name = scope.resolve(&name)?;
    let (parameters, _) = scope.read(manager, Some(&name)).await;

    let Plan { order, notes } = match value {
        Some(value) => parameters
            .set(&name, &value, force, &scope.file_systems_sharing_mgs)
            .map_err(refusals::problem)?,
        None => parameters.unset(&name, &scope.file_systems_sharing_mgs).map_err(refusals::problem)?,
    };
    let command = Command::Jobs { order: Box::new(JobOrder::Parameter(order)), config: None };
    submit_with_notes(&operator, command, reason, dry_run, Notes { after: notes, ..Notes::default() }).await
}

/// The engine's data about a file system that is needed to read or change its parameters.
struct ParameterScope {
    system: String,
    /// The other file systems that share its MGS.
    file_systems_sharing_mgs: Vec<String>,
    mgs: Option<HostId>,
    /// The hosts on which its MDTs and OSTs are mounted.
    servers: BTreeSet<HostId>,
    /// The other hosts that can run these targets, except hosts that run a target of a different MGS.
    idle_failover_hosts: BTreeSet<HostId>,
    unmounted: Vec<String>,
    /// The possible hosts of the `unmounted` targets. If such a host does not respond, it may have a target
    /// mounted.
    hosts_of_unmounted: BTreeSet<HostId>,
    retired: Vec<String>,
    /// The parameter changes, oldest first. They include those of the other file systems of the MGS, because
    /// a parameter without a device in its name applies to all of them.
    changes: Vec<ParameterChange>,
}

impl ParameterScope {
    async fn of(manager: &Manager, system: String) -> Result<Self, Problem> {
        manager.read(|engine| Self::from_engine(engine, system)).await?
    }

    /// Collects the hosts, targets and parameter history of a file system, without querying any server.
    fn from_engine(engine: &Engine, system: String) -> Result<Self, Problem> {
        let all = &engine.config().file_systems;
        let Some(file_system) = all.get(&system) else {
            let hint = did_you_mean(&system, all.keys().map(String::as_str));
            let message = format!("there is no file system {system} in the configuration{hint}");
            return Err(Problem::new(ErrorKind::NotFound, message));
        };
        let (same_mgs, other_mgs): (Vec<_>, Vec<_>) =
            all.values().partition(|other| other.mgs.name == file_system.mgs.name);

        // A parameter without a device in its name applies to all file systems of an MGS.
        let histories = same_mgs.iter().filter_map(|other| engine.state().parameters.get(&other.name));
        let mut changes: Vec<_> = histories.flatten().cloned().collect();
        changes.sort_by_key(|change| change.at);

        // Only MDTs and OSTs that are in service have parameters to compare.
        let mut targets = engine.file_system_status(file_system).targets;
        targets.retain(|target| {
            target.role != Role::Mgt && !matches!(target.state, TargetState::New | TargetState::Retired)
        });
        let servers: BTreeSet<HostId> = targets.iter().filter_map(|target| target.location.clone()).collect();
        let unmounted: Vec<_> = targets.iter().filter(|target| target.location.is_none()).collect();

        // Idle failover hosts are compared too, unless they run a target of another MGS. Such a host gets its
        // node-wide values from that MGS.
        let foreign_targets = other_mgs.iter().flat_map(|other| &other.targets);
        let foreign_servers: BTreeSet<&HostId> =
            foreign_targets.filter_map(|target| engine.target_location(target)).collect();
        let hosts = targets.iter().flat_map(|target| &target.hosts);
        let idle_failover_hosts =
            hosts.filter(|host| !servers.contains(*host) && !foreign_servers.contains(host));

        Ok(Self {
            idle_failover_hosts: idle_failover_hosts.cloned().collect(),
            file_systems_sharing_mgs: same_mgs
                .iter()
                .map(|other| other.name.clone())
                .filter(|name| *name != system)
                .collect(),
            mgs: engine.target_location(&file_system.mgs).cloned(),
            servers,
            unmounted: unmounted.iter().map(|target| target.name.clone()).collect(),
            hosts_of_unmounted: unmounted.iter().flat_map(|target| target.hosts.clone()).collect(),
            retired: engine.state().retired.iter().cloned().collect(),
            changes,
            system,
        })
    }

    fn resolve(&self, name: &str) -> Result<String, Problem> {
        resolve(name, &self.system).map_err(|why| Problem::new(ErrorKind::InvalidRequest, why))
    }

    /// Reads the parameter `only`, or all parameters, and returns the values and the names that were queried.
    /// Hosts that do not respond are listed in the warnings.
    async fn read(&self, manager: &Manager, only: Option<&str>) -> (Parameters, Vec<String>) {
        let mut warnings = Vec::new();
        let logs = match self.read_logs(manager, &mut warnings).await {
            Ok(logs) => Some(logs),
            Err(error) => {
                warnings.push(format!("cannot query the MGS: {error}"));
                None
            }
        };
        if !self.unmounted.is_empty() {
            let targets = self.unmounted.join(", ");
            warnings.push(format!("these targets are not known to be mounted: {targets}"));
        }

        let mut parameters = Parameters::new(&self.system, logs, self.changes.clone());
        parameters.set_standbys(self.idle_failover_hosts.clone());
        let names = only.map_or_else(|| parameters.names(), |name| vec![name.to_owned()]);
        warnings.extend(self.read_server_values(manager, &names, &mut parameters).await);

        for warning in warnings {
            parameters.warn(warning);
        }
        (parameters, names)
    }

    /// Adds the servers' current values to `parameters`. Returns a warning for each host that has failed.
    async fn read_server_values(
        &self,
        manager: &Manager,
        names: &[String],
        parameters: &mut Parameters,
    ) -> Vec<String> {
        let Some(arguments) = Parameters::get_param_arguments(names) else { return Vec::new() };
        let compared = &self.servers | &self.idle_failover_hosts;
        let hosts = &compared | &self.hosts_of_unmounted;

        let mut warnings = Vec::new();
        for (host, result) in manager.query_all::<Printed>(hosts, &task::Query::Lctl(arguments)).await {
            // The other hosts are queried only to find out whether they respond.
            if result.is_ok() && !compared.contains(&host) {
                continue;
            }
            match values(&host, result) {
                Ok(printed) => parameters.add_live_values(&host, names, &printed),
                Err(error) => warnings.push(error.to_string()),
            }
        }
        warnings
    }

    /// Reads the configuration logs from the MGS. Only the `params` log is essential; another log that cannot
    /// be read adds to `warnings`.
    async fn read_logs(&self, manager: &Manager, warnings: &mut Vec<String>) -> Result<Logs, MgsError> {
        let host = self.mgs.as_ref().ok_or(MgsError::NotMounted)?;
        let (version, log_list) = tokio::try_join!(
            lctl(manager.clone(), host.clone(), vec!["get_param".to_owned(), "version".to_owned()]),
            lctl(manager.clone(), host.clone(), llog::list()),
        )?;
        let version = logs::version(&version).ok_or_else(|| MgsError::UnknownVersion(host.clone()))?;

        // The Lustre version determines which logs contain settings. Read those logs in batches, with the
        // logs of one batch in parallel.
        let mut texts = Vec::new();
        for batch in logs::wanted(&self.system, version, &log_list).chunks(MAX_CONCURRENT_LOG_READS) {
            let mut reads = Vec::new();
            for log in batch {
                reads.push((log, tokio::spawn(lctl(manager.clone(), host.clone(), llog::print(log)))));
            }
            for (log, read) in reads {
                match read.await? {
                    Ok(text) => texts.push((log.clone(), text)),
                    Err(error) if log == llog::PARAMS => return Err(error.into()),
                    Err(error) => warnings.push(format!("cannot read the configuration log {log}: {error}")),
                }
            }
        }

        // The manager sets `osc.active=0` when it retires an OST. Hide that setting, so that it does not look
        // like a manual change.
        let mut logs = Logs::read(&self.system, version, &texts);
        for target in &self.retired {
            logs.hide_retired_target(target);
        }
        Ok(logs)
    }
}

async fn lctl(manager: Manager, host: HostId, arguments: Vec<String>) -> Result<String, LctlError> {
    // The `params` log does not appear in the list of logs, and may not exist.
    let may_be_missing = arguments == llog::print(llog::PARAMS);
    let printed: Printed =
        manager.query(&host, task::Query::Lctl(arguments)).await.map_err(LctlError::Query)?;
    match printed.code {
        0 => Ok(printed.output),
        ENOENT if may_be_missing => Ok(printed.output),
        _ => Err(failure(&host, &printed)),
    }
}

/// Returns the output of `lctl get_param`. Partial output counts as success, because no server has all
/// parameters and one unreadable parameter does not invalidate the others.
pub(super) fn values(host: &HostId, answer: Result<Printed, Denied>) -> Result<String, LctlError> {
    match answer.map_err(LctlError::Query)? {
        printed if [0, ENOENT].contains(&printed.code) || !printed.output.is_empty() => Ok(printed.output),
        printed => Err(failure(host, &printed)),
    }
}

fn failure(host: &HostId, Printed { code, errors, .. }: &Printed) -> LctlError {
    let last_line = errors.lines().next_back().unwrap_or_default().to_owned();
    LctlError::Failed { host: host.clone(), code: *code, last_line }
}
