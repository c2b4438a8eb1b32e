//! Chooses the next step of a job according to its goal.
//!
//! No function here blocks. One that cannot finish yet returns `JobHalt::Waits`, and is called again in the
//! next pass over the jobs. `JobHalt::Fails` ends the job.

use std::time::Duration;

use coordinatool_ha_api::file_system::zfs::pool_in_key;
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::file_system::Target;
use coordinatool_ha_model::file_system::names::is_same_nid;
use coordinatool_ha_model::file_system::parameters::was_removed_already;
use coordinatool_ha_model::jobs::job::{JobGoal, Place};
use coordinatool_ha_model::jobs::task::Change;
use coordinatool_ha_model::protocol::Action;
use coordinatool_ha_model::state::record::GroupFlags;
use coordinatool_ha_model::state::{JobRecord, Record};

use super::JobContext;
use crate::engine::machine::Engine;
use crate::engine::parts::answers::Freshness;
use crate::engine::parts::fencing::{PowerKind, PowerReason, PowerRequest};
use crate::engine::parts::hosts::OffEvidence;
use crate::engine::parts::jobs::JobHalt;
use crate::engine::parts::resources::{MAX_FAILED_STOPS, StateOnHost};

/// How long a host may take, after a shutdown request, until its agent announces the shutdown.
const POWER_OFF_TIME: Duration = Duration::from_secs(300);

impl Engine {
    /// Takes the next step towards a job's goal. Returns `Ok` once the goal is reached. Until then it returns
    /// `JobHalt::Waits`, also after it has sent a step, and is called again in the next pass. No `await_`
    /// function blocks.
    pub(super) fn advance_to_goal(&mut self, context: &JobContext, goal: &JobGoal) -> Result<(), JobHalt> {
        match goal {
            JobGoal::InService(system) => match pool_in_key(&context.object) {
                Some(pool) => self.put_pool_into_service(context, pool),
                None => self.put_into_service(context, system),
            },
            JobGoal::Running(resource) => {
                self.allow_start(context, resource)?;
                self.await_running(resource)
            }
            JobGoal::Stopped { resource, with_site } => {
                // `ctool site start` starts the groups that the shutdown of the site has stopped. A group
                // that was already stopped must stay stopped.
                let has_stopped_it = self.keep_stopped(context, resource)?;
                if has_stopped_it && *with_site {
                    let group = self.group_for_job(resource)?;
                    self.record_job(JobRecord::StoppedWithSite { group });
                }

                let confirmations = match with_site {
                    true => self.view().confirm_stops_with_site(resource),
                    false => self.view().confirm_stops(resource),
                };
                confirmations.into_iter().for_each(|record| self.state.record(record));
                self.await_stopped(context, resource)
            }
            JobGoal::Changed { place, change } => self.apply_change(context, place, change),

            JobGoal::HasNids(nids) => self.await_nids(context, &context.host(), nids),
            JobGoal::Off => self.shut_down(context, &context.host()),
            JobGoal::On => self.switch_on(context, &context.host()),
        }
    }

    pub(super) fn group_for_job(&self, resource: &ResourceId) -> Result<GroupId, JobHalt> {
        let found = self.config.resources.get(resource).map(|resource| resource.group.clone());
        found.ok_or_else(|| JobHalt::Fails(JobFailure::NotConfigured { name: resource.to_string() }))
    }

    /// Waits until a group is managed, so that a job does not start or stop a group that an operator
    /// controls.
    fn await_managed(&self, group: &GroupId) -> Result<(), JobHalt> {
        if let Some(Target { name, .. }) = self.new_target_of(group) {
            return Err(JobHalt::Fails(JobFailure::TargetNotInService { target: name.clone() }));
        }
        match self.view().is_managed(group) {
            true => Ok(()),
            false if self.groups.is_held_by_job(group) => {
                Err(JobHalt::Waits(JobWait::GroupHeldByStep { group: group.clone() }))
            }
            false => Err(JobHalt::Waits(JobWait::GroupUnmanaged { group: group.clone() })),
        }
    }

