//! Translates an operator's command into jobs.

mod site;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::config::suggest::nearest;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::parameters::Setting;
use coordinatool_ha_api::file_system::zfs::pool_key;
use coordinatool_ha_api::ids::{CommandId, HostId, ResourceId};
use coordinatool_ha_api::reasons::join;

pub use self::site::{has_own_stop, starts_with_site};
use super::job::{Fact, Job, JobGoal, Place};
use super::order::{JobOrder, ParameterOrder, Retirement};
use super::task::{Change, OfflineWork, PluginAction};
use crate::command::{Denied, DeniedKind};
use crate::config::{Config, with_ancestors};
use crate::file_system::format::Format;
use crate::file_system::names::parse_target;
use crate::file_system::zfs::attribute::Zpools;
use crate::file_system::zfs::creation::PoolChange;
use crate::file_system::zfs::pool::NewPool;
use crate::file_system::{FileSystem, Target, format};
use crate::state::State;
use crate::storage;

/// The number of distinct values of [`Target::rank`].
const RANKS: u32 = 4;

/// The jobs of a command, and its description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The name of the [`EventKind`] for the history.
    pub event: &'static str,
    /// The file system, target or other object that the command acts on.
    pub object: String,
    /// The description for the command list.
    pub what: String,
    /// Sorted by stage.
    pub jobs: Vec<Job>,
    /// Additional notes for the operator.
    pub notes: Vec<String>,
}

impl Planned {
    fn new(kind: EventKind, object: &str, jobs: Vec<Job>) -> Self {
        let event = kind.as_str();
        let what = format!("{} {object}", event.replace('_', " "));
        Self { event, object: object.to_owned(), what, jobs, notes: Vec::new() }
    }

    fn note(mut self, note: impl Into<Option<String>>) -> Self {
        self.notes.extend(note.into());
        self
    }
}

/// Plans the jobs of a command.
///
/// # Errors
/// Fails if the command names an unknown object or is not possible in the current state.
pub fn plan(order: &JobOrder, config: &Config, state: &State) -> Result<Planned, Denied> {
    let planner = Planner { config, zpools: Zpools::of(config), state };
    let mut planned = match order {
        JobOrder::Create(name) => planner.create_targets(EventKind::FsCreate, planner.system(name)?)?,
        JobOrder::Extend(name) => planner.extend(planner.system(name)?)?,
        JobOrder::Start(name) => {
            Planned::new(EventKind::FsStart, name, planner.start_jobs(planner.created_system(name)?, 0))
        }
        JobOrder::Stop(name) => planner.stop(planner.created_system(name)?),
        JobOrder::Nids { file_system, writeconf } => {
            planner.change_nids(planner.created_system(file_system)?, *writeconf)?
        }
        JobOrder::Retire { target, how } => planner.retire(target, *how)?,
        JobOrder::Check { target, repair } => planner.check(target, *repair)?,
        JobOrder::ShutDownSite { except } => planner.shut_down(except)?,
        JobOrder::StartSite { except } => planner.start(except)?,
        JobOrder::Parameter(order) => change_parameter(planner.created_system(&order.file_system)?, order),
        JobOrder::Plugin { host, action, .. } => planner.plugin_action(host, action)?,
    };

    planned.jobs.sort_by_key(|job| job.stage);
    Ok(planned)
}

/// Returns whether a target still needs a job to put it into service.
pub fn is_new(target: &Target, state: &State) -> bool {
    target.format.is_some() && state.in_service.get(&target.name) != target.storage_id()
}

/// Returns the names of the `zpools` that still need a job to put them into service: those that hold only new
/// targets. The manager does not import such a pool, because another host may be using it.
pub fn new_pools<'a>(config: &'a Config, zpools: &Zpools, state: &State) -> BTreeSet<&'a str> {
    let names = config.zpool_names();
    let mut new: BTreeSet<&str> =
        names.filter(|name| !state.in_service.contains_key(&pool_key(name))).collect();
    for target in config.file_systems.values().flat_map(|system| &system.targets) {
        let Some(name) = config.zpool_name_of(target) else { continue };
        if !new.contains(name) || is_new(target, state) {
            continue;
        }

        // A target that is not new usually shows that its pool exists. The exception is a target without
        // `format` in a pool with `vdevs`, because the administrator may have forgotten `format`.
        if target.format.is_some() || zpools.get(name).is_some_and(|pool| pool.vdevs.is_empty()) {
            new.remove(name);
        }
    }
    new
}

