//! `/api/v1/ha/file-systems` and `/api/v1/ha/devices`: what there is, and drafts of what could be. Nothing here changes anything.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query as Asked, State};
use axum::http::StatusCode;
use axum::response::Response;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::Denied;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::file_system::device::{HostSurvey, Survey, Surveys};
use coordinatool_ha_model::file_system::draft::Registered;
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
use crate::handle::Manager;
use crate::reload;

type Answer = Result<Response, Problem>;

/// How long a list waits for a host: it is what people type when one hangs.
const QUICK: Duration = Duration::from_secs(3);

fn parameters<T>(asked: Result<Asked<T>, QueryRejection>) -> Result<T, Problem> {
    asked.map(|Asked(all)| all).map_err(|wrong| Problem::new(ErrorKind::InvalidRequest, wrong.body_text()))
}

/// What may be said with `GET file-systems`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Wanted {
    /// Answer with a [`Listing`].
    warnings: bool,
}

/// `GET /api/v1/ha/file-systems`
pub async fn list(State(context): State<Context>, asked: Result<Asked<Wanted>, QueryRejection>) -> Answer {
    let wanted = parameters(asked)?;
    let listing = listing(&context).await?;
    Ok(if wanted.warnings {
        good(StatusCode::OK, listing)
    } else {
        good(StatusCode::OK, listing.file_systems)
    })
}

/// `GET /api/v1/ha/file-systems/{name}`
pub async fn one(State(context): State<Context>, Path(name): Path<String>) -> Answer {
    let listing = listing(&context).await?;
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

/// What may be said with `GET devices`.
#[derive(Debug, Deserialize)]
pub struct Depth {
    /// `false`: no device is opened, and no host is waited for long.
    signatures: Option<bool>,
}

/// `GET /api/v1/ha/devices`
pub async fn devices(
    State(Context { manager, .. }): State<Context>,
    asked: Result<Asked<Depth>, QueryRejection>,
) -> Answer {
    let signatures = parameters(asked)?.signatures.unwrap_or(true);
    let patience = if signatures { QUERY_TIME } else { QUICK };
    let hosts = surveys(&manager, &manager.config().await?, signatures, patience).await;
    Ok(good(StatusCode::OK, Surveys { hosts }))
}

/// What a draft is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    Devices,
    Mounted,
}

/// What is said with `GET file-systems/{name}/draft`.
#[derive(Debug, Deserialize)]
pub struct Drafting {
    from: Source,
    /// Only for these hosts, with commas between them.
    #[serde(default)]
    hosts: String,
}

/// `GET /api/v1/ha/file-systems/{name}/draft`
pub async fn draft(
    State(context): State<Context>,
    Path(name): Path<String>,
    asked: Result<Asked<Drafting>, QueryRejection>,
) -> Answer {
    let Drafting { from, hosts } = parameters(asked)?;
    let manager = &context.manager;
    check_fsname(&name).map_err(|rule| Problem::new(ErrorKind::InvalidRequest, rule))?;
    let in_force = manager.config().await?;
    let hosts: Vec<HostId> = hosts.split_terminator(',').map(HostId::from).collect();
    if let Some(host) = hosts.iter().find(|host| !in_force.hosts.contains_key(*host)) {
        let hint = did_you_mean(host.as_str(), in_force.hosts.keys().map(HostId::as_str));
        return Err(Problem::new(ErrorKind::NotFound, format!("there is no host {host}{hint}")));
    }
    let config = with_drafts(&context, &in_force).await;
    let config = config.map_err(|errors| Problem { kind: ErrorKind::InvalidConfiguration, errors })?;
    let surveys = surveys(manager, &in_force, from == Source::Devices, QUERY_TIME).await;
    let site = Site { config: &config, surveys: &surveys };
    let log = registered(manager, site, &name).await;
    let doubt =
        log.as_ref().err().map(|why| format!("which targets the MGS has for {name} is not known: {why}"));
    let made = match from {
        Source::Devices => draft::from_devices(site, &name, &hosts, &log.unwrap_or_default()),
        Source::Mounted => draft::from_mounted(site, &name, &log.unwrap_or_default()),
    };
    let mut made = made.map_err(|errors| Problem { kind: ErrorKind::Conflict, errors })?;
    made.warnings.extend(doubt.filter(|_| made.extends || from == Source::Mounted));
    Ok(good(StatusCode::OK, made))
}

