//! `/api/v1/ha/file-systems` and `/api/v1/ha/devices`: lists of file systems and devices, and draft
//! configurations. All routes are read-only.
//!
//! A *survey* is an agent's list of the devices, mounted targets and NIDs of its host. The *active*
//! configuration is the one in force, which may differ from the files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_base::error::Result;
use coordinatool_ha_api::file_system::device::{HostSurvey, Surveys};
use coordinatool_ha_api::file_system::status::{FileSystemStatus, Listing, TargetState};
use coordinatool_ha_api::ids::{CommandId, HostId};
use coordinatool_ha_core::engine::AgentQuery;
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::FileSystem;
use coordinatool_ha_model::file_system::device::{DetailedSurvey, MountOptions};
use coordinatool_ha_model::file_system::draft::{PoolLayout, Registered};
use coordinatool_ha_model::file_system::names::check_fsname;
use coordinatool_ha_model::file_system::site::Site;
use coordinatool_ha_model::file_system::{draft, llog, nids};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::task::{ListingQuery, Printed, QUERY_TIME, Query};
use coordinatool_http::envelope::{Problem, success};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiResult;
use super::Context;
use super::sent_files::FilesFromStandby;
use crate::configuration::{blocking, invalid};
use crate::handle::Manager;
use crate::reload;

/// The time that a listing waits for each host. It is short, because administrators request listings when a
/// host hangs.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

fn parameters<T>(query: Result<UrlQuery<T>, QueryRejection>) -> Result<T, Problem> {
    query
        .map(|UrlQuery(all)| all)
        .map_err(|rejection| Problem::new(ErrorKind::InvalidRequest, rejection.body_text()))
}

/// The query parameters of `GET file-systems`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ListQuery {
    /// Respond with a [`Listing`], which includes warnings, instead of a plain array.
    warnings: bool,
}

/// An array of file systems or, if the request has `warnings=true`, an object that also has the warnings.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum FileSystemList {
    Plain(Vec<FileSystemStatus>),
    WithWarnings(Listing),
}

/// `GET /api/v1/ha/file-systems`
pub(super) async fn list(
    State(context): State<Context>,
    sent: FilesFromStandby,
    query: Result<UrlQuery<ListQuery>, QueryRejection>,
) -> ApiResult {
    let query = parameters(query)?;
    let listing = listing(&context, sent).await?;
    let list = if query.warnings {
        FileSystemList::WithWarnings(listing)
    } else {
        FileSystemList::Plain(listing.file_systems)
    };
    Ok(success(StatusCode::OK, list))
}

/// `GET /api/v1/ha/file-systems/{name}`
pub(super) async fn one(
    State(context): State<Context>,
    sent: FilesFromStandby,
    Path(name): Path<String>,
) -> ApiResult {
    let listing = listing(&context, sent).await?;
    let found = listing.find(&name).map_err(|error| Problem {
        kind: ErrorKind::NotFound,
        errors: [vec![error], listing.warnings.clone()].concat(),
    });
    Ok(success(StatusCode::OK, found?))
}

/// `GET /api/v1/ha/service-nodes`
pub(super) async fn service_nodes(State(Context { manager, .. }): State<Context>) -> ApiResult {
    Ok(success(StatusCode::OK, manager.read(Engine::service_nodes).await?))
}

/// The query parameters of `GET devices`.
#[derive(Debug, Deserialize)]
pub(super) struct DevicesQuery {
    /// If `false`, the agents do not open the devices to read their signatures, and the short timeout
    /// applies.
    signatures: Option<bool>,
}

/// `GET /api/v1/ha/devices`
pub(super) async fn devices(
    State(Context { manager, .. }): State<Context>,
    query: Result<UrlQuery<DevicesQuery>, QueryRejection>,
) -> ApiResult {
    let signatures = parameters(query)?.signatures.unwrap_or(true);
    let timeout = if signatures { QUERY_TIME } else { LISTING_TIMEOUT };
    let hosts = surveys(&manager, &manager.config().await?, signatures, timeout).await;
    Ok(success(StatusCode::OK, Surveys { hosts }))
}

/// The data from which a draft is generated: free devices or mounted targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    Devices,
    /// Like `Devices`, with a ZFS pool for each target. An older manager rejects this value, whereas it would
    /// ignore an additional parameter.
    ZfsDevices,
    Mounted,
}

/// The query parameters of `GET file-systems/{name}/draft`.
#[derive(Debug, Deserialize)]
pub(super) struct DraftQuery {
    from: Source,
    /// Restricts the draft to these hosts (comma-separated).
    #[serde(default)]
    hosts: String,
    /// For [`Source::ZfsDevices`]: a [`PoolLayout`].
    #[serde(default)]
    layout: String,
}

