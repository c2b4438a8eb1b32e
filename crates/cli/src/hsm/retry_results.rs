//! Waits for the results of `ctool request retry --wait`.
//!
//! The daemon lists a failed request until the request succeeds. But the daemon also removes a request that
//! is forgotten or cancelled, or whose file was deleted, so only its history of completed requests shows a
//! success.

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::progress::Countdown;
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::{count, now, one_line};
use coordinatool_hsm_api::{DeadLetter, Ended, Request, Select, Status};

use super::actions::wait_until;
use super::selection::url_query;
use crate::outcome::CommandError;
use crate::output::tables;

const STATUS_PATH: &str = "/api/v1/hsm/status";
/// The most entries of its history that the daemon returns for one query.
const MAX_HISTORY_LIMIT: u64 = 10_000;

/// The failed requests that a retry selects, in their state before the retry.
pub(super) struct BeforeRetry {
    select: Select,
    requests: Vec<DeadLetter>,
    /// The daemon's clock, in nanoseconds since the epoch.
    time_ns: i64,
}

#[derive(Debug, Clone, PartialEq)]
enum RetryState {
    InProgress,
    Succeeded,
    /// The request failed again, or the MDT rejected it.
    Failed(Box<DeadLetter>),
    /// The request is no longer listed, and has not succeeded.
    Removed,
    /// The request is no longer listed, and the history is too short to show why.
    Unverified,
}

#[derive(Debug, Default)]
pub(super) struct RetryResults {
    /// This count includes `unverified`. If it did not, every retry would count as failed on a daemon that
    /// keeps no history.
    pub succeeded: u64,
    unverified: u64,
    pub failed: Vec<DeadLetter>,
    pub removed: Vec<DeadLetter>,
}

impl BeforeRetry {
    pub(super) async fn query(api: &Api, select: &Select) -> Result<Self, ApiError> {
        let status: Status = api.get(STATUS_PATH).await?;
        let requests = api.get(&format!("/api/v1/hsm/dead-letters{}", url_query(select, &[]))).await?;
        Ok(Self { select: select.clone(), requests, time_ns: status.now })
    }

    /// Waits, without a timeout, until no request is in progress any more.
    pub(super) async fn wait_for_results(self, api: &Api) -> Result<RetryResults, CommandError> {
        let mut states = vec![RetryState::InProgress; self.requests.len()];
        let mut countdown = Countdown::start("still being retried");
        wait_until(async || {
            self.update_states(api, &mut states).await?;
            let in_progress = states.iter().filter(|state| **state == RetryState::InProgress).count();
            countdown.update(in_progress as u64);
            Ok(in_progress == 0)
        })
        .await?;

        let mut results = RetryResults::default();
        for (request, state) in self.requests.into_iter().zip(states) {
            results.add(request, state);
        }
        Ok(results)
    }

    /// Queries the state of each request that may still change. `states` is parallel to `self.requests`.
    async fn update_states(&self, api: &Api, states: &mut [RetryState]) -> Result<(), ApiError> {
        // Drop the filters by cookie and mover, because a request that fails again has another cookie and may
        // have another mover. With `trying`, the list also has the requests whose retry is running.
        let select = Select { cookie: None, mover: None, ..self.select.clone() };
        let query = url_query(&select, &[("trying", "true".to_owned())]);
        let listed: Vec<DeadLetter> = api.get(&format!("/api/v1/hsm/dead-letters{query}")).await?;

        let mut without_success = Vec::new();
        for (before, state) in self.requests.iter().zip(states) {
            if !matches!(state, RetryState::InProgress | RetryState::Failed(_)) {
                continue;
            }
            if let Some(current) = listed.iter().find(|current| is_same_request(before, current)) {
                *state = state_of_listed(before, current);
            } else if let Some(current) = self.success_or_progress(api, before).await? {
                *state = current;
            } else {
                without_success.push(state);
            }
        }

        // This query comes last, because the history may have dropped entries during the other queries.
        if !without_success.is_empty() {
            let is_certain = self.history_covers_retry(api).await?;
            for state in without_success {
                *state = if is_certain { RetryState::Removed } else { RetryState::Unverified };
            }
        }
        Ok(())
    }

