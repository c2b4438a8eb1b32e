//! Brings a ZFS pool into service, and finds the host on which a job can work on one of its datasets.
//!
//! ```text
//!   blank disks ── zpool create ──▶ imported ── partners read the partition tables ──▶ in service
//! ```
//!
//! A pool without `vdevs` must be imported already. The manager does not import it, because the resource
//! agent would force the import, and nothing shows yet that `multihost` would stop it.
//!
//! No function here blocks. One that cannot finish yet returns `JobHalt::Waits`, and is called again in the
//! next pass over the jobs. `JobHalt::Fails` ends the job. The *importer* of a pool is the host that has
//! imported it, and its *partners* are its failover hosts.

use std::sync::Arc;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::file_system::zfs::pool_key;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::file_system::Target;
use coordinatool_ha_model::file_system::zfs::creation::{self, MemberContent, PoolChange, PoolCondition};
use coordinatool_ha_model::file_system::zfs::imports::{Imports, check_unique_hostids};
use coordinatool_ha_model::file_system::zfs::pool::{NewPool, Zpool};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::state::JobRecord;

use super::JobContext;
use super::new_targets::{MAX_FORMAT_ATTEMPTS, check_failed_steps};
use super::proofs::Partitions;
use crate::engine::machine::Engine;
use crate::engine::parts::jobs::JobHalt;

/// The job of a pool may take one successful step per host, plus this many. The extra steps allow for steps
/// that are repeated after a crash.
const SPARE_STEPS: usize = 4;

/// The job of a pool.
impl Engine {
    /// Takes the next step for a new pool: creates it if it has `vdevs`, checks its multi-mount protection,
    /// and records it as in service. Returns `Ok` only in a later call, once the pool's resource is running.
    pub(super) fn put_pool_into_service(&mut self, context: &JobContext, name: &str) -> Result<(), JobHalt> {
        let Some(pool) = self.zpools.get(name).cloned() else {
            return Err(JobHalt::Fails(JobFailure::PoolNotConfigured { pool: name.to_owned() }));
        };
        if !self.groups.is_not_in_service(&name.into()) {
            return self.await_running(&name.into());
        }

        self.await_no_step_on_device(context, &pool_key(name))?;
        let importer = self.find_importer(context, &pool)?;
        // Only a pool with `vdevs` can be created. This waits until the pool exists.
        if let Some(wanted) = NewPool::of(&pool) {
            self.create_pool(context, &pool, &wanted, importer.as_ref())?;
        }
        let Some(importer) = importer else {
            let all = self.check_hosts_of_pool(context, &pool.hosts)?;
            return Err(JobHalt::Fails(JobFailure::PoolNotImported {
                pool: name.to_owned(),
                owner: all.iter().find_map(|(_, imports)| imports.owners.get(name).cloned()),
                hosts: pool.hosts.clone(),
            }));
        };
        self.check_pool_is_protected(context, name, &importer, &pool.hosts)?;

        // Once the pool is in service, the manager acts on the pool's group, and its probes find that the
        // pool is already imported. A pool has no serial, so its name is stored instead.
        self.record_event(context.now, EventKind::InService, name, Some(&importer), None);
        self.record_job(JobRecord::InService { target: pool_key(name), serial: name.to_owned() });
        self.forget_earlier_stop(&name.into());
        self.update_held_groups(context.now);
        self.schedule_job_pass(context.now);
        Err(JobHalt::Waits(JobWait::PoolStarting))
    }