/// Returns the latest `ctool fs nids` command of a file system, if it has not written the new NIDs to all
/// targets and the MGS.
pub fn unfinished_nid_change(system: &str, state: &State) -> Option<CommandId> {
    let (id, command) =
        state.jobs.iter().rfind(|(_, command)| command.jobs.iter().any(|job| writes_nids_of(job, system)))?;

    let mut rewrites = command
        .jobs
        .iter()
        .filter(|job| matches!(job.goal, JobGoal::Changed { change: Change::Offline { .. }, .. }));
    if rewrites.any(|job| !job.is_done()) { Some(*id) } else { None }
}

/// Returns true if a job writes new NIDs to an MDT or OST of a file system. Only `ctool fs nids` has such
/// jobs.
fn writes_nids_of(job: &Job, system: &str) -> bool {
    let JobGoal::Changed { change: Change::Offline { label, work: OfflineWork::Tunefs(_), .. }, .. } =
        &job.goal
    else {
        return false;
    };
    parse_target(label).is_some_and(|(owner, ..)| owner == Some(system))
}

/// Returns the name of the parameter that, when 0, stops all MDTs from creating objects on an OST
/// (`max_create_count_store` in `lustre/osp/lproc_osp.c`).
pub fn create_limit(ost: &Target) -> String {
    format!("osp.{}-osc-MDT*.max_create_count", ost.name)
}

fn conflict<T>(message: String) -> Result<T, Denied> {
    Err(Denied { kind: DeniedKind::Conflict, message })
}

fn unknown<'a>(kind: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> Denied {
    let hint = nearest(name, known).map(|near| format!(" Did you mean {near}?")).unwrap_or_default();
    Denied {
        kind: DeniedKind::NotFound,
        message: format!("There is no {kind} '{name}' in the configuration.{hint}"),
    }
}

/// Returns the stage in which a target stops. MDTs stop before OSTs, so that they do not wait for stopped
/// OSTs to destroy objects. A separate MGS stops last.
fn stop_stage(target: &Target) -> u32 {
    match target.role {
        Role::Mdt if target.rank() > 1 => 0,
        Role::Mdt => 1,
        Role::Ost => 2,
        Role::Mgt => 3,
    }
}

fn lctl_on_host_of(object: &str, stage: u32, target: &Target, arguments: &[&str]) -> Job {
    let change = Change::Lctl(arguments.iter().map(ToString::to_string).collect());
    Job::new(object, stage, JobGoal::Changed { place: Place::Beside(target.resource.clone()), change })
}

fn stop_job(target: &Target, stage: u32) -> Job {
    Job::new(&target.name, stage, JobGoal::Stopped { resource: target.resource.clone(), with_site: false })
}

fn offline_job(target: &Target, stage: u32, work: OfflineWork) -> Result<Job, Denied> {
    let Some(device) = target.device_name() else {
        return conflict(format!(
            "Cannot identify the device of {}: the target has no `serial` in the configuration.",
            target.name
        ));
    };
    let change = Change::Offline { device, label: format::label(target).to_owned(), work };
    Ok(Job::new(
        &target.name,
        stage,
        JobGoal::Changed { place: Place::InPlaceOf(target.resource.clone()), change },
    ))
}

/// Plans a parameter change: the calls on the MGS one after the other, then those on all servers at once.
fn change_parameter(system: &FileSystem, order: &ParameterOrder) -> Planned {
    let Setting { name, value, .. } = &order.setting;

    // A job starts when all jobs of lower stages are done. Each call on the MGS gets a stage of its own, and
    // all calls on the servers share the last stage.
    let mut jobs = Vec::new();
    let mut stage = 0;
    for arguments in &order.on_mgs {
        let on_mgs_host = Place::Beside(system.mgs.resource.clone());
        jobs.push(Job::new(
            name,
            stage,
            JobGoal::Changed { place: on_mgs_host, change: Change::Lctl(arguments.clone()) },
        ));
        stage += 1;
    }
    for (host, arguments) in &order.on_servers {
        let place = Place::Host(host.clone());
        jobs.push(Job::new(name, stage, JobGoal::Changed { place, change: Change::Lctl(arguments.clone()) }));
    }

    // One job records the change in the history when it is done. Use the job of the last call on the MGS. If
    // there is no such call, use the job of the first call on a server.
    if let Some(job) = jobs.get_mut(order.on_mgs.len().saturating_sub(1)) {
        job.then = Some(Fact::Parameter(system.name.clone(), order.setting.clone()));
    }

    match value {
        Some(value) => Planned {
            what: format!("param set {name}={value}"),
            ..Planned::new(EventKind::ParamSet, name, jobs)
        },
        None => Planned::new(EventKind::ParamUnset, name, jobs),
    }
}