    /// Returns the state of a request that is no longer in the list of failed requests, if it has succeeded
    /// or is still in the daemon. Otherwise returns `None`.
    async fn success_or_progress(
        &self,
        api: &Api,
        request: &DeadLetter,
    ) -> Result<Option<RetryState>, ApiError> {
        if self.has_succeeded(api, request).await? {
            return Ok(Some(RetryState::Succeeded));
        }

        // Check whether the daemon still has the request. A successful request enters the history only after
        // the MDT has acknowledged the result.
        let select = Select {
            fids: vec![request.fid],
            action: Some(request.action.clone()),
            archive_id: Some(request.archive_id),
            ..Select::default()
        };
        let current: Vec<Request> =
            api.get(&format!("/api/v1/hsm/requests{}", url_query(&select, &[]))).await?;
        if !current.is_empty() {
            return Ok(Some(RetryState::InProgress));
        }

        // The request may have completed between the two queries.
        Ok(if self.has_succeeded(api, request).await? { Some(RetryState::Succeeded) } else { None })
    }

    async fn has_succeeded(&self, api: &Api, request: &DeadLetter) -> Result<bool, ApiError> {
        let history = query_history(api, ("fid", request.fid.to_string())).await?;
        Ok(history.iter().any(|completed| {
            let is_same = completed.action == request.action && completed.archive_id == request.archive_id;
            is_same && completed.ended >= self.time_ns && completed.outcome == "done" && completed.status == 0
        }))
    }

    /// Returns whether the daemon's history has all requests that have completed since the retry. The history
    /// is empty after a restart or a takeover, and drops its oldest entries when it is full.
    async fn history_covers_retry(&self, api: &Api) -> Result<bool, ApiError> {
        let status: Status = api.get(STATUS_PATH).await?;
        if status.started > self.time_ns {
            return Ok(false);
        }
        if status.history.kept < status.history.most {
            return Ok(true);
        }

        let newest_first = query_history(api, ("limit", MAX_HISTORY_LIMIT.to_string())).await?;
        Ok(newest_first.last().is_some_and(|oldest| oldest.ended < self.time_ns))
    }
}

async fn query_history(api: &Api, parameter: (&str, String)) -> Result<Vec<Ended>, ApiError> {
    api.get(&format!("/api/v1/hsm/history{}", url_query(&Select::default(), &[parameter]))).await
}

/// The cookie is not compared, because a resubmitted request gets a new one.
fn is_same_request(one: &DeadLetter, other: &DeadLetter) -> bool {
    one.fid == other.fid && one.action == other.action && one.archive_id == other.archive_id
}

/// Compares a failed request before and after the retry command.
fn state_of_listed(before: &DeadLetter, current: &DeadLetter) -> RetryState {
    let is_active = current.trying || current.asking || current.retry.is_some();
    // Also compare the times of the last failure. If the request was forgotten between the two queries, its
    // count of failures has restarted.
    let has_new_failure = current.failures > before.failures || current.failed > before.failed;
    if !is_active && (has_new_failure || current.refused.is_some()) {
        RetryState::Failed(Box::new(current.clone()))
    } else {
        RetryState::InProgress
    }
}

impl RetryResults {
    fn add(&mut self, before: DeadLetter, state: RetryState) {
        match state {
            RetryState::InProgress => {}
            RetryState::Succeeded => self.succeeded += 1,
            RetryState::Unverified => {
                self.succeeded += 1;
                self.unverified += 1;
            }
            RetryState::Failed(current) => self.failed.push(*current),
            RetryState::Removed => self.removed.push(before),
        }
    }

    pub(super) fn warn_about_unverified(&self) {
        if self.unverified > 0 {
            print_error(&format!(
                "warning: cannot verify that {} succeeded: the daemon has restarted, or its history is too \
                 short (`history_size`); check the files with `lfs hsm_state`",
                count(self.unverified, "request")
            ));
        }
    }