    /// Clears the stopped flags that keep a resource from running, as an operator's `start` would.
    fn allow_start(&mut self, context: &JobContext, resource: &ResourceId) -> Result<(), JobHalt> {
        let group = self.group_for_job(resource)?;
        let flags = self.view().group_flags(&group);
        if self.view().is_allowed_to_run(resource) {
            return Ok(());
        }

        context.await_unpaused()?;
        self.await_managed(&group)?;

        let records = if is_root_of(resource, &group) {
            vec![Record::GroupFlags { group: group.clone(), flags: GroupFlags { stopped: false, ..flags } }]
        } else {
            self.view().records_to_start(resource).map_err(|denial| {
                JobHalt::Fails(JobFailure::StartRejected {
                    resource: resource.clone(),
                    error: denial.to_string(),
                })
            })?
        };
        for record in records {
            self.state.record(record);
        }
        self.groups.mark_for_reconcile(group);
        Ok(())
    }

    /// Sets the stopped flag of a resource after the drain of HSM work, as an operator's `stop` would.
    /// Returns false if the resource was already kept stopped.
    fn keep_stopped(&mut self, context: &JobContext, resource: &ResourceId) -> Result<bool, JobHalt> {
        let group = self.group_for_job(resource)?;
        let flags = self.view().group_flags(&group);
        for record in self.view().renew_earlier_stops(&group) {
            self.state.record(record);
        }

        // The `stopped` flag of the group serves as the flag of its root. Any other resource is kept stopped
        // by its own flag, or by the flag of an ancestor.
        let is_root = is_root_of(resource, &group);
        if flags.stopped || (!is_root && self.view().is_kept_stopped(resource)) {
            return Ok(false);
        }

        context.await_unpaused()?;
        self.await_managed(&group)?;
        self.await_drain_for_job(context.now, resource)?;

        self.state.record(if is_root {
            Record::GroupFlags { group: group.clone(), flags: GroupFlags { stopped: true, ..flags } }
        } else {
            Record::ResourceStopped { resource: resource.clone(), stopped: true }
        });
        self.groups.mark_for_reconcile(group);
        Ok(true)
    }

    pub(super) fn await_running(&self, resource: &ResourceId) -> Result<(), JobHalt> {
        let group = self.group_for_job(resource)?;
        if self.resources.running_on(resource).is_some() {
            return Ok(());
        }
        self.await_managed(&group)?;
        let phase = self.groups.get(&group).map(|entry| entry.phase);
        if matches!(phase, Some(Phase::Failed | Phase::Frozen)) && !self.groups.is_marked(&group) {
            return Err(JobHalt::Fails(JobFailure::Group { activity: self.view().group_activity(&group) }));
        }
        Err(JobHalt::Waits(JobWait::Group { activity: self.view().group_activity(&group) }))
    }

    /// Waits until a resource is stopped on all its hosts. A disconnected host is not awaited if this manager
    /// process has seen the resource stopped there.
    fn await_stopped(&mut self, context: &JobContext, resource: &ResourceId) -> Result<(), JobHalt> {
        let group = self.group_for_job(resource)?;
        let Some((current, _)) = self.resources.definition_of(resource) else { return Ok(()) };
        let remaining = self
            .resources
            .same_resource(current)
            .flat_map(|(_, definition)| &definition.candidates)
            .find(|(host, observed)| !self.is_stopped_for_job(host, observed));
        let Some(host) = remaining.map(|(host, _)| host.clone()) else { return Ok(()) };

        // The group's reconciliation sends the stop.
        self.await_managed(&group)?;
        if self.hosts.is_up(&host) {
            self.stop_dead_leaf(context, resource, &host);
            return Err(JobHalt::Waits(JobWait::Group { activity: self.view().group_activity(&group) }));
        }

        // A job never fences, but the host may turn out to be off already.
        self.query_power_if_allowed(context.now, &host);
        Err(JobHalt::Waits(JobWait::MayRunOnDisconnectedHost { resource: resource.clone(), host }))
    }

