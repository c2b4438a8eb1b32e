//! Submits commands to the HA manager, waits for them and reports their progress.

use std::collections::VecDeque;
use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::progress::Bar;
use coordinatool_ha_api::command::{Accepted, Progress};
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::jobs::status::{JobState, JobsStatus};
use coordinatool_ha_api::status::CommandStatus;
use coordinatool_http_client::address::segment;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep};

use crate::options::ChangeOptions;
use crate::outcome::{Completion, Outcome, is_unreachable};
use crate::output::progress::{Reporter, reporter_for_one, reporter_for_several};

/// How long the manager may hold a long poll for progress. This is short, because a change between two polls
/// is seen only when the next poll returns.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a wait continues while the manager is unreachable, for example during a restart.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

const RECONNECT_DELAY: Duration = Duration::from_millis(500);
const RECONNECTING: &str = "lost the connection to the HA manager; reconnecting";
/// How often [`wait`] calls its callback while nothing changes.
const TICK_INTERVAL: Duration = Duration::from_millis(200);
/// How often the progress bar queries the number of completed jobs.
const BAR_INTERVAL: Duration = Duration::from_secs(1);

/// A command to submit to the manager.
#[derive(Debug, Clone)]
pub struct CommandRequest {
    /// The API path to post it to.
    pub path: String,
    /// The JSON request body.
    pub body: Map<String, Value>,
    /// The name of the affected object. It prefixes the output if several commands are submitted.
    pub about: String,
}

impl CommandRequest {
    /// Creates a command without parameters.
    pub fn new(path: String, about: &str) -> Self {
        Self { path, body: Map::new(), about: about.to_owned() }
    }

    /// Creates a command for a path below `/api/v1/ha/`.
    pub(crate) fn at(path: &str, about: &str) -> Self {
        Self::new(format!("/api/v1/ha/{path}"), about)
    }

    pub(crate) fn host(host: &str, verb: &str) -> Self {
        Self::at(&format!("hosts/{}/{verb}", segment(host)), host)
    }

    pub(crate) fn group(group: &str, verb: &str) -> Self {
        Self::at(&format!("groups/{}/{verb}", segment(group)), group)
    }

    /// Adds a parameter if `value` is set.
    pub(crate) fn with_some(mut self, key: &str, value: Option<impl Into<Value>>) -> Self {
        self.body.extend(value.map(|value| (key.to_owned(), value.into())));
        self
    }

    /// Adds the parameter `key: true` if `is_set`. Otherwise the body lacks the key.
    pub(crate) fn with_flag(self, key: &str, is_set: bool) -> Self {
        if is_set { self.with(key, true) } else { self }
    }

    /// Submits the command and returns the manager's response.
    pub(crate) async fn post<T: DeserializeOwned>(self, api: &Api) -> Result<T, Failure> {
        api.request(Method::POST, &self.path, Some(&self.body.into()), Duration::ZERO).await
    }

    /// Adds a parameter.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.body.insert(key.to_owned(), value.into());
        self
    }
}

/// Submits `requests` and waits until they complete, unless `--no-wait` or `--dry-run` is set.
pub async fn submit_and_wait(
    api: &Api,
    requests: &[CommandRequest],
    change_options: &ChangeOptions,
) -> Outcome {
    submit_and_wait_for(api, requests, change_options, None).await
}

/// Submits `request` as a dry run, and prints the error if the manager rejects it.
///
/// Unlike [`submit_and_wait`], this installs no Ctrl-C handler. Once a handler is installed, Ctrl-C no longer
/// terminates the process, not even at a later prompt.
pub(crate) async fn submit_dry_run(
    api: &Api,
    request: &CommandRequest,
    change_options: &ChangeOptions,
) -> Result<Accepted, Outcome> {
    let trial = request.clone().with_some("reason", change_options.reason.clone()).with("dry_run", true);
    trial.post(api).await.map_err(|failure| {
        reporter_for_one(change_options.json).failed(&request.about, &failure.error);
        Outcome::of_failure(&failure)
    })
}