    pub(super) fn render(&self) -> String {
        let mut text = format!("{} succeeded\n", count(self.succeeded, "request"));
        if !self.failed.is_empty() {
            let table = tables::failed_requests(&self.failed, now(), columns());
            text += &format!("{} failed again:\n{table}", self.failed.len());
        }

        if !self.removed.is_empty() {
            text += &format!(
                "{} ended without success (forgotten, cancelled, no longer needed, or the file was \
                 deleted):\n",
                self.removed.len()
            );
        }
        for request in &self.removed {
            text += &format!("  {} {}\n", request.fid, one_line(&request.action));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::aliases::Command;
    use crate::hsm::actions::retry;
    use crate::hsm::mock_daemon::{MockDaemon, parse};
    use crate::outcome::{Outcome, block_on};

    const FID: &str = "[0x1:0x2:0x0]";
    const RETRY_TIME: i64 = 100;

    fn failed_request(failures: u32) -> Value {
        json!({"fid": FID, "action": "ARCHIVE", "archive_id": 1, "failures": failures})
    }

    fn success(time: i64) -> Value {
        json!({"fid": FID, "action": "ARCHIVE", "archive_id": 1, "ended": time, "outcome": "done"})
    }

    /// Retries one request. `after` answers the queries that follow the retry.
    fn run(
        filter: &str,
        history_size: u64,
        mut after: impl FnMut(&str) -> Value + Send + 'static,
    ) -> Outcome {
        let mut has_retried = false;
        let daemon = MockDaemon::start(move |path, _| match path {
            STATUS_PATH => {
                json!({"now": RETRY_TIME, "started": 1, "history": {"kept": 1, "most": history_size}})
            }
            "/api/v1/hsm/dead-letters/retry" => {
                has_retried = true;
                json!({"selected": 1})
            }
            _ if has_retried => after(path),
            _ => json!([failed_request(1)]),
        });
        let Command::Retry(options) = parse(&["retry", filter, "--wait"]) else { unreachable!() };
        block_on(retry(&daemon.api, options)).unwrap()
    }

    fn with_history(entry: Value) -> impl FnMut(&str) -> Value {
        move |path| if path.contains("/history") { json!([entry]) } else { json!([]) }
    }

    #[test]
    fn a_request_that_is_no_longer_listed_needs_a_new_success_in_the_history() {
        assert_eq!(run("--all", 10, with_history(success(RETRY_TIME + 1))), Outcome::Done);
        assert_eq!(run("--all", 10, |_| json!([])), Outcome::Failed, "it was forgotten");
        assert_eq!(run("--all", 1, with_history(success(RETRY_TIME - 1))), Outcome::Failed);

        let mut cancelled = success(RETRY_TIME + 1);
        cancelled["outcome"] = "cancelled".into();
        assert_eq!(run("--all", 10, with_history(cancelled)), Outcome::Failed);
    }

    #[test]
    fn a_history_that_is_too_short_causes_no_failure() {
        assert_eq!(run("--all", 0, |_| json!([])), Outcome::Done);

        let mut other = success(RETRY_TIME + 1);
        other["action"] = "RESTORE".into();
        assert_eq!(run("--all", 1, with_history(other)), Outcome::Done);
    }

    #[test]
    fn a_request_that_is_still_in_the_daemon_is_waited_for() {
        let mut has_completed = false;
        let after = move |path: &str| {
            if path.contains("/requests") {
                has_completed = true;
                json!([{"fid": FID}])
            } else if path.contains("/history") && has_completed {
                json!([success(RETRY_TIME + 1)])
            } else {
                json!([])
            }
        };
        assert_eq!(run("--all", 10, after), Outcome::Done);
    }

    #[test]
    fn a_new_failure_on_another_mover_is_found() {
        let after = |path: &str| {
            let matches = path.contains("/dead-letters") && !path.contains("mover=");
            if matches { json!([failed_request(2)]) } else { json!([]) }
        };
        assert_eq!(run("--mover=m1", 0, after), Outcome::Failed);
    }

    #[test]
    fn a_new_failure_is_distinguished_from_a_running_retry() {
        let before = DeadLetter { failures: 2, ..DeadLetter::default() };
        let state = |change: fn(&mut DeadLetter)| {
            let mut current = before.clone();
            change(&mut current);
            state_of_listed(&before, &current)
        };
        assert_eq!(state(|_| ()), RetryState::InProgress, "the retry has not started yet");
        assert_eq!(state(|now| now.trying = true), RetryState::InProgress);
        assert_eq!(state(|now| now.asking = true), RetryState::InProgress);
        let planned = |now: &mut DeadLetter| (now.failures, now.retry) = (3, Some(1));
        assert_eq!(state(planned), RetryState::InProgress, "an automatic retry is scheduled");
        assert!(matches!(state(|now| now.failures = 3), RetryState::Failed(_)));
        assert!(matches!(state(|now| (now.failures, now.failed) = (1, 1)), RetryState::Failed(_)));
        assert!(matches!(state(|now| now.refused = Some(22)), RetryState::Failed(_)));
    }
}
