//! Brings a new target from a blank device into service. The condition of the device, as reported by the home
//! host, decides the next step. For a ZFS dataset, the host that has imported its pool takes the place of the
//! home host.
//!
//! ```text
//!   blank, unused ── format ──▶ formatted ── first mount ──▶ registered ──▶ in service
//! ```
//!
//! No function here blocks. One that cannot finish yet returns `JobHalt::Waits`, and is called again in the
//! next pass over the jobs. `JobHalt::Fails` ends the job. The *partners* of a target are its failover hosts.

use std::time::Duration;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use coordinatool_ha_api::status::{HostState, Phase};
use coordinatool_ha_model::file_system::format::{Condition, Format};
use coordinatool_ha_model::file_system::names::is_same_nid;
use coordinatool_ha_model::file_system::{FileSystem, Target, llog};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::jobs::task::Change;
use coordinatool_ha_model::protocol::Action;
use coordinatool_ha_model::state::JobRecord;

use super::JobContext;
use crate::engine::machine::Engine;
use crate::engine::parts::answers::Freshness;
use crate::engine::parts::jobs::JobHalt;

/// The job fails after this many failed steps. Retries are needed because a step can be killed, and a first
/// mount can coincide with a failover of the MGS.
const MAX_STEP_ATTEMPTS: usize = 3;
/// A format or `zpool create` that has failed is not repeated, unless it was killed.
pub(super) const MAX_FORMAT_ATTEMPTS: usize = 1;
/// The maximum age of the MGS's answer about which target indexes are in use.
const MAX_INDEX_AGE: Duration = Duration::from_secs(30);

/// Whether a first mount of a formatted target was already tried. If the MGS has the target's index
/// registered, this decides whether that registration can be the target's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FirstMount {
    NeverTried,
    /// An earlier first mount may have registered the target before it was interrupted.
    Tried,
}

impl Engine {
    /// Takes the next step for a new target, according to what its device shows now. Returns `Ok` once the
    /// target is in service and running. `context.object` is the target's name, and `system` is that of its
    /// file system.
    pub(super) fn put_into_service(&mut self, context: &JobContext, system: &str) -> Result<(), JobHalt> {
        let system = self.config.file_systems.get(system).cloned();
        let mut targets = system.iter().flat_map(|system| &system.targets);
        let target = targets.find(|target| target.name == context.object);
        let (Some(system), Some(target)) = (system.as_deref(), target) else {
            return Err(JobHalt::Fails(JobFailure::NotConfigured { name: context.object.clone() }));
        };

        // A target that is in service, or has nothing to format, only has to start.
        if !plan::is_new(target, &self.state) {
            return self.await_running(&target.resource);
        }
        let (Some(format), Some(home)) = (Format::of(system, target), target.hosts.first()) else {
            return self.await_running(&target.resource);
        };
        self.advance_new_target(context, system, target, home, format)
    }

