//! Follows one archive or remove request to its result.
//!
//! Lustre returns no handle for a request, so the engine queries the HSM daemon by FID. A request that the
//! daemon neither lists nor has in its history may be waiting in the MDT. But the MDT may also have dropped
//! it, or the daemon may have completed it between two queries and then restarted.

use std::time::Duration;

use coordinatool_base::time::Mono;

use super::selection::Candidate;
use crate::ports::{Completion, FileRequests, HistoryId, RequestKind, RequestResult};

/// Three times the default `hsm.loop_period`. An MDT that takes longer has reached `hsm.max_requests`.
const DELIVERY_TIME: Duration = Duration::from_secs(30);
/// A request that has not reached the daemon after this time counts as failed.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestOutcome {
    Succeeded,
    Failed(String),
    FileDeleted,
    ResultLost,
    NeverDelivered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    NotSeenYet {
        since: Mono,
    },
    /// The daemon has lost its history, which may have had the result, or the MDT has forgotten the request.
    ResultMayBeLost {
        since: Mono,
    },
    /// The daemon has listed the request.
    SeenInDaemon,
}

#[derive(Debug)]
pub(super) struct SubmittedRequest {
    pub file: Candidate,
    kind: RequestKind,
    /// The file's last completion before this request.
    earlier_completion: Option<Completion>,
    history: HistoryId,
    delivery: Delivery,
    next_file_check: Mono,
}

impl SubmittedRequest {
    /// `before` is the daemon's state from before the submission.
    pub(super) fn new(file: Candidate, kind: RequestKind, before: FileRequests, now: Mono) -> Self {
        let delivery = if before.is_pending(kind) {
            Delivery::SeenInDaemon
        } else {
            Delivery::NotSeenYet { since: now }
        };
        Self {
            file,
            kind,
            earlier_completion: before.last,
            history: before.history,
            delivery,
            next_file_check: now + DELIVERY_TIME,
        }
    }

    pub(super) fn is_delivered(&self) -> bool {
        self.delivery == Delivery::SeenInDaemon
    }

    pub(super) fn is_delivery_overdue(&self, now: Mono) -> bool {
        matches!(self.delivery, Delivery::NotSeenYet { since } if now.since(since) > DELIVERY_TIME)
    }

    /// Returns the outcome of the request, or `None` while it is unfinished. `state` is what the HSM daemon
    /// now has for the file.
    ///
    /// `check_file` derives the outcome from the file in Lustre. It costs a call to the MDT, so it is used
    /// only after a failure, or if the daemon should have the request by now.
    pub(super) fn update(
        &mut self,
        state: FileRequests,
        now: Mono,
        check_file: impl FnOnce() -> Option<RequestOutcome>,
    ) -> Option<RequestOutcome> {
        if state.is_pending(self.kind) {
            self.delivery = Delivery::SeenInDaemon;
            return None;
        }

        // A completion that the daemon did not have before the submission belongs to this request.
        if let Some(completion) = state.last
            && completion.kind == self.kind
            && self.earlier_completion.as_ref() != Some(&completion)
        {
            match completion.result {
                RequestResult::Succeeded => return Some(RequestOutcome::Succeeded),
                RequestResult::Failed(error) => {
                    // A request for a deleted file does not count as failed. Otherwise a user who deletes a
                    // tree could cause so many errors that the run stops.
                    if check_file() == Some(RequestOutcome::FileDeleted) {
                        return Some(RequestOutcome::FileDeleted);
                    }
                    return Some(RequestOutcome::Failed(error));
                }
                // The daemon resubmits the request if the file still needs it, so wait for another
                // completion.
                RequestResult::Forgotten => {
                    self.earlier_completion = Some(completion);
                    self.assume_result_may_be_lost(now);
                }
            }
        }

        // `history` identifies the daemon's list of completions, which is lost in a restart or a takeover.
        // That list may have had the result.
        let has_daemon_restarted = state.history != self.history;
        if has_daemon_restarted && matches!(self.delivery, Delivery::NotSeenYet { .. }) {
            self.assume_result_may_be_lost(now);
        }

        // The daemon has no trace of the request. Check the file from time to time, and once more before
        // giving up.
        let timeout_outcome = self.timeout_outcome(now);
        if timeout_outcome.is_none() && now < self.next_file_check {
            return None;
        }
        self.next_file_check = now + DELIVERY_TIME;
        check_file().or(timeout_outcome)
    }

