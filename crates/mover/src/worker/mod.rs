//! Runs one request on its own thread, and reports the result to the MDT. Every call here can block.

mod archive;
mod failure;
mod lustre;
mod process;
mod remove;
mod restore;
mod restore_commit;
mod retry;

use std::io;

use coordinatool_archive::{Archive, ColdCopy, Error, Metadata, Result};
use coordinatool_base::time::Mono;
use coordinatool_destinations::file_properties::LustreResult;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::recall::{DeferralCause, DeferredRestore};
use coordinatool_hsm_protocol::shim::{Event, MoverCompletion};
use coordinatool_lustre::transfer::errno_of;
use coordinatool_mover_link::completion::{
    LEASE_WAIT_TIMEOUT, SUCCESS_LEASE_WAIT_TIMEOUT, is_unheard, status_of,
};
use coordinatool_mover_link::guards::{self, FileHsmState, GuardError, HsmFile, MIN_COOKIE_REUSE_TIME};

use self::failure::{FailureContext, FailureReport};
pub use self::lustre::{LustreClient, OpenFile, VolatileFile};
pub use self::process::{MoverProcess, Observation, WorkerSettings};
pub use self::retry::AvailableDestinations;
use self::retry::NextStep;
pub use crate::attempt::Attempt;
use crate::attempt::{StopReason, Transfer};
pub use crate::event_fifo::RequestStep;

/// What the coordinator must learn about the end of an attempt.
#[derive(Debug)]
pub enum AttemptEnd {
    Event(Event<'static>),
    Deferred(DeferredRestore),
}

/// The MDT's reply to the report of a success.
type MdtReply = io::Result<()>;

type FileOf<P> = <<P as MoverProcess>::Lustre as LustreClient>::File;
type VolatileOf<P> = <<P as MoverProcess>::Lustre as LustreClient>::Volatile;

pub struct Worker<'a, P: MoverProcess> {
    process: &'a P,
    attempt: &'a Attempt,
    lustre: &'a P::Lustre,
    item: &'a ActionItem,
    started_at: Mono,
}

impl<'a, P: MoverProcess> Worker<'a, P> {
    pub fn new(process: &'a P, attempt: &'a Attempt) -> Self {
        Self { process, attempt, lustre: process.lustre(), item: &attempt.item, started_at: process.now() }
    }

    pub fn run(&self) -> AttemptEnd {
        let ActionItem { action, fid, .. } = self.item;
        let completion = match self.run_with_retries() {
            Ok(Ok(())) => {
                tracing::info!("{action} of {fid} succeeded");
                self.complete(0)
            }
            Ok(Err(error)) => {
                tracing::warn!("the MDT rejected the completed {action} of {fid}: {error}");
                MoverCompletion { unheard: true, ..self.complete(errno_of(Err(error))) }
            }
            Err(error) => return self.fail(&error),
        };
        AttemptEnd::Event(Event::Ended(completion))
    }

    /// Repeats the request after temporary errors, as `retry::next_step` decides, and sleeps in between. `Ok`
    /// means that the work is done and its success was sent to the MDT, which may still have rejected it. An
    /// error has not been reported to the MDT yet.
    ///
    /// An *attempt* is this mover's whole work on the request, including these retries.
    fn run_with_retries(&self) -> Result<MdtReply> {
        let ActionItem { action, fid, .. } = *self.item;
        let mut first_failure_at = None;
        loop {
            let error = match self.run_once() {
                Ok(reply) => {
                    self.observe(Observation::Served);
                    return Ok(reply);
                }
                Err(error) => error,
            };

            // If a restore needs an `old_destination` that is unavailable, it goes back to the coordinator at
            // once. Otherwise it would occupy a slot that the mover needs for restores from its own
            // destinations.
            let is_of_old_destination = matches!(error, Error::OldDestinationUnavailable(_));
            if is_of_old_destination {
                self.observe(Observation::OldDestinationFailed(&error));
                if self.process.can_defer() {
                    return Err(error);
                }
            }

            let now = self.process.now();
            let failing_for = now.since(*first_failure_at.get_or_insert(now));
            let available = self.process.available_destinations(self.item.archive_id);
            let next_step = retry::next_step(action, &error, failing_for, available);

            // Count the delay, for the alert about requests that keep failing. An unavailable destination has
            // its own alert.
            if next_step != NextStep::Fail
                && !is_of_old_destination
                && available == AvailableDestinations::All
            {
                self.observe(Observation::Delayed { error: &error, failing_for });
            }

            match next_step {
                NextStep::RetryAfter(delay) => {
                    let is_first_failure = failing_for.is_zero();
                    if is_first_failure {
                        tracing::warn!("the {action} of {fid} is delayed: {error}");
                    }
                    self.process.sleep(delay, &self.attempt.control)?;
                }
                NextStep::ReturnToCoordinator => {
                    // `StopReason::Returned` makes the caller give the request back to the HSM daemon, and
                    // report nothing to the MDT.
                    self.attempt.stop(StopReason::Returned);
                    return Err(error);
                }
                NextStep::Fail => return Err(error),
            }
        }
    }