/// Describes where and how a new target will be formatted.
fn describe_format(system: &FileSystem, target: &Target) -> Option<String> {
    let format = Format::of(system, target)?;
    let home = target.hosts.first()?;
    let condition = match target.zpool() {
        Some(pool) => format!("on the host of pool {pool}, if the dataset does not exist"),
        None => format!("on {home}, if {} is blank", format.device.serial),
    };
    Some(format!("{condition}: {}", Change::Format(format)))
}

/// Plans the removal of an OST from its file system, following lctl-del_ost(8).
fn remove_ost(system: &FileSystem, ost: &Target, how: Retirement) -> Planned {
    let name = ost.name.as_str();
    let mut jobs = vec![
        lctl_on_host_of(name, 0, &system.mgs, &["conf_param", &format!("{name}.osc.active=0")]),
        Job { then: Some(Fact::Retired), ..stop_job(ost, 1) },
    ];
    if how == Retirement::Delete {
        jobs.push(lctl_on_host_of(name, 2, &system.mgs, &["--device", "MGS", "del_ost", "--target", name]));
    }

    Planned::new(EventKind::FsRemove, name, jobs)
        .note(format!("files that still have objects on {name} will become unreadable"))
        .note("the OST's device is not erased; remove the OST from the configuration afterwards".to_owned())
}

struct Planner<'a> {
    config: &'a Config,
    zpools: Zpools,
    state: &'a State,
}