    /// Examines the device of a new target, and takes the step that it needs next: the format, the first
    /// mount, or the record that the target is in service. The job then always waits or fails.
    fn advance_new_target(
        &mut self,
        context: &JobContext,
        system: &FileSystem,
        target: &Target,
        home: &HostId,
        format: Format,
    ) -> Result<(), JobHalt> {
        let serial = format.device.serial.clone();
        self.await_no_step_on_device(context, &serial)?;
        self.check_has_no_other_device(target)?;

        // Only the host that has imported the pool can see a dataset.
        let pool = self.config.pool_resource(target).map(|pool| pool.spec.id.clone());
        let host = &match &pool {
            Some(pool) => self.await_pool(pool)?,
            None => home.clone(),
        };

        let condition = self.await_condition(context.now, host, &format, context.proofs_since)?;
        // An MGS that is about to be formatted or mounted has no record of existing targets.
        if target.is_mgs && !matches!(condition, Condition::Refused(_) | Condition::Registered) {
            self.check_mgs_is_first_target(system, target)?;
        }

        let change = match condition {
            Condition::Refused(why) => {
                return Err(JobHalt::Fails(JobFailure::DeviceRefused { host: host.clone(), why }));
            }
            Condition::Registered => {
                self.record_in_service(context, target, host, serial);
                return Err(JobHalt::Waits(JobWait::TargetStarting));
            }
            Condition::Blank | Condition::Unused => {
                check_step_limits(context, MAX_FORMAT_ATTEMPTS)?;
                self.check_pool_of(context, target, host)?;
                if condition == Condition::Blank {
                    self.check_partners_accept_device(context, target, &format)?;
                    // Detect an index conflict before formatting, if the MGS is available.
                    self.check_index(context, system, target, FirstMount::NeverTried)?;
                }
                Change::Format(format)
            }
            Condition::Formatted { tried } => {
                let first_mount = if tried { FirstMount::Tried } else { FirstMount::NeverTried };
                self.prepare_first_mount(context, system, target, host, &format, first_mount)?;
                Change::FirstMount(format)
            }
        };

        // Both the format and the first mount write to the device, so no host may be using it.
        self.await_usable_host(&target.resource, host)?;
        match &pool {
            Some(pool) => self.await_dataset_unused(context, &target.resource, pool, host)?,
            None => self.await_disk_unused(context, &target.resource, &serial, host)?,
        }
        self.send_step_if_allowed(context, host, &change)
    }

    /// Records that a target is in service, and lets its group start.
    fn record_in_service(&mut self, context: &JobContext, target: &Target, host: &HostId, serial: String) {
        self.record_event(context.now, EventKind::InService, &target.name, Some(host), None);
        let serial = target.storage_id().cloned().unwrap_or(serial);
        self.record_job(JobRecord::InService { target: target.name.clone(), serial });

        self.forget_earlier_stop(&target.resource);
        self.update_held_groups(context.now);
        self.schedule_job_pass(context.now);
    }

    /// Returns `Ok` once a formatted target may register with the MGS.
    fn prepare_first_mount(
        &mut self,
        context: &JobContext,
        system: &FileSystem,
        target: &Target,
        host: &HostId,
        format: &Format,
        first_mount: FirstMount,
    ) -> Result<(), JobHalt> {
        check_step_limits(context, MAX_STEP_ATTEMPTS)?;
        if first_mount == FirstMount::Tried {
            self.unmount_after_interrupted_mount(context, target, host)?;
        }

        self.check_partners_see_format(context, target, format)?;
        self.await_predecessors(system, target)?;
        self.await_failovers(context, system)?;
        self.check_index(context, system, target, first_mount)
    }

    /// Unmounts a target that an interrupted first mount left mounted, and waits until it is stopped.
    fn unmount_after_interrupted_mount(
        &mut self,
        context: &JobContext,
        target: &Target,
        home: &HostId,
    ) -> Result<(), JobHalt> {
        if self.target_location(target) != Some(home) {
            return Ok(());
        }
        let Some((definition, _)) = self.resources.definition_of(&target.resource) else { return Ok(()) };

        context.await_unpaused()?;
        self.await_usable_host(&target.resource, home)?;
        self.send_operation(context.now, definition, home, Action::Stop);
        Err(JobHalt::Waits(JobWait::UnmountingTarget))
    }

    /// Returns the host on which a target is running, if the target is in service.
    fn host_in_service(&self, target: &Target) -> Option<HostId> {
        if plan::is_new(target, &self.state) { None } else { self.target_location(target).cloned() }
    }

    /// Checks the device at the target's path on each connected failover host. The job fails if one of these
    /// hosts would refuse to format the device.
    fn check_partners_accept_device(
        &mut self,
        context: &JobContext,
        target: &Target,
        format: &Format,
    ) -> Result<(), JobHalt> {
        for host in self.connected_partners(target) {
            if let Condition::Refused(why) =
                self.await_condition(context.now, host, format, context.proofs_since)?
            {
                return Err(JobHalt::Fails(JobFailure::DeviceRefused { host: host.clone(), why }));
            }
        }
        Ok(())
    }