    /// Returns the outcome of a request that the daemon does not list, or `None` if it can still appear
    /// there.
    fn timeout_outcome(&self, now: Mono) -> Option<RequestOutcome> {
        match self.delivery {
            Delivery::NotSeenYet { since } if now.since(since) >= DELIVERY_TIMEOUT => {
                Some(RequestOutcome::NeverDelivered)
            }
            Delivery::ResultMayBeLost { since } if now.since(since) >= DELIVERY_TIME => {
                Some(RequestOutcome::ResultLost)
            }
            Delivery::NotSeenYet { .. } | Delivery::ResultMayBeLost { .. } => None,
            Delivery::SeenInDaemon => Some(RequestOutcome::ResultLost),
        }
    }

    fn assume_result_may_be_lost(&mut self, now: Mono) {
        self.delivery = Delivery::ResultMayBeLost { since: now };
        self.next_file_check = now;
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::time::Timestamp;

    use super::*;
    use crate::Fid;

    fn completed(cookie: u64, result: RequestResult) -> FileRequests {
        let last = Completion { kind: RequestKind::Archive, cookie, result };
        FileRequests { last: Some(last), ..FileRequests::default() }
    }

    /// Polls once per second. Returns the result, its time in seconds, and the number of calls to the MDT.
    fn follow(
        before: &FileRequests,
        after: &FileRequests,
        from_file: Option<RequestOutcome>,
    ) -> (RequestOutcome, u64, u32) {
        let file = Candidate::new(Timestamp(0), Fid::new(1, 1, 0), 1);
        let mut request = SubmittedRequest::new(file, RequestKind::Archive, before.clone(), Mono::default());
        let mut file_checks = 0;
        let result = (1..1000).find_map(|second| {
            let end = request.update(after.clone(), Mono::default() + Duration::from_secs(second), || {
                file_checks += 1;
                from_file.clone()
            });
            Some((end?, second, file_checks))
        });
        result.expect("the request never ends")
    }

    #[test]
    fn a_request_ends_as_soon_as_the_daemon_or_the_file_shows_its_result() {
        let idle = completed(1, RequestResult::Succeeded);
        let listed = FileRequests { has_pending_archive: true, ..idle.clone() };
        let restarted = FileRequests { history: HistoryId(2), ..FileRequests::default() };
        let succeeded = completed(2, RequestResult::Succeeded);
        let failed = completed(2, RequestResult::Failed("EIO".to_owned()));
        let forgotten = completed(2, RequestResult::Forgotten);
        for (case, before, after, from_file, expected) in [
            ("completed", &idle, &succeeded, None, (RequestOutcome::Succeeded, 1, 0)),
            ("failed", &idle, &failed, None, (RequestOutcome::Failed("EIO".to_owned()), 1, 1)),
            (
                "deleted in the queue",
                &idle,
                &failed,
                Some(RequestOutcome::FileDeleted),
                (RequestOutcome::FileDeleted, 1, 1),
            ),
            (
                "completed, then a restart",
                &idle,
                &restarted,
                Some(RequestOutcome::Succeeded),
                (RequestOutcome::Succeeded, 1, 1),
            ),
            ("failed, then a restart", &idle, &restarted, None, (RequestOutcome::ResultLost, 31, 2)),
            (
                "listed, then a restart",
                &listed,
                &restarted,
                Some(RequestOutcome::Succeeded),
                (RequestOutcome::Succeeded, 1, 1),
            ),
            ("listed, then evicted", &listed, &idle, None, (RequestOutcome::ResultLost, 1, 1)),
            (
                "deleted before the delivery",
                &idle,
                &idle,
                Some(RequestOutcome::FileDeleted),
                (RequestOutcome::FileDeleted, 30, 1),
            ),
            (
                "archived by another copytool",
                &idle,
                &idle,
                Some(RequestOutcome::Succeeded),
                (RequestOutcome::Succeeded, 30, 1),
            ),
            (
                "forgotten, and not resubmitted",
                &listed,
                &forgotten,
                None,
                (RequestOutcome::ResultLost, 31, 2),
            ),
            ("stuck in the MDT", &idle, &idle, None, (RequestOutcome::NeverDelivered, 600, 20)),
        ] {
            assert_eq!(follow(before, after, from_file), expected, "{case}");
        }
    }
}