    /// Takes the next step to create a pool. Returns `Ok` once it is imported, and all its hosts can find it.
    /// The pool is created on its first host. `importer` is the host that has imported a pool of this name,
    /// if any.
    fn create_pool(
        &mut self,
        context: &JobContext,
        pool: &Zpool,
        wanted: &NewPool,
        importer: Option<&HostId>,
    ) -> Result<(), JobHalt> {
        let Some(home) = pool.hosts.first() else { return Ok(()) };
        for disk in &wanted.disks {
            self.await_no_step_on_device(context, &disk.serial)?;
        }

        let members = self.await_pool_members(context, home, wanted)?;
        // Decide from the state of the disks whether to create the pool, and whose partitions they may have.
        let partitions = match (creation::examine(&members), importer) {
            (PoolCondition::Refused(why), _) => {
                return Err(JobHalt::Fails(JobFailure::DeviceRefused { host: home.clone(), why }));
            }
            (PoolCondition::Created, Some(_)) => {
                return self.await_pool_on_partners(context, pool, wanted, &members);
            }
            (PoolCondition::Blank, None) => {
                self.check_partners_see_blank_disks(context, pool, wanted)?;
                Partitions::AreForeign
            }
            // An earlier `zpool create` has written to the disks, but has left no usable pool. Repeat it.
            (PoolCondition::Interrupted | PoolCondition::Created, None) => Partitions::MayBeOwn,
            (PoolCondition::Interrupted, Some(importer)) if importer == home => Partitions::MayBeOwn,
            (PoolCondition::Blank | PoolCondition::Interrupted, Some(importer)) => {
                return Err(JobHalt::Fails(JobFailure::PoolExists { host: importer.clone() }));
            }
        };

        check_pool_step_limits(context, pool)?;
        let resource = ResourceId::from(pool.name.as_str());
        self.await_usable_host(&resource, home)?;
        self.await_pool_disks_unused(context, &resource, &wanted.disks, home, partitions)?;
        self.send_pool_step_if_allowed(context, home, &PoolChange::CreatePool(wanted.clone()))
    }

    fn check_partners_see_blank_disks(
        &mut self,
        context: &JobContext,
        pool: &Zpool,
        wanted: &NewPool,
    ) -> Result<(), JobHalt> {
        for host in pool.hosts.iter().skip(1) {
            if !self.hosts.is_up(host) {
                continue;
            }

            let members = self.await_pool_members(context, host, wanted)?;
            if let Some(why) = members.iter().find_map(creation::Member::why_not_blank) {
                return Err(JobHalt::Fails(JobFailure::DeviceRefused { host: host.clone(), why }));
            }
        }
        Ok(())
    }