    /// Checks that the connected failover hosts also see the new format. Equal serials are not enough,
    /// because the local disks of cloned virtual machines share a serial.
    fn check_partners_see_format(
        &mut self,
        context: &JobContext,
        target: &Target,
        format: &Format,
    ) -> Result<(), JobHalt> {
        for host in self.connected_partners(target) {
            if self.await_condition(context.now, host, format, context.proofs_since)? == Condition::Blank {
                return Err(JobHalt::Fails(JobFailure::StillBlank {
                    host: host.clone(),
                    device: target.device.clone(),
                }));
            }
        }
        Ok(())
    }

    /// Returns the connected failover hosts that can examine a target's device.
    fn connected_partners<'a>(&self, target: &'a Target) -> Vec<&'a HostId> {
        if target.zpool().is_some() {
            return Vec::new();
        }

        target.hosts.iter().skip(1).filter(|host| self.hosts.is_up(host)).collect()
    }

    /// Rejects a new disk for a target that is already in service on another device. The MGS would not detect
    /// the swap if the new disk had this index before.
    fn check_has_no_other_device(&self, target: &Target) -> Result<(), JobHalt> {
        let Some(stored) = self.state.in_service.get(&target.name) else { return Ok(()) };
        Err(JobHalt::Fails(JobFailure::InServiceOnOtherDevice { storage_id: stored.clone() }))
    }

    /// Rejects a new MGS if another target of its file system is not new. An empty MGS has no record of
    /// existing targets, and an empty MDT0000 has no record of their objects.
    fn check_mgs_is_first_target(&self, system: &FileSystem, mgs: &Target) -> Result<(), JobHalt> {
        match system.targets.iter().find(|other| !plan::is_new(other, &self.state)) {
            Some(Target { name, .. }) => Err(JobHalt::Fails(JobFailure::TargetOlderThanMgs {
                target: name.clone(),
                mgs: mgs.name.clone(),
            })),
            None => Ok(()),
        }
    }

    /// Waits until the MGS and MDT0000 are running. MDT0000 must register before other targets, because
    /// repeating its registration erases the file system's configuration logs (`mgs_target_reg` in
    /// `lustre/mgs/mgs_handler.c`).
    fn await_predecessors(&self, system: &FileSystem, target: &Target) -> Result<(), JobHalt> {
        let first = system.targets.iter().filter(|other| other.role == Role::Mdt && other.index == 0);
        let mut before = first.chain([&system.mgs]).filter(|other| other.rank() < target.rank());
        let Some(awaited) = before.rfind(|other| self.host_in_service(other).is_none()) else {
            return Ok(());
        };
        let name = &awaited.name;
        if plan::is_new(awaited, &self.state)
            && !self.view().objects_with_open_jobs().any(|(object, _)| object == name)
        {
            return Err(JobHalt::Fails(JobFailure::PredecessorNotInService { target: name.clone() }));
        }
        Err(JobHalt::Waits(JobWait::Predecessor { target: name.clone() }))
    }

    /// Delays a first mount until no target in service is failing over.
    ///
    /// The MGS registers a new target only after every node has released its configuration lock
    /// (`mgs_revoke_lock` in `lustre/mgs/mgs_handler.c`), and waits minutes for a dead node. A server starts
    /// one target at a time (`server_start_lock` in `lustre/target/tgt_mount.c`), so a failover to that
    /// server would be delayed for just as long.
    fn await_failovers(&mut self, context: &JobContext, system: &FileSystem) -> Result<(), JobHalt> {
        if let Some(cached) = self.jobs.get(&context.command).and_then(|open| open.failovers.clone()) {
            return cached;
        }
        let sharing = self.config.file_systems.values().filter(|other| other.mgs.name == system.mgs.name);
        let awaited = sharing.flat_map(|other| &other.targets).find(|target| self.is_failing_over(target));
        let found = awaited
            .map_or(Ok(()), |target| Err(JobHalt::Waits(JobWait::Failover { target: target.name.clone() })));
        self.jobs.failovers_checked(context.command, found.clone());
        found
    }

    /// Returns true if a target should be running, but is down or is on a host that has stopped responding.
    fn is_failing_over(&self, target: &Target) -> bool {
        let resource = self.config.resources.get(&target.resource);
        let Some(group) = resource.and_then(|resource| self.config.groups.get(&resource.group)) else {
            return false;
        };
        let host = self.target_location(target).and_then(|host| self.hosts.get(host));
        let phase = self.groups.get(&group.id).map(|entry| entry.phase);
        host.is_none_or(|host| host.state != HostState::Connected)
            && self.view().is_managed(&group.id)
            && !self.view().is_stopped_by_operator(group)
            && !self.view().is_kept_stopped(&target.resource)
            && !matches!(phase, Some(Phase::Failed | Phase::Frozen))
    }

    /// Checks that the target's index is not registered with the MGS, except by an earlier first mount of
    /// this same target. The check is needed because the agent forces the registration when it repeats a
    /// first mount. The check passes without a query if the MGS is not running or not in service.
    fn check_index(
        &mut self,
        context: &JobContext,
        system: &FileSystem,
        target: &Target,
        first_mount: FirstMount,
    ) -> Result<(), JobHalt> {
        // A target that is an MGS does not register with another MGS.
        if target.is_mgs {
            return Ok(());
        }
        let Some(mgs) = self.host_in_service(&system.mgs) else { return Ok(()) };

        // The MGS has a log with the name of each registered target.
        let fresh = Freshness { since: context.proofs_since, age: MAX_INDEX_AGE };
        let logs = self.await_lctl_output(context.now, &mgs, llog::list(), fresh)?;
        if !logs.output.split_whitespace().any(|log| log == target.name) {
            return Ok(());
        }

        // An interrupted first mount may have registered the target. The client log lists the NIDs of each
        // target, and the registration is this target's own if it names no NID of another host.
        if first_mount == FirstMount::Tried {
            let client_log = self.await_lctl_output(
                context.now,
                &mgs,
                llog::print(&format!("{}-client", system.name)),
                fresh,
            )?;
            let registered = llog::targets(&client_log.output).remove(&target.name).unwrap_or_default();
            let own: Vec<&String> =
                target.hosts.iter().filter_map(|host| system.nids.get(host)).flatten().collect();
            if registered.iter().all(|nid| own.iter().any(|own| is_same_nid(own, nid))) {
                return Ok(());
            }
        }

        Err(JobHalt::Fails(JobFailure::IndexInUse { target: target.name.clone() }))
    }
}

