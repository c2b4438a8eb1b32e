//! `/api/v1/ha/file-systems/{name}/parameters`: reads Lustre parameters from the MGS and the servers, and
//! sets them.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::{Command, Denied};
use coordinatool_ha_model::file_system::parameters::logs::Logs;
use coordinatool_ha_model::file_system::parameters::{Parameters, Plan, logs, resolve};
use coordinatool_ha_model::file_system::status::TargetState;
use coordinatool_ha_model::file_system::{Role, llog};
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::jobs::order::{JobOrder, ParameterChange};
use coordinatool_ha_model::jobs::task;
use coordinatool_ha_model::jobs::task::Printed;
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, good};
use serde::Deserialize;

use super::commands::{Notes, check_reason, order_with_notes};
use super::{Context, Operator, refusals};
use crate::handle::Manager;

/// The maximum number of configuration logs that are read from the MGS concurrently.
const MAX_CONCURRENT_LOG_READS: usize = 8;
/// The exit code of `lctl` if a log or a parameter does not exist.
const ENOENT: i32 = rustix::io::Errno::NOENT.raw_os_error();

/// The query that selects one parameter by name. Without a name, all parameters are listed.
#[derive(Debug, Deserialize)]
pub struct Selection {
    name: Option<String>,
}

/// `GET /api/v1/ha/file-systems/{name}/parameters`
pub async fn list(
    State(context): State<Context>,
    Path(system): Path<String>,
    Query(only): Query<Selection>,
) -> Result<Response, Problem> {
    let site = Site::of(&context.manager, system).await?;
    let only = only.name.map(|name| site.resolve(&name)).transpose()?;
    let (parameters, names) = site.read(&context.manager, only.as_deref()).await;
    if let Some(name) = &only {
        parameters.knows(name).map_err(|errors| Problem { kind: ErrorKind::NotFound, errors })?;
    }
    Ok(good(StatusCode::OK, parameters.status(&names)))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    name: String,
    /// The member is required, with an explicit null to unset, so that omitting it cannot unset a parameter
    /// by accident.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    #[serde(default)]
    force: bool,
    reason: Option<String>,
    #[serde(default)]
    dry_run: bool,
}

/// `POST /api/v1/ha/file-systems/{name}/parameters`
pub async fn change(
    operator: Operator,
    Path(system): Path<String>,
    bytes: Bytes,
) -> Result<Response, Problem> {
    let Body { name, value, force, reason, dry_run } = body::parse(&bytes)?;
    check_reason(reason.as_deref())?;
    let manager = &operator.0.manager;
    let site = Site::of(manager, system).await?;
    let name = site.resolve(&name)?;
    let (parameters, _) = site.read(manager, Some(&name)).await;
    let Plan { order, notes } = match value {
        Some(value) => parameters.set(&name, &value, force, &site.neighbors).map_err(refusals::problem)?,
        None => parameters.unset(&name, &site.neighbors).map_err(refusals::problem)?,
    };
    let command = Command::Jobs { order: Box::new(JobOrder::Parameter(order)), config: None };
    order_with_notes(&operator, command, reason, dry_run, Notes { after: notes, ..Notes::default() }).await
}

/// The engine's data about a file system that is needed to read or change its parameters.
struct Site {
    system: String,
    /// The other file systems that share its MGS.
    neighbors: Vec<String>,
    mgs: Option<HostId>,
    /// The hosts on which its MDTs and OSTs are mounted.
    servers: BTreeSet<HostId>,
    /// The other hosts that can run these targets, except hosts that run a target of a different MGS.
    standbys: BTreeSet<HostId>,
    unmounted: Vec<String>,
    /// The possible hosts of the `unmounted` targets. If such a host does not respond, it may have a target
    /// mounted.
    hosts_of_unmounted: BTreeSet<HostId>,
    retired: Vec<String>,
    /// The parameter changes, oldest first. They include those of `neighbors`, because a parameter without a
    /// device in its name applies to all file systems of the MGS.
    changes: Vec<ParameterChange>,
}

impl Site {
    async fn of(manager: &Manager, system: String) -> Result<Self, Problem> {
        manager.read(|engine| Self::from_engine(engine, system)).await?
    }

