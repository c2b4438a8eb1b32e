//! Decides when a job step may write to a device.
//!
//! The step needs all proofs that a start of the device's resource needs. In addition, every host that may
//! see the device, under any name, must report that it is not using the device or must be off. Until a host
//! has listed its devices, it is assumed to see all of them.
//!
//! No function here blocks. One that cannot finish yet returns `JobHalt::Waits`, and is called again in the
//! next pass over the jobs. `JobHalt::Fails` ends the job. A *survey* is an agent's list of the devices,
//! mounted targets and NIDs of its host.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::protocol::Action;

use super::JobContext;
use crate::engine::machine::Engine;
use crate::engine::parts::answers::Freshness;
use crate::engine::parts::jobs::JobHalt;
use crate::engine::parts::resources::DefinitionId;
use crate::engine::view::proofs::{MissingProof, OffProofState, ProofWindow};

/// Connected hosts must list their devices again after this time.
const MAX_SURVEY_AGE: Duration = Duration::from_secs(60);

/// Whether the partitions that another host sees on a disk prevent a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Partitions {
    AreForeign,
    /// An earlier `zpool create` of the same job may have made the partitions. They do not prevent the step
    /// as long as they are unused.
    MayBeOwn,
}

/// Returns the most important of the collected reasons to halt: the first failure, or else the first wait.
fn first_halt(halts: Vec<JobHalt>) -> Result<(), JobHalt> {
    halts.into_iter().min_by_key(|halt| matches!(halt, JobHalt::Waits(_))).map_or(Ok(()), Err)
}

impl Engine {
    /// Gathers all proofs for a step on `host`. The agent on `host` checks for itself that the device is not
    /// in use there.
    pub(super) fn await_disk_unused(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        serial: &str,
        host: &HostId,
    ) -> Result<(), JobHalt> {
        self.may_send_step(context, host)?;
        let mut halts: Vec<JobHalt> = self.await_surveys(context).err().into_iter().collect();
        halts.extend(self.await_stopped_proofs(context, resource, host).err());
        halts.extend(
            self.await_unused_elsewhere(context, resource, serial, host, Partitions::AreForeign).err(),
        );
        first_halt(halts)
    }

    /// Like [`Self::await_disk_unused`], for all disks of a pool. The pool may be imported on `host` already.
    pub(super) fn await_pool_disks_unused(
        &mut self,
        context: &JobContext,
        pool: &ResourceId,
        disks: &[DeviceName],
        host: &HostId,
        partitions: Partitions,
    ) -> Result<(), JobHalt> {
        self.may_send_step(context, host)?;
        let mut halts = Vec::from_iter(self.await_surveys(context).err());
        halts.extend(self.await_stopped_elsewhere(context, pool, host).err());
        for disk in disks {
            halts.extend(self.await_unused_elsewhere(context, pool, &disk.serial, host, partitions).err());
        }
        first_halt(halts)
    }

    /// Gathers all proofs for a step on a dataset. Only a host that has imported the `pool` can use the
    /// dataset, so the disks need no proofs.
    pub(super) fn await_dataset_unused(
        &mut self,
        context: &JobContext,
        dataset: &ResourceId,
        pool: &ResourceId,
        host: &HostId,
    ) -> Result<(), JobHalt> {
        self.may_send_step(context, host)?;
        let mut halts = Vec::from_iter(self.await_stopped_proofs(context, dataset, host).err());
        halts.extend(self.await_stopped_elsewhere(context, pool, host).err());
        first_halt(halts)
    }

    /// Gathers the proofs of all hosts except `host` that may see the disk with this serial.
    fn await_unused_elsewhere(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        serial: &str,
        host: &HostId,
        partitions: Partitions,
    ) -> Result<(), JobHalt> {
        let mut others = self.answers.hosts_seeing(serial);
        others.extend(
            self.resources
                .definition_of(resource)
                .into_iter()
                .flat_map(|(_, definition)| definition.candidates.keys().cloned()),
        );
        others.retain(|other| other != host && self.hosts.contains_key(other));
        let halts =
            others.iter().filter_map(|other| self.await_unused_on(context, serial, other, partitions).err());
        first_halt(halts.collect())
    }

    /// Checks that `host` does not use the disk with this serial. A connected host must show that in a fresh
    /// list of its devices, and any other host must be proven off. If the disk is in use, the job fails
    /// instead of waiting.
    fn await_unused_on(
        &mut self,
        context: &JobContext,
        serial: &str,
        host: &HostId,
        partitions: Partitions,
    ) -> Result<(), JobHalt> {
        if !self.hosts.is_up(host) {
            return self.await_off_proof(context.now, host, context.proofs_since);
        }
        let survey = self.await_survey(
            context.now,
            host,
            Freshness { since: context.proofs_since, age: self.config.settings.proof_age },
        )?;

        // The agent reports any disk with partitions as in use. That report would block a job that has
        // created the partitions itself, so such a job checks the partitions instead of the disk. If the
        // whole disk is in use, its partitions are reported as in use too.
        let mut to_check: Vec<_> =
            survey.devices.iter().filter(|device| device.is_partition_of(serial)).collect();
        if partitions == Partitions::AreForeign || to_check.is_empty() {
            to_check =
                survey.devices.iter().filter(|device| device.serial.as_deref() == Some(serial)).collect();
        }

        match to_check.iter().find_map(|device| Some((&device.path, device.in_use.as_ref()?))) {
            Some((path, how)) => Err(JobHalt::Fails(JobFailure::DeviceInUse {
                host: host.clone(),
                path: path.clone(),
                how: how.clone(),
            })),
            None => Ok(()),
        }
    }