impl<'a> Planner<'a> {
    fn system(&self, name: &str) -> Result<&'a FileSystem, Denied> {
        let all = &self.config.file_systems;
        all.get(name)
            .map(AsRef::as_ref)
            .ok_or_else(|| unknown("file system", name, all.keys().map(String::as_str)))
    }

    /// Returns a file system that has already been created.
    fn created_system(&self, name: &str) -> Result<&'a FileSystem, Denied> {
        let system = self.system(name)?;
        if self.targets_in_service(system).all(|target| target.role == Role::Mgt) {
            return conflict(format!("{name} has not been created yet; run `ctool fs create {name}`."));
        }
        Ok(system)
    }

    fn targets(&self) -> impl Iterator<Item = (&'a FileSystem, &'a Target)> + use<'a> {
        let systems = self.config.file_systems.values();
        systems.flat_map(|system| system.targets.iter().map(move |target| (&**system, target)))
    }

    fn target(&self, name: &str) -> Result<(&'a FileSystem, &'a Target), Denied> {
        let found = self.targets().find(|(_, target)| target.name == name);
        let found = found
            .ok_or_else(|| unknown("target", name, self.targets().map(|(_, target)| target.name.as_str())))?;
        if is_new(found.1, self.state) {
            return conflict(format!("{name} is not in service."));
        }
        Ok(found)
    }

    /// Returns the targets of a file system that are neither new nor retired.
    fn targets_in_service(&self, system: &'a FileSystem) -> impl Iterator<Item = &'a Target> + use<'a> {
        let state = self.state;
        system.targets.iter().filter(|target| !is_new(target, state) && !state.retired.contains(&target.name))
    }

    fn is_stopped(&self, target: &Target) -> bool {
        self.is_resource_stopped(&target.resource)
    }

    fn is_resource_stopped(&self, id: &ResourceId) -> bool {
        let group = self.config.resources.get(id).map(|resource| &resource.group);
        self.state.stopped.contains(id)
            || group.and_then(|group| self.state.groups.get(group)).is_some_and(|flags| flags.stopped)
    }

    /// Returns the other file systems that share the MGS of `system`.
    fn others_sharing_mgs(&self, system: &'a FileSystem) -> impl Iterator<Item = &'a FileSystem> + use<'a> {
        let all = self.config.file_systems.values().map(AsRef::as_ref);
        all.filter(|other| other.name != system.name && other.mgs.name == system.mgs.name)
    }

    /// Plans the creation of a file system's new targets and their new pools. A target is new if it has
    /// `format: true` and is not in service. Fails if there is no new target. `event` specifies whether the
    /// command is `fs create` or `fs extend`.
    fn create_targets(&self, event: EventKind, system: &FileSystem) -> Result<Planned, Denied> {
        let new: Vec<&Target> = system.targets.iter().filter(|target| is_new(target, self.state)).collect();
        if new.is_empty() {
            return conflict(format!(
                "{} has no new targets: no target with `format: true` is waiting to be created.",
                system.name
            ));
        }
        for mgs in new.iter().filter(|target| target.is_mgs) {
            self.check_is_only_mgs_of_its_hosts(mgs)?;
        }

        // All jobs are in one stage, so that the targets are formatted in parallel. The engine orders their
        // first mounts.
        let jobs =
            new.iter().map(|target| Job::new(&target.name, 0, JobGoal::InService(system.name.clone())));
        let mut planned = Planned::new(event, &system.name, jobs.collect());
        self.add_jobs_for_new_pools(&mut planned, system, &new);

        planned.notes.extend(new.iter().filter_map(|target| describe_format(system, target)));
        if let Some(source) = system.source() {
            planned
                .notes
                .push(format!("mount the file system on clients with: mount -t lustre {source} DIRECTORY"));
        }
        Ok(planned)
    }

    fn check_is_only_mgs_of_its_hosts(&self, mgs: &Target) -> Result<(), Denied> {
        for (_, other) in self.targets() {
            if let Some(host) = mgs.contested_host(other) {
                return conflict(format!(
                    "{} and {} are each an MGS and can both run on {host}, but a server runs only one MGS. \
                     Share one MGS between the file systems (`mgs: NAME`), or give them separate hosts.",
                    mgs.name, other.name
                ));
            }
        }
        Ok(())
    }

    /// Adds a job for each new pool that holds one of the `targets`.
    fn add_jobs_for_new_pools(&self, planned: &mut Planned, system: &FileSystem, targets: &[&Target]) {
        let new = new_pools(self.config, &self.zpools, self.state);
        let names: BTreeSet<&str> =
            targets.iter().filter_map(|target| self.config.zpool_name_of(target)).collect();

        let mut jobs = Vec::new();
        for pool in names.into_iter().filter_map(|name| self.zpools.get(name)) {
            let name = &pool.name;
            if !new.contains(name.as_str()) {
                planned.notes.push(format!("pool {name} is in service, and its disks stay as they are"));
                continue;
            }

            jobs.push(Job::new(pool_key(name), 0, JobGoal::InService(system.name.clone())));
            planned.notes.push(match (NewPool::of(pool), pool.hosts.first()) {
                (Some(wanted), Some(home)) => {
                    format!("on {home}, if all disks are blank: {}", PoolChange::CreatePool(wanted))
                }
                _ => format!(
                    "pool {name} is not created by this command; it must already be imported on one of its \
                     hosts"
                ),
            });
        }
        planned.jobs.splice(..0, jobs);
    }

    fn extend(&self, system: &FileSystem) -> Result<Planned, Denied> {
        self.create_targets(EventKind::FsExtend, self.created_system(&system.name)?)
    }

    /// Returns the jobs that start a file system's targets from stage `first` on, including an MGS that
    /// belongs to another file system.
    fn start_jobs(&self, system: &'a FileSystem, first: u32) -> Vec<Job> {
        let foreign_mgs = Some(&system.mgs).filter(|mgs| !system.targets.contains(mgs));
        foreign_mgs
            .into_iter()
            .chain(self.targets_in_service(system))
            .map(|target| {
                Job::new(&target.name, first + target.rank(), JobGoal::Running(target.resource.clone()))
            })
            .collect()
    }

    fn stop(&self, system: &'a FileSystem) -> Planned {
        // A separate MGT keeps running for another file system that uses it. A combined MGS stops with its
        // MDT.
        let other_user = self.other_user_of_mgs(system);
        let targets: Vec<_> = self
            .targets_in_service(system)
            .filter(|target| other_user.is_none() || target.role != Role::Mgt)
            .collect();
        let jobs = targets.iter().map(|target| stop_job(target, stop_stage(target)));
        let planned = Planned::new(EventKind::FsStop, &system.name, jobs.collect())
            .note(self.note_on_dependents(&targets));

        let Some(other) = other_user else { return planned };
        let fate = if system.mgs.role == Role::Mgt { "keeps running" } else { "is stopped too" };
        planned.note(format!("{} {fate}: it is also the MGS of {}", system.mgs.name, other.name))
    }

    /// Returns another file system that is not stopped, and whose MGS is a target of `system`.
    fn other_user_of_mgs(&self, system: &'a FileSystem) -> Option<&'a FileSystem> {
        if !system.targets.contains(&system.mgs) {
            return None;
        }
        self.others_sharing_mgs(system)
            .find(|other| self.targets_in_service(other).any(|target| !self.is_stopped(target)))
    }

    /// Plans a NID change, following lctl-replace_nids(8) and "Regenerating Lustre Configuration Logs" in the
    /// Lustre manual.
    fn change_nids(&self, system: &'a FileSystem, writeconf: bool) -> Result<Planned, Denied> {
        // A job starts when all jobs of lower stages are done. The stops of the targets come first.
        const WAIT_FOR_NIDS_STAGE: u32 = RANKS;
        const TUNEFS_STAGE: u32 = RANKS + 1;
        const REPLACE_NIDS_STAGE: u32 = RANKS + 2;
        const FIRST_START_STAGE: u32 = RANKS + 3;

        // Stop the file system, and wait until the administrator has configured the new NIDs.
        let targets = self.targets_for_nid_change(system, writeconf)?;
        let mut jobs: Vec<Job> = targets.iter().map(|target| stop_job(target, stop_stage(target))).collect();
        for (host, nids) in &system.nids {
            jobs.push(Job::new(host, WAIT_FOR_NIDS_STAGE, JobGoal::HasNids(nids.clone())));
        }

        // Write the NIDs to each target. With a writeconf, the targets register their NIDs when they start.
        // Without a writeconf, `lctl replace_nids` changes the NIDs in the logs of the MGS.
        for target in &targets {
            let mut arguments = format::new_addresses(system, target);
            if writeconf && target.role != Role::Mgt {
                arguments.push("--writeconf".to_owned());
            }
            jobs.push(offline_job(target, TUNEFS_STAGE, OfflineWork::Tunefs(arguments))?);
        }
        if !writeconf {
            let mdts_and_osts = targets.iter().filter(|target| target.role != Role::Mgt);
            let nids = mdts_and_osts.map(|target| (target.name.clone(), system.nodes(target).join(":")));
            jobs.push(offline_job(
                &system.mgs,
                REPLACE_NIDS_STAGE,
                OfflineWork::ReplaceNids(nids.collect()),
            )?);
        }
        jobs.extend(self.start_jobs(system, FIRST_START_STAGE));

        let mut planned = Planned::new(EventKind::FsNids, &system.name, jobs);
        if writeconf {
            let loss =
                "the MGS regenerates the configuration logs, so pools and conf_param settings are lost";
            planned.notes.push(loss.to_owned());
        }
        let task = "when all targets have stopped, configure the new NIDs on the servers; the command \
                    waits for that";
        Ok(planned
            .note(task.to_owned())
            .note(system.source().map(|source| format!("afterwards, clients must mount {source}"))))
    }

    /// Returns the targets that a NID change rewrites, if the change is possible. An MGT that other file
    /// systems use is left out. New and retired targets are left out too.
    fn targets_for_nid_change(
        &self,
        system: &'a FileSystem,
        writeconf: bool,
    ) -> Result<Vec<&'a Target>, Denied> {
        let is_mgs_shared = self.others_sharing_mgs(system).next().is_some();
        if is_mgs_shared && !writeconf {
            return conflict(format!(
                "{} is the MGS of several file systems, and replace_nids works only while no other file \
                 system uses the MGS; use --writeconf.",
                system.mgs.name
            ));
        }

        // A shared MGT keeps running for the other file systems.
        let targets: Vec<&Target> = self
            .targets_in_service(system)
            .filter(|target| !(is_mgs_shared && target.role == Role::Mgt))
            .collect();

        let mut hosts = targets.iter().copied().chain([&system.mgs]).flat_map(|target| &target.hosts);
        if let Some(host) = hosts.find(|host| !system.nids.contains_key(*host)) {
            return conflict(format!("The configuration of {} has no `nids` for {host}.", system.name));
        }

        // `tunefs.lustre` can change a dataset only while its pool is imported.
        let mut pools = targets.iter().filter_map(|target| self.config.pool_resource(target));
        if let Some(pool) = pools.find(|pool| self.is_resource_stopped(&pool.spec.id)) {
            let pool = &pool.spec.id;
            return conflict(format!("The pool of a target must be imported; run `ctool ha start {pool}`."));
        }
        Ok(targets)
    }

    /// Plans one of the two stages of an OST's retirement.
    fn retire(&self, name: &str, how: Retirement) -> Result<Planned, Denied> {
        let (system, ost) = self.target(name)?;
        if ost.role != Role::Ost {
            return Err(Denied { kind: DeniedKind::Invalid, message: format!("{name} is not an OST.") });
        }
        if !self.targets_in_service(system).any(|other| other.role == Role::Ost && other != ost) {
            return conflict(format!("{name} is the last OST of {}.", system.name));
        }

        if how == Retirement::NoNewObjects {
            return self.stop_new_objects(system, ost);
        }
        if let Some(dependent) = self.dependent_targets(&[ost]).first() {
            return conflict(format!(
                "{dependent} depends on {name}, and would stay stopped with it. Take it out of those `dependents`, \
                 and reload."
            ));
        }
        Ok(remove_ost(system, ost, how))
    }

    /// Returns the names of the other targets that a stop of `stopped` would stop too, except retired ones.
    fn dependent_targets(&self, stopped: &[&Target]) -> Vec<&'a str> {
        let resources = &self.config.resources;
        let stopped: BTreeSet<_> = stopped.iter().map(|target| &target.resource).collect();
        let names: BTreeMap<_, _> =
            self.targets().map(|(_, target)| (&target.resource, target.name.as_str())).collect();

        let mut dependents = Vec::new();
        for (id, _) in resources.iter().filter(|(_, resource)| storage::is_target(&resource.spec)) {
            let name = names.get(id).copied().unwrap_or(id.as_str());
            if !stopped.contains(id)
                && !self.state.retired.contains(name)
                && with_ancestors(self.config, id).any(|id| stopped.contains(id))
            {
                dependents.push(name);
            }
        }
        dependents
    }

    fn note_on_dependents(&self, stopped: &[&Target]) -> Option<String> {
        let dependents = self.dependent_targets(stopped);
        if dependents.is_empty() {
            return None;
        }
        Some(format!(
            "these targets are stopped too, because they depend on one of the others: {}",
            join(&dependents, ", ")
        ))
    }

    fn stop_new_objects(&self, system: &'a FileSystem, ost: &Target) -> Result<Planned, Denied> {
        let name = ost.name.as_str();
        if self.state.retired.contains(name) {
            return conflict(format!("{name} is already retired; remove it from the configuration."));
        }

        let limit = format!("{}=0", create_limit(ost));
        let setting = Setting { name: create_limit(ost), value: Some("0".to_owned()), before: None };
        let then = Some(Fact::Parameter(system.name.clone(), setting));
        let mut jobs =
            vec![Job { then, ..lctl_on_host_of(name, 0, &system.mgs, &["set_param", "-P", &limit]) }];

        // Also set the value directly, because a permanent setting takes a few seconds to reach the MDTs.
        let mdts = self.targets_in_service(system).filter(|target| target.role == Role::Mdt);
        jobs.extend(mdts.map(|mdt| lctl_on_host_of(name, 1, mdt, &["set_param", &limit])));

        Ok(Planned::new(EventKind::FsRetire, name, jobs)
            .note(format!("no new objects will be created on {name}")))
    }

    fn plugin_action(&self, host: &HostId, action: &PluginAction) -> Result<Planned, Denied> {
        // The call only checks that the host is configured.
        self.hosts_except(std::slice::from_ref(host))?;

        let goal =
            JobGoal::Changed { place: Place::Host(host.clone()), change: Change::Plugin(action.clone()) };
        let object = format!("{} of {host}", action.component);
        let what = format!("{} {object}", action.action);
        Ok(Planned {
            what,
            ..Planned::new(EventKind::Storage, host.as_str(), vec![Job::new(object, 0, goal)])
        })
    }

    fn check(&self, name: &str, repair: bool) -> Result<Planned, Denied> {
        let (_, target) = self.target(name)?;
        if let Some(pool) = target.zpool() {
            return conflict(format!(
                "{name} is on ZFS, which has no offline check. Run `zpool scrub {pool}` on the host that has \
                 imported the pool, and read the result with `zpool status {pool}`. The target can keep \
                 running."
            ));
        }
        if !self.is_stopped(target) {
            return conflict(format!(
                "{name} must be stopped first; run `ctool ha stop {}`.",
                target.resource
            ));
        }
        Ok(Planned::new(
            EventKind::FsCheck,
            name,
            vec![offline_job(target, 0, OfflineWork::Check { repair })?],
        ))
    }

    fn hosts_except(&self, except: &[HostId]) -> Result<Vec<&'a HostId>, Denied> {
        let all = &self.config.hosts;
        match except.iter().find(|host| !all.contains_key(*host)) {
            Some(host) => Err(unknown("host", host.as_str(), all.keys().map(HostId::as_str))),
            None => Ok(all.keys().filter(|host| !except.contains(host)).collect()),
        }
    }
}
