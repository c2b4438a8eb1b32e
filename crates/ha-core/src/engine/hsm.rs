//! Drains HSM work before a planned stop of an MDT, and requests a reconciliation after an MDT has started.
//!
//! Only a healthy MDT waits for a drain, and only for a bounded time. Starts and fencing never depend on the
//! HSM daemon, so a failover is never delayed.
//!
//! Here, to *drain* is to make the HSM daemon stop dispatching the requests of a file system, and to wait for
//! the running ones. The *hold* is that suspension of dispatch.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{CommandId, HostId, ResourceId};
use coordinatool_ha_api::reasons::{JobWait, WaitReason, running_requests};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::hsm::{HOLD_TIME, HsmAnswer, HsmError, HsmErrorKind, HsmRequest};

use super::event::Effect;
use super::machine::Engine;
use super::parts::hsm::{Drain, DrainOrigin, DrainStage, MAX_HOLD_AFTER_DRAIN};
use super::parts::jobs::JobHalt;
use super::steps::GroupPass;
use super::timers::Timer;
use super::view::hsm::{hsm_mdts, stop_includes};

/// An MDT whose planned stop waits for the HSM work of its file system.
struct MdtToDrain {
    system: String,
    mdt: ResourceId,
    host: HostId,
    time_limit: Duration,
}

/// The reason why the MDTs stop waiting for a drain.
enum DrainEnd {
    Complete,
    /// `ctool` or the web UI has already waited for the running HSM requests, with its own time limit.
    ByClient,
    Skipped,
    TimedOut,
    Failed(String),
}

impl DrainEnd {
    fn describe(&self, system: &str, drain: &Drain, now: Now) -> String {
        let seconds = now.mono.since(drain.began.mono).as_secs();
        let left =
            drain.running.map(|count| format!(", with {}", running_requests(count))).unwrap_or_default();

        let why = match self {
            Self::Complete => return format!("the HSM work of {system} was drained in {seconds} s"),
            Self::ByClient => {
                format!("`ctool` or the web UI had already stopped waiting for the drain{left}")
            }
            Self::Skipped => format!("an operator skipped the drain{left}"),
            Self::TimedOut => format!("the time ran out after {seconds} s{left}"),
            Self::Failed(why) => why.clone(),
        };
        format!("the HSM work of {system} was not drained: {why}")
    }
}

/// The checks before a stop.
impl Engine {
    /// Drains HSM work before the planned stop of a group. Returns the group's phase while it must keep
    /// running, or `None` if it may stop.
    pub(super) fn drain_before_group_stop(
        &mut self,
        pass: &mut GroupPass<'_>,
        host: &HostId,
    ) -> Option<Phase> {
        let group = pass.group;
        if self.wait_for_drain(pass, &group.root) {
            Some(self.view().observed_phase(group, Some(host)))
        } else {
            None
        }
    }

    /// Returns true if the planned stop of a resource must wait for a drain, and adds the reason to the
    /// status.
    pub(super) fn wait_for_drain(&mut self, pass: &mut GroupPass<'_>, resource: &ResourceId) -> bool {
        let Some(waits) = self.begin_or_join_drains(pass.now, pass.group, resource, DrainOrigin::Group)
        else {
            return false;
        };
        self.hsm.set_stopping_mdt(&pass.group.id);
        let must_wait = !waits.is_empty();
        pass.waits.extend(waits);
        must_wait
    }

    /// Makes a job wait for the drain of HSM work. The job marks the resource as stopped only afterwards, so
    /// the MDT keeps running if the command is cancelled during the drain.
    pub(super) fn await_drain_for_job(&mut self, now: Now, resource: &ResourceId) -> Result<(), JobHalt> {
        let group =
            self.config.resources.get(resource).and_then(|found| self.config.groups.get(&found.group));
        let Some(group) = group.cloned() else { return Ok(()) };
        match self.begin_or_join_drains(now, &group, resource, DrainOrigin::Job) {
            Some(reasons) if !reasons.is_empty() => Err(JobHalt::Waits(JobWait::DrainingHsm { reasons })),
            _ => Ok(()),
        }
    }

    /// Begins or joins the drain of HSM work for each healthy MDT that would stop together with `resource`.
    /// Does not block. Returns `None` if there is no such MDT. Otherwise returns one `WaitReason` per
    /// incomplete drain, so an empty list means that the MDTs may stop.
    fn begin_or_join_drains(
        &mut self,
        now: Now,
        group: &Group,
        resource: &ResourceId,
        origin: DrainOrigin,
    ) -> Option<Vec<WaitReason>> {
        let mdts = self.healthy_mdts_stopped_by(now, group, resource);
        if mdts.is_empty() {
            return None;
        }

        let mut waits = Vec::new();
        for MdtToDrain { system, mdt, host, time_limit } in mdts {
            let has_begun = self.hsm.add_mdt_to_drain(&system, &mdt, &host, now, time_limit, origin);
            if has_begun {
                let comment = format!(
                    "before {mdt} stops, new HSM requests are held back, and the manager waits for the \
                     running ones"
                );
                self.record_event(now, EventKind::HsmDraining, &system, None, Some(comment));
            }
            waits.extend(self.view().drain_wait_reason(&system));
        }

        // The MDTs of one file system share a drain.
        waits.dedup();
        Some(waits)
    }