    /// Waits until a host has an off-proof from `since` or later. Queries its power state, but never fences
    /// it.
    pub(super) fn await_off_proof(&mut self, now: Now, id: &HostId, since: Mono) -> Result<(), JobHalt> {
        match self.view().off_proof(id, ProofWindow { since, now: now.mono }) {
            OffProofState::Valid => return Ok(()),
            OffProofState::Stale => self.query_power(now, id),
            OffProofState::Absent => self.query_power_if_allowed(now, id),
        }
        Err(JobHalt::Waits(JobWait::NoOffProof { host: id.clone() }))
    }

    /// Waits until every host has listed its devices since the command began, or is off. The result is shared
    /// by all jobs in one pass.
    fn await_surveys(&mut self, context: &JobContext) -> Result<(), JobHalt> {
        let Some(open) = self.jobs.get(&context.command) else { return Ok(()) };
        if let Some(cached) = &open.surveys {
            return cached.clone();
        }
        let now = context.now;
        let since = open.begun;
        let mut halts = Vec::new();
        for (host, is_up) in
            self.hosts.iter().map(|(id, host)| (id.clone(), host.is_up())).collect::<Vec<_>>()
        {
            let surveyed = self.answers.was_surveyed(&host, since);
            if is_up {
                halts.extend(self.await_survey(now, &host, Freshness { since, age: MAX_SURVEY_AGE }).err());
            } else if !surveyed {
                halts.extend(self.await_off_proof(now, &host, since).err());
            }
        }
        let found = first_halt(halts);
        self.jobs.surveys_checked(context.command, found.clone());
        found
    }

    /// Gathers the proofs that a resource is inactive on every host, as for a start, but fences no host.
    fn await_stopped_proofs(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        target: &HostId,
    ) -> Result<(), JobHalt> {
        self.gather_stopped_proofs(context, resource, target, |_| true)
    }

    /// Like [`Self::await_stopped_proofs`], but the resource may be running on `target`.
    fn await_stopped_elsewhere(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        target: &HostId,
    ) -> Result<(), JobHalt> {
        self.gather_stopped_proofs(
            context,
            resource,
            target,
            |missing| !matches!(missing, MissingProof::MayBeActive(host, _) if host == target),
        )
    }

    fn gather_stopped_proofs(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        target: &HostId,
        is_needed: impl Fn(&MissingProof) -> bool,
    ) -> Result<(), JobHalt> {
        let Some((definition, _)) = self.resources.definition_of(resource) else {
            return Err(JobHalt::Fails(JobFailure::NotConfigured { name: resource.to_string() }));
        };
        let window = ProofWindow { since: context.proofs_since, now: context.now.mono };
        let missing = self.view().missing_proofs(definition, target, window);

        // Request all missing proofs at once, although only one reason is shown.
        let mut halts = Vec::new();
        for proof in missing.into_iter().filter(is_needed) {
            halts.push(self.request_proof(context, resource, definition, proof));
        }
        first_halt(halts)
    }

    /// Requests one missing proof for a job, if a request can produce it, and returns why the job waits. This
    /// never fences a host, and never stops a resource that a probe finds running.
    fn request_proof(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        definition: DefinitionId,
        proof: MissingProof,
    ) -> JobHalt {
        let now = context.now;
        let awaited_host = match proof {
            // There is nothing to request: the host reports its resources when it connects.
            MissingProof::NotRegistered(host) => {
                return JobHalt::Waits(JobWait::HostNotRegistered { host });
            }
            // A fresh probe has found the resource running, or has failed. The job can only wait.
            MissingProof::MayBeActive(host, definition) => {
                let observed = self.resources.state_of_definition(definition, &host);
                let comment = observed.and_then(|observed| observed.comment.as_deref()).map(str::to_owned);
                return JobHalt::Waits(JobWait::MayBeActive { resource: resource.clone(), host, comment });
            }
            // This queries the power state of the host.
            MissingProof::OffProofOutdated(host) | MissingProof::Unreachable(host) => {
                match self.await_off_proof(now, &host, context.proofs_since) {
                    Ok(()) => host,
                    Err(halt) => return halt,
                }
            }
            MissingProof::OperationInProgress(host, _) => host,
            MissingProof::NeedsProbe(host, definition) => {
                self.probe(now, definition, &host);
                host
            }
            // Probes find the resource not running, but it was started there and never stopped. Only a
            // successful stop proves that it is inactive.
            MissingProof::NeedsStop(host) => {
                // The resource may have been started under an older definition.
                let dead = self.resources.same_resource(definition).find(|(_, entry)| {
                    entry.candidates.get(&host).is_some_and(|observed| observed.has_died())
                });
                self.send_operation(now, dead.map_or(definition, |(id, _)| *id), &host, Action::Stop);
                host
            }
        };

        JobHalt::Waits(JobWait::CheckingStopped { resource: resource.clone(), host: awaited_host })
    }
}