    fn run_once(&self) -> Result<MdtReply> {
        self.check_assigned()?;
        match self.item.action {
            Action::Archive => self.archive(),
            Action::Restore => self.restore(),
            Action::Remove => self.remove(),
            Action::Cancel => Err(Error::Cancelled),
        }
    }

    fn observe(&self, observation: Observation<'_>) {
        self.process.observe(self.attempt, observation);
    }

    /// Reports the progress to the MDT. Another thread calls this while [`Self::run`] is copying.
    pub(crate) fn report_progress(&self) {
        if self.is_revoked() {
            return;
        }
        let Some(reported_bytes) = &mut *self.attempt.reported_bytes.lock() else { return };
        let done_bytes = self.attempt.done_bytes();
        match errno_of(self.lustre.progress(self.item.key(), *reported_bytes..done_bytes)) {
            0 => *reported_bytes = done_bytes,
            libc::ECANCELED => self.attempt.stop(StopReason::Cancelled),
            libc::ENOENT => self.attempt.stop(StopReason::Forgotten),
            errno => tracing::warn!(errno, "cannot report the progress of {} to the MDT", self.item.fid),
        }
        self.observe(Observation::Step(RequestStep::Running));
    }

    fn own_archive(&self) -> Result<&'a Archive> {
        self.process.archive(self.item.archive_id).ok_or_else(|| Error::Other {
            errno: libc::EINVAL,
            message: format!("archive {} has no destination", self.item.archive_id),
        })
    }

    fn open_file(&self) -> Result<FileOf<P>> {
        self.lustre.open(self.item.fid).or_cannot("open the file")
    }

    /// Fails if the attempt was stopped, or if another mover may have the request by now.
    fn check_assigned(&self) -> Result<()> {
        if !self.process.wait_for_lease(LEASE_WAIT_TIMEOUT) {
            self.attempt.stop(StopReason::Returned);
        }
        self.attempt.control.check()
    }

    fn is_revoked(&self) -> bool {
        self.attempt.stop_reason() == Some(StopReason::Revoked)
    }

    fn query_mdt(&self) -> io::Result<()> {
        self.lustre.progress(self.item.key(), 0..0)
    }

    /// Like [`Self::check_assigned`], and also fails if the request has ended on the MDT.
    fn confirm_request_with_mdt(&self) -> Result<()> {
        self.attempt.control.check()?;

        let reply = self.query_mdt();
        if reply.as_ref().is_err_and(|error| error.raw_os_error() == Some(libc::ENOENT)) {
            self.attempt.stop(StopReason::Forgotten);
        }
        reply.or_cannot("confirm the request with the MDT")?;

        self.check_assigned()
    }

    fn begin_transfer(&self, metadata: &Metadata, passes: usize) {
        let transfer =
            Transfer { path: metadata.path.clone(), size: metadata.attributes.size, passes: passes as u64 };
        let is_first_try = self.attempt.transfer.set(transfer).is_ok();
        if is_first_try {
            self.observe(Observation::Step(RequestStep::Start));
        }
        self.observe(Observation::Step(RequestStep::Running));
    }

    /// Fails if a success must not be reported. An expired lease alone does not prevent that, because the
    /// work is done and the MDT accepts only one completion.
    fn check_may_report_success(&self) -> Result<()> {
        *self.attempt.reported_bytes.lock() = None;
        self.process.wait_for_lease(SUCCESS_LEASE_WAIT_TIMEOUT);
        if self.is_revoked() { Err(Error::Cancelled) } else { Ok(()) }
    }

    fn may_have_lost_cookie(&self) -> bool {
        self.process.now().since(self.started_at) >= MIN_COOKIE_REUSE_TIME
    }

    /// Fails if the success of this ARCHIVE or REMOVE could end the restore of another file.
    fn confirm_cookie(&self, file: &FileOf<P>) -> MdtReply {
        // The MDT's log does not show a cancelled request, although the MDT waits for its result.
        let is_cancelled = self.attempt.stop_reason() == Some(StopReason::Cancelled);
        if is_cancelled || !self.may_have_lost_cookie() {
            return Ok(());
        }
        guards::confirm_request(file, self.process.search_budget(), || self.process.now())
    }

    /// Reports a failure to the MDT if that is safe, and returns what the coordinator must learn.
    fn fail(&self, error: &Error) -> AttemptEnd {
        let ActionItem { action, fid, .. } = *self.item;
        self.observe(Observation::Failed(error));

        // No progress report may follow the completion.
        *self.attempt.reported_bytes.lock() = None;

        let event = match failure::decide(action, error, self.failure_context()) {
            FailureReport::Defer(copy) => {
                tracing::debug!("deferring the {action} of {fid}: {error}");
                return AttemptEnd::Deferred(self.cold_restore(copy));
            }
            FailureReport::AwaitOldDestination => {
                tracing::debug!("deferring the {action} of {fid}: {error}");
                let restore = DeferredRestore::without_old_destination(self.item.key(), error.to_string());
                return AttemptEnd::Deferred(restore);
            }
            FailureReport::Return => {
                tracing::info!(returned = %action, "returning the {action} of {fid} to the coordinator");
                Event::Abandoned { key: self.item.key() }
            }
            FailureReport::Withhold { status } => {
                tracing::error!("{action} of {fid} failed: {error}");
                Event::Withheld(self.complete(status))
            }
            FailureReport::Forgotten => {
                tracing::warn!("{action} of {fid} stopped, and the MDT no longer has the request: {error}");
                Event::Ended(MoverCompletion { unheard: true, ..self.complete(libc::ENOENT) })
            }
            FailureReport::ToMdt { mdt_errno, status } => self.fail_on_mdt(error, mdt_errno, status),
        };
        AttemptEnd::Event(event)
    }

    fn cold_restore(&self, copy: &ColdCopy) -> DeferredRestore {
        let cause = match (&copy.recall_result, copy.is_recalling) {
            (Some(Ok(())), _) => DeferralCause::RecallStarted,
            (_, true) => DeferralCause::Recalling,
            (_, false) => DeferralCause::Cold,
        };
        DeferredRestore {
            cookie: self.item.cookie,
            fid: self.item.fid,
            destination: copy.storage.name(),
            daily_limit_bytes: copy.storage.daily_limit_bytes(),
            location: copy.location.clone(),
            bytes: copy.bytes,
            cause,
        }
    }

    fn fail_on_mdt(&self, error: &Error, mdt_errno: i32, status: i32) -> Event<'static> {
        let ActionItem { action, fid, .. } = *self.item;
        if status == libc::ECANCELED {
            tracing::info!("{action} of {fid} was cancelled");
        } else if matches!(error, Error::Cancelled) {
            tracing::warn!("{action} of {fid} stopped: the MDT no longer has the request");
        } else if action == Action::Restore && matches!(error, Error::Cold(_)) {
            tracing::error!(
                "{action} of {fid} failed: {error}; to wait for a recall, the HSM daemon must be up to date \
                 and have a client_grace_ms above 0"
            );
        } else {
            tracing::error!("{action} of {fid} failed: {error}");
        }

        // The coordinator must also learn if the MDT rejects this report.
        let mdt_result = -errno_of(self.lustre.end(self.item, mdt_errno));
        let unheard = is_unheard(action.hsma(), status, mdt_result);
        Event::Ended(MoverCompletion {
            unheard,
            ..self.complete(status_of(action.hsma(), status, mdt_result))
        })
    }

    /// Queries the MDT and the lease for [`failure::decide`].
    fn failure_context(&self) -> FailureContext {
        let mut context = FailureContext::default();
        // The queries can block on the MDT. Skip them if the request goes back to the coordinator in any
        // case.
        if self.attempt.stop_reason() < Some(StopReason::Returned) {
            let state = self.lustre.open(self.item.fid).and_then(|file| file.state());
            context.has_current_copy = state.is_ok_and(FileHsmState::counts_as_archived);
            context.mdt_reply = errno_of(self.query_mdt());
            context.lease_expired = !self.process.wait_for_lease(LEASE_WAIT_TIMEOUT);
            context.coordinator_completes = self.process.has_lease();
            context.can_defer = self.process.can_defer();
        }
        FailureContext { stop: self.attempt.stop_reason(), ..context }
    }

    /// Writes the last event to the FIFO, and returns the completion for the coordinator.
    fn complete(&self, status: i32) -> MoverCompletion {
        self.observe(Observation::Step(RequestStep::End(status)));
        MoverCompletion { key: self.item.key(), dfid: self.item.dfid, status, unheard: false, cancel: false }
    }
}

/// Returns the error with which a request fails when a guard has stopped it.
fn request_error(error: &GuardError) -> Error {
    Error::Lustre { errno: error.errno(), message: error.to_string() }
}