impl DraftQuery {
    /// Returns `None` for a draft without new ZFS pools.
    fn pool_layout(&self) -> Result<Option<PoolLayout>, Problem> {
        if self.from != Source::ZfsDevices {
            return Ok(None);
        }
        self.layout
            .parse()
            .map(Some)
            .map_err(|why| Problem::new(ErrorKind::InvalidRequest, format!("layout: {why}")))
    }

    fn hosts(&self, config: &Config) -> Result<Vec<HostId>, Problem> {
        let hosts: Vec<HostId> = self.hosts.split_terminator(',').map(HostId::from).collect();
        if let Some(host) = hosts.iter().find(|host| !config.hosts.contains_key(*host)) {
            let hint = did_you_mean(host.as_str(), config.hosts.keys().map(HostId::as_str));
            return Err(Problem::new(ErrorKind::NotFound, format!("there is no host {host}{hint}")));
        }
        Ok(hosts)
    }
}

/// `GET /api/v1/ha/file-systems/{name}/draft`. Surveys the hosts, and returns a configuration for the file
/// system, made from free devices or from its mounted targets. Writes no file. `sent` has the configuration
/// files of a standby that has forwarded the request.
pub(super) async fn draft(
    State(context): State<Context>,
    Path(name): Path<String>,
    sent: FilesFromStandby,
    query: Result<UrlQuery<DraftQuery>, QueryRejection>,
) -> ApiResult {
    let manager = &context.manager;
    let query = parameters(query)?;
    let layout = query.pool_layout()?;
    check_fsname(&name).map_err(|rule| Problem::new(ErrorKind::InvalidRequest, rule))?;
    let active = manager.config().await?;
    let hosts = query.hosts(&active)?;

    // Other drafts count too, so that two of them do not get the same devices.
    let config = merge_files_into_active_config(&context, sent, &active).await.map_err(invalid)?;

    // Signatures show which devices are free. An import needs only the mounted targets.
    let is_import = query.from == Source::Mounted;
    let survey_query = Query::Survey { signatures: !is_import }.into();
    let (surveys, mount_options) = run_surveys(manager, &active, &survey_query, QUERY_TIME).await;

    // The MGS also lists targets that are not mounted. Their indexes are taken, and an import warns of them.
    let site = Site { config: &config, surveys: &surveys };
    let (registered, mgs_error) = match registered_targets(manager, site, &name).await {
        Ok(registered) => (registered, None),
        Err(error) => (Registered::default(), Some(error)),
    };

    let draft = match &layout {
        _ if is_import => draft::from_mounted_with_options(site, &name, &registered, &mount_options),
        Some(layout) => draft::from_devices_on_zfs(site, &name, &hosts, &registered, layout),
        None => draft::from_devices(site, &name, &hosts, &registered),
    };
    let mut draft = draft.map_err(|errors| Problem { kind: ErrorKind::Conflict, errors })?;

    // A new file system has no log on the MGS yet, so the error matters only for an existing one.
    if let Some(error) = mgs_error
        && (draft.extends || is_import)
    {
        draft.warnings.push(format!("cannot read the registered targets of {name} from the MGS: {error}"));
    }
    Ok(success(StatusCode::OK, draft))
}

/// Returns the targets that are listed in the file system's client log on the MGS.
async fn registered_targets(manager: &Manager, site: Site<'_>, name: &str) -> Result<Registered> {
    let mgs_hosts = site.config.file_systems.get(name).map_or(&[][..], |system| &system.mgs.hosts);
    let mgs = site
        .mgs(name)
        .or_else(|| site.mounts().find(|mount| mount.is_mgs() && mgs_hosts.contains(mount.host)))
        .ok_or("the MGS is not mounted")?;

    let query = Query::Lctl(llog::print(&format!("{name}-client")));
    let printed: Printed = manager.query(mgs.host, query).await.map_err(|denied| denied.message)?;
    if printed.code != 0 {
        return Err(printed.errors.trim().into());
    }
    Ok(llog::targets(&printed.output))
}