    /// Returns the running MDTs that stop together with `resource`. It leaves out those of a failing group,
    /// whose stop is part of a failover and must not wait.
    fn healthy_mdts_stopped_by(&self, now: Now, group: &Group, resource: &ResourceId) -> Vec<MdtToDrain> {
        let mut healthy = Vec::new();
        for mdt in hsm_mdts(&self.config).filter(|mdt| stop_includes(&self.config, resource, mdt.resource)) {
            if let Some(host) = self.resources.running_on(mdt.resource)
                && !self.view().is_failing(now, group, host)
            {
                healthy.push(MdtToDrain {
                    system: mdt.system.to_owned(),
                    mdt: mdt.resource.clone(),
                    host: host.clone(),
                    time_limit: mdt.wait,
                });
            }
        }
        healthy
    }
}

/// The progress of drains and reconciliations.
impl Engine {
    /// Notices the start of a group's MDTs. A new manager also counts the MDTs that it finds running, because
    /// its predecessor may have died before it could request the reconciliation.
    pub(super) fn note_hosts_of_mdts(&mut self, now: Now, group: &Group) {
        let may_act = self.view().may_act();
        for mdt in hsm_mdts(&self.config).filter(|mdt| group.members.contains(mdt.resource)) {
            let host = if may_act { self.resources.running_on(mdt.resource) } else { None };
            self.hsm.locate(mdt.system, mdt.resource, host, now.mono);
        }
    }

    /// Ends the stages whose time has run out.
    pub(super) fn hsm_timer_fired(&mut self, now: Now) {
        for system in self.hsm.keys().cloned().collect::<Vec<_>>() {
            let Some(drain) = self.hsm.drain(&system).filter(|drain| drain.ends_at() <= now.mono) else {
                continue;
            };
            if drain.stage == DrainStage::Draining {
                let end = match (&drain.error, drain.running) {
                    (Some(error), _) => DrainEnd::Failed(error.clone()),
                    (None, None) => DrainEnd::Failed("the HSM daemon did not respond in time".to_owned()),
                    (None, Some(_)) => DrainEnd::TimedOut,
                };
                self.end_draining(now, &system, end);
            } else {
                self.hsm.set_overdue(&system, now.mono);
                let comment = format!(
                    "the MDTs have not stopped or moved within {} s after the drain; resuming HSM work \
                     anyway",
                    MAX_HOLD_AFTER_DRAIN.as_secs()
                );
                self.record_event(now, EventKind::HsmHoldOverdue, &system, None, Some(comment));
            }
        }
    }

    /// Ends the drains that are no longer needed, and begins the calls that are due. Runs after every event.
    pub(super) fn follow_hsm(&mut self, now: Now) {
        if self.hsm.is_empty() {
            return;
        }
        let systems = &self.config.file_systems;
        self.hsm.retain(|name| systems.get(name).is_some_and(|system| system.hsm.is_some()));

        let draining = self.hsm.iter().filter(|(_, entry)| entry.drain.is_some());
        for system in draining.map(|(system, _)| system.clone()).collect::<Vec<_>>() {
            self.follow_drain(now, &system);
        }

        for (file_system, request) in self.hsm.begin_calls(now.mono) {
            let hsm = self.config.file_systems.get(&file_system).and_then(|system| system.hsm.as_ref());
            let daemons = hsm.map(|hsm| hsm.daemons.clone()).unwrap_or_default();
            self.effect(Effect::CallHsm { file_system, daemons, request });
        }

        match self.hsm.next_deadline() {
            Some(at) => self.timers.set(Timer::Hsm, at),
            None => self.timers.cancel(&Timer::Hsm),
        }
    }

    /// Passes the outcome of a drain to the commands that caused it, and ends the drain if no MDT needs it.
    fn follow_drain(&mut self, now: Now, system: &str) {
        let Some(drain) = self.hsm.drain(system) else { return };
        let is_needed = self.view().needs_hold(system, drain);

        if let Some(outcome) = drain.outcome.clone() {
            for command in self.view().commands_of(drain) {
                self.hsm.note(command, system, outcome.clone());
            }
        }

        if !is_needed {
            self.hsm.end_drain(system, now.mono);
        }
    }

