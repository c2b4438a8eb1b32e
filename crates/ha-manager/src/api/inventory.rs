//! `/api/v1/ha/file-systems` and `/api/v1/ha/devices`: lists of file systems and devices, and draft
//! configurations. All routes are read-only.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::Denied;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::device::{HostSurvey, Survey, Surveys};
use coordinatool_ha_model::file_system::draft::{PoolLayout, Registered};
use coordinatool_ha_model::file_system::names::check_fsname;
use coordinatool_ha_model::file_system::site::Site;
use coordinatool_ha_model::file_system::status::{FileSystemStatus, Listing, TargetState};
use coordinatool_ha_model::file_system::{draft, llog, nids};
use coordinatool_ha_model::ids::{CommandId, HostId};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::task::{Printed, QUERY_TIME, Query};
use coordinatool_http::envelope::{Problem, good};
use serde::Deserialize;

use super::Context;
use super::sent_files::Sent;
use crate::configuration::{blocking, invalid};
use crate::handle::Manager;
use crate::reload;

type Answer = Result<Response, Problem>;

/// The time that a listing waits for each host. It is short, because administrators request listings when a
/// host hangs.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

fn parameters<T>(asked: Result<UrlQuery<T>, QueryRejection>) -> Result<T, Problem> {
    asked.map(|UrlQuery(all)| all).map_err(|wrong| Problem::new(ErrorKind::InvalidRequest, wrong.body_text()))
}

/// The query parameters of `GET file-systems`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Wanted {
    /// Respond with a [`Listing`], which includes warnings, instead of a plain array.
    warnings: bool,
}

/// `GET /api/v1/ha/file-systems`
pub async fn list(
    State(context): State<Context>,
    sent: Sent,
    asked: Result<UrlQuery<Wanted>, QueryRejection>,
) -> Answer {
    let wanted = parameters(asked)?;
    let listing = listing(&context, sent).await?;
    Ok(if wanted.warnings {
        good(StatusCode::OK, listing)
    } else {
        good(StatusCode::OK, listing.file_systems)
    })
}

/// `GET /api/v1/ha/file-systems/{name}`
pub async fn one(State(context): State<Context>, sent: Sent, Path(name): Path<String>) -> Answer {
    let listing = listing(&context, sent).await?;
    let found = listing.find(&name).map_err(|error| Problem {
        kind: ErrorKind::NotFound,
        errors: [vec![error], listing.warnings.clone()].concat(),
    });
    Ok(good(StatusCode::OK, found?))
}

/// `GET /api/v1/ha/service-nodes`
pub async fn service_nodes(State(Context { manager, .. }): State<Context>) -> Answer {
    Ok(good(StatusCode::OK, manager.read(Engine::service_nodes).await?))
}

/// The query parameters of `GET devices`.
#[derive(Debug, Deserialize)]
pub struct Depth {
    /// If `false`, the agents do not open the devices to read their signatures, and the short timeout
    /// applies.
    signatures: Option<bool>,
}