    /// Makes sure that each failover host finds the disks of a created pool as its home host does. A host
    /// that is off reads the partition tables when it boots. `at_home` is the home host's report on those
    /// disks. A call sends at most one step, which makes a host read the partition tables again.
    fn await_pool_on_partners(
        &mut self,
        context: &JobContext,
        pool: &Zpool,
        wanted: &NewPool,
        at_home: &[creation::Member],
    ) -> Result<(), JobHalt> {
        let failover_hosts = pool.hosts.iter().skip(1);
        for host in failover_hosts {
            if !self.hosts.is_up(host) {
                self.await_off_proof(context.now, host, context.proofs_since)?;
                continue;
            }

            let members = self.await_pool_members(context, host, wanted)?;
            for (member, at_home) in members.iter().zip(at_home) {
                // The disk may have been replaced since the pool was created.
                let is_pool_member =
                    matches!(at_home.content, MemberContent::Labelled | MemberContent::Prepared);
                if !is_pool_member {
                    continue;
                }

                match &member.content {
                    MemberContent::UnreadPartitions => {
                        check_pool_step_limits(context, pool)?;
                        let change = PoolChange::RereadPartitions(wanted.clone());
                        return self.send_pool_step_if_allowed(context, host, &change);
                    }
                    MemberContent::Unusable(why) => {
                        return Err(JobHalt::Fails(JobFailure::DeviceRefused {
                            host: host.clone(),
                            why: why.clone(),
                        }));
                    }
                    content if *content == at_home.content => {}
                    // This host sees other content, so it may have a different disk. For example, the local
                    // disks of cloned virtual machines share a serial.
                    _ => {
                        return Err(JobHalt::Fails(JobFailure::PoolNotVisible {
                            host: host.clone(),
                            path: member.path.clone(),
                        }));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that each host is off or has a unique hostid. Returns each connected host with its report on
    /// imported pools.
    fn check_hosts_of_pool<'a>(
        &mut self,
        context: &JobContext,
        hosts: &'a [HostId],
    ) -> Result<Vec<(&'a HostId, Arc<Imports>)>, JobHalt> {
        let mut all = Vec::new();
        for host in hosts {
            if self.hosts.is_up(host) {
                all.push((host, self.await_pool_imports(context, host)?));
            } else {
                self.await_off_proof(context.now, host, context.proofs_since)?;
            }
        }

        check_unique_hostids(all.iter().map(|(host, imports)| (*host, &**imports)))
            .map_err(|error| JobHalt::Fails(error.into()))?;
        Ok(all)
    }

    /// Returns the host that has imported a pool, if there is one.
    fn find_importer(&mut self, context: &JobContext, pool: &Zpool) -> Result<Option<HostId>, JobHalt> {
        let all = self.check_hosts_of_pool(context, &pool.hosts)?;
        let mut importers = all.iter().filter(|(_, imports)| imports.pools.contains_key(&pool.name));
        match (importers.next(), importers.next()) {
            (Some((one, _)), Some((other, _))) => Err(JobHalt::Fails(JobFailure::PoolImportedTwice {
                first: (*one).clone(),
                second: (*other).clone(),
            })),
            (first, _) => Ok(first.map(|(host, _)| (*host).clone())),
        }
    }

    /// Checks that a pool that can fail over has `multihost`, and is in no cache file.
    fn check_pool_is_protected(
        &mut self,
        context: &JobContext,
        pool: &str,
        importer: &HostId,
        hosts: &[HostId],
    ) -> Result<(), JobHalt> {
        match self.await_pool_imports(context, importer)?.pools.get(pool) {
            Some(_) if hosts.len() == 1 => Ok(()),
            Some(imported) => {
                imported.check_protection(pool, importer).map_err(|error| JobHalt::Fails(error.into()))
            }
            None => Err(JobHalt::Waits(JobWait::PoolNotImported {
                pool: pool.to_owned(),
                host: importer.clone(),
            })),
        }
    }
}

/// Jobs on datasets.
impl Engine {
    /// Waits until the resource `pool` is running and no member of its group is starting or stopping, and
    /// returns its host. Fails if the pool cannot be expected to start.
    pub(super) fn await_pool(&self, pool: &ResourceId) -> Result<HostId, JobHalt> {
        // If the pool is not in service, wait only while a job is putting it into service. Otherwise fail.
        if self.groups.is_not_in_service(pool) {
            let key = pool_key(pool.as_str());
            if self.view().objects_with_open_jobs().any(|(object, _)| object == key) {
                return Err(JobHalt::Waits(JobWait::PoolNotInService { pool: pool.to_string() }));
            }
            return Err(JobHalt::Fails(JobFailure::PoolNotInService { pool: pool.to_string() }));
        }

        let group = self.group_for_job(pool)?;
        if self.view().group_flags(&group).stopped || self.view().is_kept_stopped(pool) {
            return Err(JobHalt::Fails(JobFailure::PoolStopped { pool: pool.clone() }));
        }

        // The manager starts nothing in a group while a step works on it. So let the pool's other targets
        // start first.
        let phase = self.groups.get(&group).map(|entry| entry.phase);
        match self.resources.running_on(pool) {
            Some(host) if matches!(phase, Some(Phase::Running | Phase::Partial)) => Ok(host.clone()),
            Some(_) => Err(JobHalt::Waits(JobWait::Group { activity: self.view().group_activity(&group) })),
            None => {
                // The pool is not running. `await_running` decides whether the job waits for the pool or
                // fails.
                self.await_running(pool)?;
                Err(JobHalt::Waits(JobWait::Group { activity: self.view().group_activity(&group) }))
            }
        }
    }

    /// Checks the pool of a target before its dataset is created on `host`. An earlier check by the pool's
    /// job is not enough: the pool may have entered service without a job, or may have changed since then.
    pub(super) fn check_pool_of(
        &mut self,
        context: &JobContext,
        target: &Target,
        host: &HostId,
    ) -> Result<(), JobHalt> {
        let Some(pool) = target.zpool() else { return Ok(()) };
        self.check_hosts_of_pool(context, &target.hosts)?;
        self.check_pool_is_protected(context, pool, host, &target.hosts)
    }

    /// Returns the resources of the pools and datasets that are not in service.
    pub(super) fn new_zfs_resources(&self) -> impl Iterator<Item = ResourceId> {
        let pools =
            plan::new_pools(&self.config, &self.zpools, &self.state).into_iter().map(ResourceId::from);
        let datasets = self.targets().filter(|target| target.zpool().is_some());
        let new = datasets.filter(|target| plan::is_new(target, &self.state));
        pools.chain(new.map(|target| target.resource.clone()))
    }
}

/// Fails the job of a pool if a step has failed, or if its steps have no effect.
fn check_pool_step_limits(context: &JobContext, pool: &Zpool) -> Result<(), JobHalt> {
    check_failed_steps(context, MAX_FORMAT_ATTEMPTS)?;

    let successes = context.step_results.iter().filter(|end| end.outcome.succeeded()).count();
    if successes >= pool.hosts.len() + SPARE_STEPS {
        return Err(JobHalt::Fails(JobFailure::PoolDisksUnchanged));
    }
    Ok(())
}