    /// Stops a resource that was once started on a host and has died there. A group that runs on another host
    /// needs that stop only before it starts the resource again, so its reconciliation would never send it.
    fn stop_dead_leaf(&mut self, context: &JobContext, resource: &ResourceId, host: &HostId) {
        let is_leaf = self.config.resources.get(resource).is_some_and(|entry| entry.children.is_empty());
        let Some((current, _)) = self.resources.definition_of(resource) else { return };
        let dead = self.resources.same_resource(current).find(|(_, entry)| {
            entry.candidates.get(host).is_some_and(|observed| {
                observed.has_died() && !observed.has_operation() && observed.failed_stops < MAX_FAILED_STOPS
            })
        });

        if is_leaf && let Some((&definition, _)) = dead {
            self.send_operation(context.now, definition, host, Action::Stop);
        }
    }

    fn is_stopped_for_job(&self, host: &HostId, observed: &StateOnHost) -> bool {
        match self.hosts.get(host) {
            Some(host) if host.is_up() => {
                observed.is_stopped() && !observed.is_changing() && observed.unfinished.is_empty()
            }
            Some(host) => host.off_proof.is_some() || (host.was_registered && !observed.may_be_active()),
            None => true,
        }
    }

    /// Waits until the group of a resource could be started on a host.
    pub(super) fn await_usable_host(&self, resource: &ResourceId, host: &HostId) -> Result<(), JobHalt> {
        let Some(group) = self.config.groups.get(&self.group_for_job(resource)?) else { return Ok(()) };
        if self.state.maintenance_until.is_some() {
            return Err(JobHalt::Waits(JobWait::ClusterInMaintenance));
        }
        // The host need not be a service node, because this step may be the one that registers its NIDs.
        self.view()
            .check_available(group, host)
            .map_err(|obstacle| JobHalt::Waits(JobWait::HostUnusable { obstacle }))
    }

    /// Applies a change in one step. If the step's result was lost, the step is repeated, because all changes
    /// except plugin actions are idempotent. Returns `Ok` only in a later call, once the step has succeeded.
    fn apply_change(&mut self, context: &JobContext, place: &Place, change: &Change) -> Result<(), JobHalt> {
        let is_plugin = matches!(change, Change::Plugin(_));
        if let Some(end) = context.step_results.last() {
            // `lctl` fails to remove a setting that is already gone, for example after a step was repeated.
            let was_made_earlier =
                matches!(change, Change::Lctl(call) if was_removed_already(call, &end.reason));
            if end.outcome.succeeded() || was_made_earlier {
                return Ok(());
            }
            if end.outcome != Outcome::Lost || is_plugin {
                return Err(JobHalt::Fails(JobFailure::StepFailed { result: end.clone() }));
            }
        }

        // The secrets of a plugin action are never stored, so only the process that accepted the command has
        // them.
        if is_plugin && self.jobs.get(&context.command).is_none_or(|open| open.secrets.is_none()) {
            return Err(JobHalt::Fails(JobFailure::SecretsLost));
        }

        let host = self.host_for_change(context, place, change)?;
        self.send_step_if_allowed(context, &host, change)
    }

    /// Returns the host on which a change can be applied now.
    fn host_for_change(
        &mut self,
        context: &JobContext,
        place: &Place,
        change: &Change,
    ) -> Result<HostId, JobHalt> {
        match place {
            Place::Host(host) => Ok(host.clone()),
            // On the host where the resource is running.
            Place::Beside(resource) => match self.resources.running_on(resource) {
                Some(host) => Ok(host.clone()),
                None => Err(JobHalt::Waits(JobWait::NotRunning { resource: resource.clone() })),
            },
            // The change runs on a host that could run the resource. The resource must be proven stopped.
            Place::InPlaceOf(resource) => {
                self.check_is_kept_stopped(resource)?;
                self.host_for_offline_change(context, resource, change)
            }
        }
    }