    pub(super) fn hsm_answered(
        &mut self,
        now: Now,
        system: &str,
        request: HsmRequest,
        answer: Result<HsmAnswer, HsmError>,
    ) {
        match request {
            HsmRequest::Drain => self.drain_answered(now, system, answer),
            HsmRequest::Undrain => self.undrain_answered(now, system, answer.err()),
            HsmRequest::Reconcile => self.reconcile_answered(now, system, answer.err()),
        }
    }

    fn drain_answered(&mut self, now: Now, system: &str, answer: Result<HsmAnswer, HsmError>) {
        let running = answer.as_ref().map(|answer| answer.running).map_err(|error| error.message.as_str());
        self.hsm.drain_answered(system, now.mono, running);
        let Some(drain) = self.hsm.drain(system).filter(|drain| drain.stage == DrainStage::Draining) else {
            return;
        };
        match answer {
            Ok(HsmAnswer { running: 0, .. }) => self.end_draining(now, system, DrainEnd::Complete),
            Ok(HsmAnswer { is_held_for_stop: true, .. }) if drain.origin == DrainOrigin::Job => {
                self.end_draining(now, system, DrainEnd::ByClient);
            }
            Ok(_) | Err(HsmError { kind: HsmErrorKind::Unavailable, .. }) => {
                self.wake_drain_waiters(now, system)
            }
            Err(error) => self.end_draining(now, system, DrainEnd::Failed(error.message)),
        }
    }

    fn undrain_answered(&mut self, now: Now, system: &str, error: Option<HsmError>) {
        if !self.hsm.undrain_answered(system) {
            return;
        }
        let (event, comment) = match error {
            None => (EventKind::HsmResumed, "the manager no longer holds back HSM requests".to_owned()),
            Some(HsmError { message, .. }) => {
                let seconds = HOLD_TIME.as_secs();
                (
                    EventKind::HsmNotResumed,
                    format!(
                        "cannot tell the HSM daemon to resume dispatching: {message}; the manager's hold on \
                         HSM requests expires by itself within {seconds} s"
                    ),
                )
            }
        };
        self.record_event(now, event, system, None, Some(comment));
    }

    fn reconcile_answered(&mut self, now: Now, system: &str, error: Option<HsmError>) {
        let Some(entry) = self.hsm.get(system) else { return };
        let had_failed = entry.not_reconciled.is_some();
        let Some(HsmError { kind, message }) = error else {
            self.hsm.reconcile_answered(system, now, None);
            let comment = "the HSM daemon is reconciling its requests with the MDTs".to_owned();
            return self.record_event(now, EventKind::HsmReconciling, system, None, Some(comment));
        };

        // A daemon that does not support the request is not asked again, and raises no alert.
        let text = format!("cannot start an HSM reconciliation after the start of an MDT: {message}");
        let is_final = kind == HsmErrorKind::Unsupported;
        self.hsm.reconcile_answered(system, now, if is_final { None } else { Some(text.clone()) });
        if is_final || !had_failed {
            self.record_event(now, EventKind::HsmNotReconciled, system, None, Some(text));
        }
    }

    pub(super) fn skip_drain(&mut self, now: Now, system: &str) {
        self.end_draining(now, system, DrainEnd::Skipped);
    }

    /// Lets the MDTs stop, and records why.
    fn end_draining(&mut self, now: Now, system: &str, end: DrainEnd) {
        let Some(drain) = self.hsm.drain(system) else { return };
        let outcome = end.describe(system, drain, now);
        let kind =
            if matches!(end, DrainEnd::Complete) { EventKind::HsmDrained } else { EventKind::HsmNotDrained };
        let is_expected = !matches!(end, DrainEnd::TimedOut | DrainEnd::Failed(_));

        self.record_event(now, kind, system, None, Some(outcome.clone()));
        self.hsm.end_draining(system, now, outcome, is_expected);
        self.wake_drain_waiters(now, system);
    }

    /// Marks the groups and jobs that may be waiting for the drain of a file system.
    fn wake_drain_waiters(&mut self, now: Now, system: &str) {
        for mdt in hsm_mdts(&self.config).filter(|mdt| mdt.system == system) {
            if let Some(resource) = self.config.resources.get(mdt.resource) {
                self.groups.mark_for_reconcile(resource.group.clone());
            }
        }
        self.schedule_job_pass(now);
    }

    /// Appends the outcomes of a command's drains to its final result.
    pub(super) fn with_drain_outcomes(&mut self, command: CommandId, mut progress: Progress) -> Progress {
        if let Progress::Done { result: text } | Progress::Failed { reason: text } = &mut progress {
            for outcome in self.hsm.take_notes(command) {
                text.push_str("; ");
                text.push_str(&outcome);
            }
        }
        progress
    }
}