/// Lists the file systems that are configured, drafted in the files, or only mounted on a host. A host that
/// does not respond within `LISTING_TIMEOUT` becomes a warning. If a standby has forwarded the request,
/// `sent` has its configuration files, which are used instead of the leader's.
async fn listing(context: &Context, sent: FilesFromStandby) -> Result<Listing, Problem> {
    let manager = &context.manager;
    let active = manager.config().await?;

    // Skip the pools. `zpool` blocks while a pool is being imported, for example in a failover, which is when
    // a listing is most needed. The survey then reports the disks of pools as unused. That is harmless,
    // because the listing does not show whether a device is in use.
    let query = AgentQuery::Listing(ListingQuery::Survey { signatures: false, skip_pools: true });
    let (merged, (surveys, _)) = tokio::join!(
        merge_files_into_active_config(context, sent, &active),
        run_surveys(manager, &active, &query, LISTING_TIMEOUT)
    );

    // Invalid files must not prevent the listing of the active configuration.
    let (config, mut warnings) = match merged {
        Ok(config) => (config, Vec::new()),
        Err(problems) => (active.clone(), problems),
    };

    let drafted = config.clone();
    let (configured, unfinished_nid_changes) = manager
        .read(move |engine| (configured_file_systems(engine, &drafted), unfinished_nid_changes(engine)))
        .await?;
    let site = Site { config: &config, surveys: &surveys };
    let mut file_systems = site.add_unconfigured_mounts(configured);
    warnings.extend(site.unresponsive_host_warnings());

    // Report the NIDs that are in effect, because clients need those. While the NIDs are being changed, they
    // differ from the configured ones. Skip a file system that has not been created yet.
    for status in &mut file_systems {
        let is_new = status.targets.iter().all(|target| target.state == TargetState::New);
        let unfinished_change = unfinished_nid_changes.get(&status.name).copied();
        if !is_new
            && let Some(system) = active.file_systems.get(&status.name)
            && let Some(mismatch) = nids::mismatch(site, system, unfinished_change)
        {
            status.source = mismatch.source;
            warnings.push(mismatch.warning);
        }
    }
    Ok(Listing { file_systems, warnings })
}

/// Returns the unfinished `fs nids` commands, by file system.
fn unfinished_nid_changes(engine: &Engine) -> BTreeMap<String, CommandId> {
    let names = engine.config().file_systems.keys();
    names
        .filter_map(|name| Some((name.clone(), plan::unfinished_nid_change(name, engine.state())?)))
        .collect()
}

/// Returns the status of each file system in the active configuration, plus the targets and file systems that
/// exist only in the files on disk.
fn configured_file_systems(engine: &Engine, drafted: &Config) -> Vec<FileSystemStatus> {
    drafted
        .file_systems
        .iter()
        .map(|(name, system)| status_with_drafted_targets(engine, name, system))
        .collect()
}

fn status_with_drafted_targets(engine: &Engine, name: &str, drafted: &FileSystem) -> FileSystemStatus {
    let drafted_status = engine.file_system_status(drafted);
    let active = match engine.config().file_systems.get(name) {
        Some(active) if **active != *drafted => active,
        _ => return drafted_status,
    };

    let mut status = engine.file_system_status(active);
    let added = drafted_status
        .targets
        .into_iter()
        .filter(|new| active.targets.iter().all(|old| old.name != new.name));
    status.targets.extend(added);
    status
}

/// Returns the active configuration plus the drafts: the file systems, resources and groups that so far exist
/// only in the files. The files alone are not enough, because a manager that took over may not have all of
/// them. They are the files of the standby that has forwarded the request, or else this manager's own.
pub(super) async fn merge_files_into_active_config(
    context: &Context,
    FilesFromStandby(sent): FilesFromStandby,
    active: &Config,
) -> Result<Config, Vec<String>> {
    let from_files = match sent {
        Some(sent) => {
            blocking(move || sent.config().map_err(invalid)).await.map_err(|problem| problem.errors)?
        }
        None => reload::read(&context.config_file).await?.config,
    };

    let mut config = active.clone();
    config.file_systems.extend(from_files.file_systems);
    config.resources.extend(from_files.resources);
    config.groups.extend(from_files.groups);

    // A pool's disks are recorded in the resource that imports it. If the files have replaced that resource
    // with one that lacks them, put them back, so that no draft offers those disks as free.
    for pool in active.zpools() {
        if config.zpool(&pool.name).is_none()
            && let Some(importer) = config.resources.get_mut(pool.name.as_str())
        {
            pool.attach_to(&mut Arc::make_mut(importer).spec);
        }
    }
    Ok(config)
}

/// Surveys all hosts concurrently, and returns the results in configuration order.
pub(super) async fn surveys(
    manager: &Manager,
    config: &Config,
    signatures: bool,
    timeout: Duration,
) -> Vec<HostSurvey> {
    run_surveys(manager, config, &Query::Survey { signatures }.into(), timeout).await.0
}

/// Sends `query` to all hosts, and returns their surveys in configuration order. The second result has the
/// mount options of the hosts whose agents report them.
async fn run_surveys(
    manager: &Manager,
    config: &Config,
    query: &AgentQuery,
    timeout: Duration,
) -> (Vec<HostSurvey>, BTreeMap<HostId, MountOptions>) {
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let hosts = hosts.into_iter().map(|host| host.id.clone());
    let results = manager.query_all_within::<DetailedSurvey>(hosts, query, timeout).await;

    let mut surveys = Vec::new();
    let mut options_by_host = BTreeMap::new();
    for (host, result) in results {
        surveys.push(match result {
            Ok(DetailedSurvey { survey, mount_options }) => {
                options_by_host.extend(mount_options.map(|options| (host.clone(), options)));
                HostSurvey { host, survey: Some(survey), error: None }
            }
            Err(denied) => HostSurvey { host, survey: None, error: Some(denied.message) },
        });
    }
    (surveys, options_by_host)
}
