//! Decides when a job step may write to a device.
//!
//! The step needs all proofs that a start of the device's resource needs. In addition, every host that may
//! see the device, under any name, must report that it is not using the device or must be off. Until a host
//! has listed its devices, it is assumed to see all of them.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::ids::{HostId, ResourceId};
use coordinatool_ha_model::protocol::Action;

use super::JobContext;
use crate::engine::machine::Engine;
use crate::engine::parts::answers::Fresh;
use crate::engine::parts::jobs::Halt;
use crate::engine::parts::resources::Definition;
use crate::engine::view::proofs::{Missing, OffProofState, ProofWindow};

/// Connected hosts must list their devices again after this time.
const MAX_SURVEY_AGE: Duration = Duration::from_secs(60);

/// Returns the most important of the collected reasons to halt: the first failure, or else the first wait.
fn first_halt(halts: Vec<Halt>) -> Result<(), Halt> {
    halts.into_iter().min_by_key(|halt| matches!(halt, Halt::Waits(_))).map_or(Ok(()), Err)
}

impl Engine {
    /// Gathers all proofs for a step on `host`. The agent on `host` checks for itself that the device is not
    /// in use there.
    pub(super) fn prove_unused(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        serial: &str,
        host: &HostId,
    ) -> Result<(), Halt> {
        self.may_order_step(context, host)?;
        let mut halts: Vec<Halt> = self.await_surveys(context).err().into_iter().collect();
        halts.extend(self.prove_stopped(context, resource, host).err());
        let mut others = self.answers.hosts_seeing(serial);
        others.extend(
            self.resources
                .definition_of(resource)
                .into_iter()
                .flat_map(|(_, definition)| definition.on.keys().cloned()),
        );
        others.retain(|other| other != host && self.hosts.contains_key(other));
        halts.extend(others.iter().filter_map(|other| self.prove_unused_on(context, serial, other).err()));
        first_halt(halts)
    }

    fn prove_unused_on(&mut self, context: &JobContext, serial: &str, host: &HostId) -> Result<(), Halt> {
        if !self.hosts.is_up(host) {
            return self.prove_off(context.now, host, context.since);
        }
        let survey = self.survey(
            context.now,
            host,
            Fresh { since: context.since, age: self.config.settings.proof_age },
        )?;
        let mut same = survey.devices.iter().filter(|device| device.serial.as_deref() == Some(serial));
        match same.find_map(|device| Some((&device.path, device.in_use.as_ref()?))) {
            Some((path, how)) => {
                Err(Halt::Fails(format!("the target's device is in use on {host} as {path}: {how}")))
            }
            None => Ok(()),
        }
    }

    pub(super) fn prove_off(&mut self, now: Now, id: &HostId, since: Mono) -> Result<(), Halt> {
        match self.view().off_proof(id, ProofWindow { since, now: now.mono }) {
            OffProofState::Valid => return Ok(()),
            OffProofState::Stale => self.read_power(now, id),
            OffProofState::Absent => self.query_power_for_job(now, id),
        }
        Err(Halt::Waits(format!(
            "{id} may be using the target's device: the host is neither connected nor proven to be off"
        )))
    }

    /// Waits until every host has listed its devices since the command began, or is off. The result is shared
    /// by all jobs in one pass.
    fn await_surveys(&mut self, context: &JobContext) -> Result<(), Halt> {
        let Some(open) = self.jobs.get(&context.command) else { return Ok(()) };
        if let Some(known) = &open.surveys {
            return known.clone();
        }
        let now = context.now;
        let since = open.begun;
        let mut halts = Vec::new();
        for (host, is_up) in
            self.hosts.iter().map(|(id, host)| (id.clone(), host.is_up())).collect::<Vec<_>>()
        {
            let surveyed = self.answers.was_surveyed(&host, since);
            if is_up {
                halts.extend(self.survey(now, &host, Fresh { since, age: MAX_SURVEY_AGE }).err());
            } else if !surveyed {
                halts.extend(self.prove_off(now, &host, since).err());
            }
        }
        let found = first_halt(halts);
        self.jobs.surveys_checked(context.command, found.clone());
        found
    }

    /// Gathers the proofs that a resource is inactive on every host, as for a start, but fences no host.
    fn prove_stopped(
        &mut self,
        context: &JobContext,
        resource: &ResourceId,
        target: &HostId,
    ) -> Result<(), Halt> {
        let now = context.now;
        let Some((definition, _)) = self.resources.definition_of(resource) else {
            return Err(Halt::Fails(format!("{resource} is no longer in the configuration")));
        };
        let missing = self.view().missing_proofs(
            definition,
            target,
            ProofWindow { since: context.since, now: now.mono },
        );
        let mut halts = Vec::new();
        for missing in missing {
            let probing =
                |host: &HostId| Halt::Waits(format!("checking that {resource} is stopped on {host}"));
            halts.extend(match missing {
                Missing::Probe(host, definition) => {
                    self.probe(now, definition, &host);
                    Some(probing(&host))
                }
                Missing::Busy(host, _) => Some(probing(&host)),
                Missing::Stop(host) => {
                    // The resource may have been started under an older definition.
                    let has_died =
                        |entry: &Definition| entry.on.get(&host).is_some_and(|known| known.has_died());
                    let dead = self.resources.same_resource(definition).find(|(_, entry)| has_died(entry));
                    self.order(now, dead.map_or(definition, |(id, _)| *id), &host, Action::Stop);
                    Some(probing(&host))
                }
                Missing::PowerStatus(host) | Missing::Host(host) => {
                    Some(self.prove_off(now, &host, context.since).err().unwrap_or_else(|| probing(&host)))
                }
                Missing::Seal(host) => Some(Halt::Waits(format!(
                    "waiting for {host} to report its active resources to the new manager"
                ))),
                Missing::Active(host, definition) => {
                    let known = self.resources.known_on(definition, &host);
                    let detail = known
                        .and_then(|known| known.comment.as_deref())
                        .unwrap_or("the probe found it running");
                    Some(Halt::Waits(format!("{resource} may be active on {host}: {detail}")))
                }
            });
        }
        first_halt(halts)
    }
}