/// Like [`check_failed_steps`], but also fails the job if its steps have no effect.
fn check_step_limits(context: &JobContext, failures: usize) -> Result<(), JobHalt> {
    check_failed_steps(context, failures)?;

    if context.step_results.iter().rev().take_while(|end| end.outcome.succeeded()).count() > 2 {
        return Err(JobHalt::Fails(JobFailure::DeviceUnchanged));
    }
    Ok(())
}

/// Fails the job if its last step has failed and the number of failed steps has reached the limit `failures`.
/// A step whose result was lost does not count as failed, because the device shows whether it took effect.
pub(super) fn check_failed_steps(context: &JobContext, failures: usize) -> Result<(), JobHalt> {
    let Some(last) = context.step_results.last().filter(|last| has_failed(&last.outcome)) else {
        return Ok(());
    };

    // A step that was killed may well succeed the next time. So the limit is then `MAX_STEP_ATTEMPTS` instead
    // of `failures`.
    let limit = if last.was_killed() { MAX_STEP_ATTEMPTS } else { failures };
    let failed = context.step_results.iter().filter(|end| has_failed(&end.outcome)).count();
    if failed >= limit {
        Err(JobHalt::Fails(JobFailure::StepFailed { result: last.clone() }))
    } else {
        Ok(())
    }
}

fn has_failed(outcome: &Outcome) -> bool {
    !outcome.succeeded() && *outcome != Outcome::Lost
}