/// Like [`submit_and_wait`], for requests that may resume or retry an earlier command. If `resumed_command`
/// is given, it is reported and waited for, in place of the commands that the requests create.
pub(crate) async fn submit_and_wait_for(
    api: &Api,
    requests: &[CommandRequest],
    change_options: &ChangeOptions,
    resumed_command: Option<CommandId>,
) -> Outcome {
    let reporter = if requests.len() > 1 {
        reporter_for_several(change_options.json)
    } else {
        reporter_for_one(change_options.json)
    };
    let mut batch = Batch { api, change_options, reporter, pending: VecDeque::new() };

    let work = async {
        let outcome = batch.submit(requests, resumed_command).await;
        if change_options.no_wait {
            return outcome;
        }
        let all_succeeded = batch.wait().await;
        if outcome == Outcome::Done && !all_succeeded { Outcome::Failed } else { outcome }
    };
    if let Some(outcome) = unless_interrupted(work).await {
        return outcome;
    }

    // Ctrl-C ends only this program. The manager continues with the commands that it has accepted.
    if batch.pending.is_empty() {
        print_error(
            "interrupted before the manager responded; check with `ctool job list` whether the command is \
             running",
        );
    }
    for (_, id) in batch.pending {
        print_error(&format!(
            "command {id} continues on the manager; wait for it with `ctool job wait {id}`"
        ));
    }
    Outcome::Interrupted
}

/// The commands that one command line submits.
struct Batch<'a> {
    api: &'a Api,
    change_options: &'a ChangeOptions,
    reporter: Box<dyn Reporter>,
    /// The accepted commands whose result has not been reported, each with the name of its object.
    pending: VecDeque<(&'a str, CommandId)>,
}

impl<'a> Batch<'a> {
    /// Submits the requests, and adds the accepted commands to `pending`. For a request that resumes or
    /// retries `resumed_command`, it adds `resumed_command` instead. One rejection does not stop the others,
    /// but an unreachable manager does. Returns [`Outcome::Done`] if the manager has accepted all.
    async fn submit(
        &mut self,
        requests: &'a [CommandRequest],
        resumed_command: Option<CommandId>,
    ) -> Outcome {
        let ChangeOptions { reason, dry_run, .. } = self.change_options;
        let mut outcome = Outcome::Done;
        for request in requests {
            // `about` is the name of the object that the request affects.
            let object = request.about.as_str();
            let with_options =
                request.clone().with_some("reason", reason.clone()).with_flag("dry_run", *dry_run);

            match with_options.post::<Accepted>(self.api).await {
                Ok(mut accepted) => {
                    // A dry run creates no command, so it leaves nothing to wait for.
                    accepted.command = accepted.command.map(|own| resumed_command.unwrap_or(own));
                    self.reporter.accepted(object, &accepted, self.change_options);
                    self.pending.extend(accepted.command.map(|id| (object, id)));
                }
                Err(failure) => {
                    self.reporter.failed(object, &failure.error);
                    // An invalid configuration has its own exit code, which a later failure must not replace.
                    if outcome != Outcome::BadConfiguration {
                        outcome = Outcome::of_failure(&failure);
                    }
                    if is_unreachable(&failure.error) {
                        break;
                    }
                }
            }
        }
        outcome
    }

    /// Waits for the pending commands. Returns whether all are known to have succeeded.
    async fn wait(&mut self) -> bool {
        let mut all_succeeded = true;
        // A command stays in the queue while it is waited for, so that it is still there after Ctrl-C.
        while let Some(&(about, id)) = self.pending.front() {
            let completion = report_until_complete(self.api, about, id, &mut *self.reporter).await;
            if completion.is_none() {
                print_error(&format!(
                    "command {id} may still be running; wait for it with `ctool job wait {id}`"
                ));
            }
            all_succeeded &= matches!(completion, Some(Completion::Done(_)));
            self.pending.pop_front();
        }
        all_succeeded
    }
}

/// Waits for a command that was submitted earlier.
pub async fn wait_for(api: &Api, id: CommandId, json: bool) -> Outcome {
    let mut reporter = reporter_for_one(json);
    // The wait below tolerates a manager restart. Fail immediately if no manager is running to begin with.
    if let Err(error) = api.get::<CommandStatus>(&format!("/api/v1/ha/commands/{id}")).await {
        reporter.failed("", &error);
        return Outcome::Failed;
    }

    let waiting = report_until_complete(api, "", id, &mut *reporter);
    let Some(completion) = unless_interrupted(waiting).await else {
        print_error(&format!("command {id} continues on the manager"));
        return Outcome::Interrupted;
    };
    if matches!(completion, Some(Completion::Done(_))) { Outcome::Done } else { Outcome::Failed }
}