/// The targets in the client log of a file system.
async fn registered(manager: &Manager, site: Site<'_>, name: &str) -> Result<Registered, String> {
    let hosts = site.config.file_systems.get(name).map_or(&[][..], |system| &system.mgs.hosts);
    let configured = || site.mounts().find(|mount| mount.is_mgs() && hosts.contains(mount.host));
    let mgs = site.mgs(name).or_else(configured).ok_or("it is not mounted")?;
    let query = Query::Lctl(llog::print(&format!("{name}-client")));
    let printed: Printed = manager.query(mgs.host, query).await.map_err(|denied| denied.message)?;
    if printed.code == 0 { Ok(llog::targets(&printed.output)) } else { Err(printed.errors.trim().to_owned()) }
}

async fn listing(context: &Context) -> Result<Listing, Problem> {
    let manager = &context.manager;
    let in_force = manager.config().await?;
    let (config, surveys) =
        tokio::join!(with_drafts(context, &in_force), surveys(manager, &in_force, false, QUICK));
    let (config, mut warnings) =
        config.map_or_else(|problems| (in_force.clone(), problems), |config| (config, Vec::new()));
    let drafted = config.clone();
    let (known, nid_changes) =
        manager.read(move |engine| (known(engine, &drafted), nid_changes(engine))).await?;
    let site = Site { config: &config, surveys: &surveys };
    let mut file_systems = site.complete(known);
    warnings.extend(site.silences());
    for status in &mut file_systems {
        let is_new = status.targets.iter().all(|target| target.state == TargetState::New);
        if let Some(system) = in_force.file_systems.get(&status.name).filter(|_| !is_new)
            && let Some(mismatch) = nids::mismatch(site, system, nid_changes.get(&status.name).copied())
        {
            status.source = mismatch.source;
            warnings.push(mismatch.warning);
        }
    }
    Ok(Listing { file_systems, warnings })
}

/// The unfinished `fs nids` commands, by file system.
fn nid_changes(engine: &Engine) -> BTreeMap<String, CommandId> {
    let unfinished = |name: &String| Some((name.clone(), plan::unfinished_nid_change(name, engine.state())?));
    engine.config().file_systems.keys().filter_map(unfinished).collect()
}

/// Each file system as it is in force, with the targets that only its file has.
fn known(engine: &Engine, drafted: &Config) -> Vec<FileSystemStatus> {
    let one = |(name, system): (&String, _)| {
        let written = engine.file_system_status(system);
        let Some(in_force) = engine.config().file_systems.get(name).filter(|in_force| ***in_force != *system)
        else {
            return written;
        };
        let mut status = engine.file_system_status(in_force);
        let added =
            written.targets.into_iter().filter(|new| in_force.targets.iter().all(|old| old.name != new.name));
        status.targets.extend(added);
        status
    };
    drafted.file_systems.iter().map(|(name, system)| (name, &**system)).map(one).collect()
}

/// What the files say, and what is in force besides: a successor may have no files.
async fn with_drafts(context: &Context, in_force: &Config) -> Result<Config, Vec<String>> {
    let written = reload::read(&context.config_file).await?.config;
    let mut config = in_force.clone();
    config.file_systems.extend(written.file_systems);
    config.resources.extend(written.resources);
    config.groups.extend(written.groups);
    Ok(config)
}

/// Of all hosts, side by side, in the order of the configuration.
async fn surveys(
    manager: &Manager,
    config: &Config,
    signatures: bool,
    patience: Duration,
) -> Vec<HostSurvey> {
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let hosts = hosts.into_iter().map(|host| host.id.clone());
    let answers = manager.query_all_within::<Survey>(hosts, &Query::Survey { signatures }, patience).await;
    let one = |(host, answer): (_, Result<_, Denied>)| {
        let error = answer.as_ref().err().map(|denied| denied.message.clone());
        HostSurvey { host, survey: answer.ok(), error }
    };
    answers.into_iter().map(one).collect()
}