    /// Fails the job if an operator has started a resource that the job needs to be stopped. The job would
    /// otherwise wait forever.
    fn check_is_kept_stopped(&self, resource: &ResourceId) -> Result<(), JobHalt> {
        let is_stopped = self.view().group_flags(&self.group_for_job(resource)?).stopped;
        if !is_stopped && !self.view().is_kept_stopped(resource) {
            return Err(JobHalt::Fails(JobFailure::StartedMeanwhile { resource: resource.clone() }));
        }
        Ok(())
    }

    /// Chooses the host for a change to the device of a stopped target, and gathers the proofs for it.
    fn host_for_offline_change(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        change: &Change,
    ) -> Result<HostId, JobHalt> {
        let serial = change.device().map_or("", |device| &device.serial);
        if let Some(pool) = self.pool_of_resource(resource) {
            self.await_no_step_on_device(context, serial)?;
            let host = self.await_pool(&pool)?;
            self.await_usable_host(resource, &host)?;
            self.await_dataset_unused(context, resource, &pool, &host)?;
            return Ok(host);
        }

        let group = self.config.groups.get(&self.group_for_job(resource)?).cloned();
        let mut hosts = group.iter().flat_map(|group| group.hosts());
        let host = hosts.find(|host| self.await_usable_host(resource, host).is_ok()).cloned();
        let host = host.ok_or_else(|| JobHalt::Waits(JobWait::NoHost { resource: resource.clone() }))?;
        self.await_no_step_on_device(context, serial)?;
        self.await_disk_unused(context, resource, serial, &host)?;
        Ok(host)
    }

    /// Returns the resource that imports the pool of a target's resource, if there is one.
    pub(super) fn pool_of_resource(&self, resource: &ResourceId) -> Option<ResourceId> {
        let target = self.targets().find(|target| target.resource == *resource)?;
        Some(self.config.pool_resource(target)?.spec.id.clone())
    }

    fn await_nids(&mut self, context: &JobContext, host: &HostId, wanted: &[String]) -> Result<(), JobHalt> {
        let survey = self.await_survey(
            context.now,
            host,
            Freshness { since: context.proofs_since, age: self.config.settings.proof_age },
        )?;
        if wanted.iter().all(|nid| survey.nids.iter().any(|has| is_same_nid(nid, has))) {
            return Ok(());
        }
        Err(JobHalt::Waits(JobWait::Nids { wanted: wanted.to_vec(), current: survey.nids.clone() }))
    }

    /// Shuts a host down through its own service manager. If the host has fence devices, they must also
    /// report it as off. An operator's confirmation can replace that report. Returns `Ok` once the host is
    /// off, or if it is unknown.
    fn shut_down(&mut self, context: &JobContext, id: &HostId) -> Result<(), JobHalt> {
        let Some(host) = self.hosts.get(id) else { return Ok(()) };
        if !host.is_up() {
            // If the host has no fence device, the only evidence that it is off is a completed shutdown or a
            // silent kernel.
            if !host.can_be_fenced() && (host.has_left() || host.is_kernel_silent) {
                return Ok(());
            }
            return self.await_power_off(context, id);
        }

        let is_running_step = self.operations.changes().values().any(|change| change.host == *id);
        let is_in_progress = host.departure.is_some() || is_running_step;
        // An agent keeps its undelivered results, and sends them all before its first heartbeat.
        let may_still_report_result = host.heartbeat == 0;

        let last_request = context.step_results.last().filter(|end| end.outcome != Outcome::Lost);
        match last_request {
            // `proofs_since` was reset after the shutdown request. So the time since `proofs_since` is the
            // time that the host has had to shut down.
            Some(end) if end.outcome.succeeded() => {
                if !is_in_progress && context.now.mono.since(context.proofs_since) > POWER_OFF_TIME {
                    return Err(JobHalt::Fails(JobFailure::HostStillRunning));
                }
            }
            Some(failed) => return Err(JobHalt::Fails(JobFailure::StepFailed { result: failed.clone() })),
            // No shutdown request was sent yet, or its result was lost.
            None if is_in_progress || may_still_report_result => {}
            None => return self.send_step_if_allowed(context, id, &Change::PowerOff),
        }

        Err(JobHalt::Waits(JobWait::HostPoweringOff))
    }