/// `GET /api/v1/ha/devices`
pub async fn devices(
    State(Context { manager, .. }): State<Context>,
    asked: Result<UrlQuery<Depth>, QueryRejection>,
) -> Answer {
    let signatures = parameters(asked)?.signatures.unwrap_or(true);
    let timeout = if signatures { QUERY_TIME } else { LISTING_TIMEOUT };
    let hosts = surveys(&manager, &manager.config().await?, signatures, timeout).await;
    Ok(good(StatusCode::OK, Surveys { hosts }))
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
pub struct Drafting {
    from: Source,
    /// Restricts the draft to these hosts (comma-separated).
    #[serde(default)]
    hosts: String,
    /// For [`Source::ZfsDevices`]: a [`PoolLayout`].
    #[serde(default)]
    layout: String,
}

/// `GET /api/v1/ha/file-systems/{name}/draft`
pub async fn draft(
    State(context): State<Context>,
    Path(name): Path<String>,
    sent: Sent,
    asked: Result<UrlQuery<Drafting>, QueryRejection>,
) -> Answer {
    let Drafting { from, hosts, layout } = parameters(asked)?;
    let layout = match from {
        Source::ZfsDevices => Some(
            layout
                .parse::<PoolLayout>()
                .map_err(|why| Problem::new(ErrorKind::InvalidRequest, format!("layout: {why}")))?,
        ),
        Source::Devices | Source::Mounted => None,
    };
    let manager = &context.manager;
    check_fsname(&name).map_err(|rule| Problem::new(ErrorKind::InvalidRequest, rule))?;
    let active = manager.config().await?;
    let hosts: Vec<HostId> = hosts.split_terminator(',').map(HostId::from).collect();
    if let Some(host) = hosts.iter().find(|host| !active.hosts.contains_key(*host)) {
        let hint = did_you_mean(host.as_str(), active.hosts.keys().map(HostId::as_str));
        return Err(Problem::new(ErrorKind::NotFound, format!("there is no host {host}{hint}")));
    }
    let config = with_drafts(&context, sent, &active).await;
    let config = config.map_err(|errors| Problem { kind: ErrorKind::InvalidConfiguration, errors })?;
    let surveys = surveys(manager, &active, from != Source::Mounted, QUERY_TIME).await;
    let site = Site { config: &config, surveys: &surveys };
    let log = registered(manager, site, &name).await;
    let log_warning = log
        .as_ref()
        .err()
        .map(|why| format!("cannot read the registered targets of {name} from the MGS: {why}"));
    let log = log.unwrap_or_default();
    let made = match (from, &layout) {
        (Source::Mounted, _) => draft::from_mounted(site, &name, &log),
        (_, Some(layout)) => draft::from_devices_on_zfs(site, &name, &hosts, &log, layout),
        (_, None) => draft::from_devices(site, &name, &hosts, &log),
    };
    let mut made = made.map_err(|errors| Problem { kind: ErrorKind::Conflict, errors })?;
    made.warnings.extend(log_warning.filter(|_| made.extends || from == Source::Mounted));
    Ok(good(StatusCode::OK, made))
}

/// Returns the targets that are listed in the file system's client log on the MGS.
async fn registered(manager: &Manager, site: Site<'_>, name: &str) -> Result<Registered, String> {
    let hosts = site.config.file_systems.get(name).map_or(&[][..], |system| &system.mgs.hosts);
    let configured = || site.mounts().find(|mount| mount.is_mgs() && hosts.contains(mount.host));
    let mgs = site.mgs(name).or_else(configured).ok_or("the MGS is not mounted")?;
    let query = Query::Lctl(llog::print(&format!("{name}-client")));
    let printed: Printed = manager.query(mgs.host, query).await.map_err(|denied| denied.message)?;
    if printed.code == 0 { Ok(llog::targets(&printed.output)) } else { Err(printed.errors.trim().to_owned()) }
}

async fn listing(context: &Context, sent: Sent) -> Result<Listing, Problem> {
    let manager = &context.manager;
    let active = manager.config().await?;
    let (config, surveys) =
        tokio::join!(with_drafts(context, sent, &active), surveys(manager, &active, false, LISTING_TIMEOUT));
    let (config, mut warnings) =
        config.map_or_else(|problems| (active.clone(), problems), |config| (config, Vec::new()));
    let drafted = config.clone();
    let (known, nid_changes) =
        manager.read(move |engine| (known(engine, &drafted), nid_changes(engine))).await?;
    let site = Site { config: &config, surveys: &surveys };
    let mut file_systems = site.complete(known);
    warnings.extend(site.silences());
    for status in &mut file_systems {
        let is_new = status.targets.iter().all(|target| target.state == TargetState::New);
        if let Some(system) = active.file_systems.get(&status.name).filter(|_| !is_new)
            && let Some(mismatch) = nids::mismatch(site, system, nid_changes.get(&status.name).copied())
        {
            status.source = mismatch.source;
            warnings.push(mismatch.warning);
        }
    }
    Ok(Listing { file_systems, warnings })
}

/// Returns the unfinished `fs nids` commands, by file system.
fn nid_changes(engine: &Engine) -> BTreeMap<String, CommandId> {
    let unfinished = |name: &String| Some((name.clone(), plan::unfinished_nid_change(name, engine.state())?));
    engine.config().file_systems.keys().filter_map(unfinished).collect()
}

/// Returns the status of each file system in the active configuration, plus the targets and file systems that
/// exist only in the files on disk.
fn known(engine: &Engine, drafted: &Config) -> Vec<FileSystemStatus> {
    let one = |(name, system): (&String, _)| {
        let written = engine.file_system_status(system);
        let Some(active) = engine.config().file_systems.get(name).filter(|active| ***active != *system)
        else {
            return written;
        };
        let mut status = engine.file_system_status(active);
        let added =
            written.targets.into_iter().filter(|new| active.targets.iter().all(|old| old.name != new.name));
        status.targets.extend(added);
        status
    };
    drafted.file_systems.iter().map(|(name, system)| (name, &**system)).map(one).collect()
}

/// Merges the configuration files into the active configuration. The files alone are not enough, because a
/// manager that took over may not have all of them.
pub(super) async fn with_drafts(
    context: &Context,
    Sent(sent): Sent,
    active: &Config,
) -> Result<Config, Vec<String>> {
    let written = match sent {
        Some(sent) => {
            blocking(move || sent.config().map_err(invalid)).await.map_err(|problem| problem.errors)?
        }
        None => reload::read(&context.config_file).await?.config,
    };
    let mut config = active.clone();
    config.file_systems.extend(written.file_systems);
    config.resources.extend(written.resources);
    config.groups.extend(written.groups);
    Ok(config)
}

/// Surveys all hosts concurrently, and returns the results in configuration order.
pub(super) async fn surveys(
    manager: &Manager,
    config: &Config,
    signatures: bool,
    timeout: Duration,
) -> Vec<HostSurvey> {
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let hosts = hosts.into_iter().map(|host| host.id.clone());
    let answers = manager.query_all_within::<Survey>(hosts, &Query::Survey { signatures }, timeout).await;
    let one = |(host, answer): (_, Result<_, Denied>)| {
        let error = answer.as_ref().err().map(|denied| denied.message.clone());
        HostSurvey { host, survey: answer.ok(), error }
    };
    answers.into_iter().map(one).collect()
}