    fn from_engine(engine: &Engine, system: String) -> Result<Self, Problem> {
        let all = &engine.config().file_systems;
        let Some(own) = all.get(&system) else {
            let hint = did_you_mean(&system, all.keys().map(String::as_str));
            return Err(Problem::new(
                ErrorKind::NotFound,
                format!("there is no file system {system} in the configuration{hint}"),
            ));
        };
        let sharing = || all.values().filter(|other| other.mgs.name == own.mgs.name).map(|other| &other.name);
        let mut changes: Vec<_> =
            sharing().filter_map(|name| engine.state().parameters.get(name)).flatten().cloned().collect();
        changes.sort_by_key(|change| change.at);
        let mut targets = engine.file_system_status(own).targets;
        targets.retain(|target| {
            target.role != Role::Mgt && !matches!(target.state, TargetState::New | TargetState::Retired)
        });
        let unmounted = || targets.iter().filter(|target| target.location.is_none());
        let servers: BTreeSet<HostId> = targets.iter().filter_map(|target| target.location.clone()).collect();
        // A host that runs a target of another MGS gets its node-wide values from that MGS.
        let foreign =
            all.values().filter(|other| other.mgs.name != own.mgs.name).flat_map(|other| &other.targets);
        let foreign_servers: BTreeSet<&HostId> =
            foreign.filter_map(|target| engine.target_location(target)).collect();
        let hosts = targets.iter().flat_map(|target| &target.hosts);
        let standbys = hosts.filter(|host| !servers.contains(*host) && !foreign_servers.contains(host));
        Ok(Self {
            standbys: standbys.cloned().collect(),
            neighbors: sharing().filter(|name| **name != system).cloned().collect(),
            mgs: engine.target_location(&own.mgs).cloned(),
            servers,
            unmounted: unmounted().map(|target| target.name.clone()).collect(),
            hosts_of_unmounted: unmounted().flat_map(|target| target.hosts.clone()).collect(),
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
        let logs = self.read_logs(manager, &mut warnings).await;
        let logs = logs.map_err(|why| warnings.push(format!("cannot query the MGS: {why}"))).ok();
        if !self.unmounted.is_empty() {
            warnings
                .push(format!("these targets are not known to be mounted: {}", self.unmounted.join(", ")));
        }
        let mut parameters = Parameters::new(&self.system, logs, self.changes.clone());
        parameters.set_standbys(self.standbys.clone());
        let compared = &self.servers | &self.standbys;
        let names = only.map_or_else(|| parameters.names(), |name| vec![name.to_owned()]);
        if let Some(question) = Parameters::question(&names) {
            for (host, answer) in manager
                .query_all::<Printed>(&compared | &self.hosts_of_unmounted, &task::Query::Lctl(question))
                .await
            {
                if answer.is_ok() && !compared.contains(&host) {
                    continue;
                }
                match values(&host, answer) {
                    Ok(printed) => parameters.answered(&host, &names, &printed),
                    Err(why) => warnings.push(why),
                }
            }
        }
        warnings.into_iter().for_each(|warning| parameters.warn(warning));
        (parameters, names)
    }

    async fn read_logs(&self, manager: &Manager, warnings: &mut Vec<String>) -> Result<Logs, String> {
        let host = self.mgs.as_ref().ok_or("it is not known to be mounted")?;
        let ask = |arguments| lctl(manager.clone(), host.clone(), arguments);
        let (version, listed) =
            tokio::try_join!(ask(vec!["get_param".to_owned(), "version".to_owned()]), ask(llog::list()))?;
        let version =
            logs::version(&version).ok_or_else(|| format!("cannot read the Lustre version of {host}"))?;
        let mut texts = Vec::new();
        for some in logs::wanted(&self.system, version, &listed).chunks(MAX_CONCURRENT_LOG_READS) {
            let asked: Vec<_> = some.iter().map(|log| (log, tokio::spawn(ask(llog::print(log))))).collect();
            for (log, answer) in asked {
                match answer.await.map_err(|error| error.to_string())? {
                    Ok(text) => texts.push((log.clone(), text)),
                    Err(why) if log == llog::PARAMS => return Err(why),
                    Err(why) => warnings.push(format!("cannot read the configuration log {log}: {why}")),
                }
            }
        }
        let mut logs = Logs::read(&self.system, version, &texts);
        self.retired.iter().for_each(|target| logs.pass_over_retired(target));
        Ok(logs)
    }
}

async fn lctl(manager: Manager, host: HostId, arguments: Vec<String>) -> Result<String, String> {
    // The `params` log does not appear in the list of logs, and may not exist.
    let may_be_missing = arguments == llog::print(llog::PARAMS);
    let printed: Printed =
        manager.query(&host, task::Query::Lctl(arguments)).await.map_err(|denied| denied.message)?;
    match printed.code {
        0 => Ok(printed.output),
        ENOENT if may_be_missing => Ok(printed.output),
        _ => Err(failure(&host, &printed)),
    }
}

/// Returns the output of `lctl get_param`. Partial output counts as success, because no server has all
/// parameters and one unreadable parameter does not invalidate the others.
pub(super) fn values(host: &HostId, answer: Result<Printed, Denied>) -> Result<String, String> {
    match answer.map_err(|denied| denied.message)? {
        printed if [0, ENOENT].contains(&printed.code) || !printed.output.is_empty() => Ok(printed.output),
        printed => Err(failure(host, &printed)),
    }
}

fn failure(host: &HostId, Printed { code, errors, .. }: &Printed) -> String {
    format!("{host}: lctl failed with exit code {code}: {}", errors.lines().next_back().unwrap_or_default())
}