    /// Waits until a fence device or an operator reports that a disconnected host has no power.
    fn await_power_off(&mut self, context: &JobContext, id: &HostId) -> Result<(), JobHalt> {
        if self.relies_on_watchdog(id) {
            // A reset by the watchdog stops the host's resources, but the host boots again. So only the fence
            // devices or an operator can show that the host has no power.
            if !self.view().is_distrusted(id) {
                self.query_power_if_due(context.now, id);
            }
        } else if self.await_off_proof(context.now, id, context.proofs_since).is_ok() {
            // An operator's `confirm-off` can be old, and the host may be booting by now. So accept the
            // confirmation only after the other hosts that this command shuts down are off.
            if self.is_confirmed_off(id) && self.awaits_other_power_off(context.command) {
                return Err(JobHalt::Waits(JobWait::OtherHostsPoweringOff));
            }
            return Ok(());
        }

        Err(JobHalt::Waits(JobWait::HostNotProvenOff { host: id.clone() }))
    }

    fn is_confirmed_off(&self, id: &HostId) -> bool {
        let proof = self.hosts.get(id).and_then(|host| host.off_proof.as_ref());
        proof.is_some_and(|proof| proof.evidence == OffEvidence::Operator)
    }

    /// Returns whether the command is still shutting down a host that no operator has confirmed as off.
    fn awaits_other_power_off(&self, command: CommandId) -> bool {
        let jobs = self.state.jobs.get(&command).into_iter().flat_map(|all| &all.jobs);
        jobs.filter(|job| job.goal == JobGoal::Off && job.end.is_none())
            .any(|job| !self.is_confirmed_off(&job.object.as_str().into()))
    }

    /// Powers a host on once, and waits until it is connected. The job fails if the host has not connected
    /// when its time to boot ends. A host without a fence device is awaited without a time limit.
    fn switch_on(&mut self, context: &JobContext, id: &HostId) -> Result<(), JobHalt> {
        let Some(host) = self.hosts.get(id).filter(|host| !host.is_up()) else { return Ok(()) };
        if !host.can_be_fenced() {
            return Err(JobHalt::Waits(JobWait::ManualPowerOn));
        }
        // A power-on may replace a running power query, but not a power change, including this job's own.
        if self.fencing.runs().get(id).is_some_and(|run| run.kind() != PowerKind::Query) {
            return Err(JobHalt::Waits(JobWait::OtherPowerOperation));
        }

        let job = self.jobs.get(&context.command).and_then(|open| open.jobs.get(&context.index));
        if !job.is_some_and(|job| job.has_requested_power_on) {
            context.await_unpaused()?;
            self.jobs.power_on_begun(context.command, context.index);
            self.begin_power(
                context.now,
                id,
                PowerRequest::by_manager(PowerKind::On, PowerReason::SiteStart),
            );
        } else if host.boot_deadline.is_none() {
            let power = self.fencing.of(id).power.as_ref().map(|(outcome, _)| outcome.to_string());
            return Err(JobHalt::Fails(JobFailure::HostDidNotBoot { power }));
        }

        Err(JobHalt::Waits(JobWait::HostBooting))
    }
}

/// A group has the name of its root resource.
fn is_root_of(resource: &ResourceId, group: &GroupId) -> bool {
    resource.as_str() == group.as_str()
}