/// Runs `work`. Returns `None` if Ctrl-C interrupts it.
pub(crate) async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        result = work => Some(result),
        _ = tokio::signal::ctrl_c() => None,
    }
}

/// Reports a command's progress until it completes. Returns `None` if its result is unknown.
async fn report_until_complete(
    api: &Api,
    about: &str,
    id: CommandId,
    reporter: &mut dyn Reporter,
) -> Option<Completion> {
    let waiting = wait(api, id, |activity| {
        if let Some(activity) = activity {
            reporter.activity(about, activity);
        }
    });
    let result = tokio::select! {
        result = waiting => result,
        never = show_bar(api, id) => never,
    };

    match &result {
        Ok(completion) => reporter.completed(about, id, completion),
        Err(error) => reporter.failed(about, error),
    }
    result.ok()
}

/// Displays a progress bar over a command's jobs until the future is dropped. A command without jobs, such as
/// `move`, gets a spinner. Does nothing if standard error is not a terminal.
async fn show_bar(api: &Api, id: CommandId) -> ! {
    let Some(bar) = Bar::start() else { std::future::pending::<!>().await };
    bar.set_message(&format!("waiting for command {id}"));
    loop {
        sleep(BAR_INTERVAL).await;
        // Errors are ignored here because `wait` reports them.
        if let Ok(JobsStatus { jobs, .. }) = api.get(&format!("/api/v1/ha/commands/{id}/jobs")).await
            && !jobs.is_empty()
        {
            let done = jobs.iter().filter(|job| job.state == JobState::Done).count();
            bar.set_progress(done as u64, jobs.len() as u64);
            bar.set_message(&format!("command {id}: {done} of {} jobs done", jobs.len()));
        }
    }
}

/// Waits until a command completes. Calls `on_progress` with each new activity of the command, and with
/// `None` several times per second, so that it can animate a display.
///
/// # Errors
/// Fails if the command does not exist, or if the manager is unreachable for longer than a restart takes.
pub async fn wait(
    api: &Api,
    id: CommandId,
    mut on_progress: impl FnMut(Option<&str>),
) -> Result<Completion, ApiError> {
    let mut last_activity: Option<String> = None;
    let mut unreachable_since: Option<Instant> = None;
    loop {
        // The first request is not a long poll, so that the current activity is reported immediately.
        let mut path = format!("/api/v1/ha/commands/{id}");
        if last_activity.is_some() {
            path += &format!("?wait={}", LONG_POLL_TIMEOUT.as_secs());
        }
        let poll = api.get_waiting::<CommandStatus>(&path, LONG_POLL_TIMEOUT);

        let status = with_ticks(poll, || on_progress(None)).await;
        let activity = match status.map(|status| status.progress) {
            Ok(Progress::Done { result }) => return Ok(Completion::Done(result)),
            Ok(Progress::Failed { reason }) => return Ok(Completion::Failed(reason)),
            Ok(Progress::Running { doing }) => {
                unreachable_since = None;
                doing
            }
            // A command survives a restart of the manager, so keep asking for a while.
            Err(error) => {
                let since = *unreachable_since.get_or_insert_with(Instant::now);
                if !is_transient(&error) || since.elapsed() > RECONNECT_TIMEOUT {
                    return Err(error);
                }
                RECONNECTING.to_owned()
            }
        };

        if last_activity.as_ref() != Some(&activity) {
            on_progress(Some(&activity));
            last_activity = Some(activity);
        }

        // Normally the long poll delays each iteration. A failed connection returns at once, so sleep before
        // the next attempt.
        if unreachable_since.is_some() {
            sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Runs `work`, and calls `on_tick` regularly until `work` is done.
async fn with_ticks<T>(work: impl Future<Output = T>, mut on_tick: impl FnMut()) -> T {
    tokio::pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return result,
            () = sleep(TICK_INTERVAL) => on_tick(),
        }
    }
}

/// Returns whether a restart of the manager can explain an error.
fn is_transient(error: &ApiError) -> bool {
    match error {
        ApiError::NoManager { .. } | ApiError::Lost(_) => true,
        // The manager is starting, or has not loaded its journal yet.
        ApiError::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
        ApiError::Strange(_) | ApiError::Forbidden { .. } => false,
    }
}
