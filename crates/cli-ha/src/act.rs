//! Submits commands to the HA manager, waits for them and reports their progress.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::command::{Accepted, Progress};
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::jobs::status::{JobState, JobsStatus};
use coordinatool_ha_model::status::CommandStatus;
use coordinatool_http_client::address::segment;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::Outcome;
use super::options::Acting;

/// How long the manager may hold a long poll for progress. This is short, because a change between two polls
/// is seen only when the next poll returns.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a wait continues while the manager is unreachable, for example during a restart.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the progress bar queries the number of completed jobs.
const BAR_INTERVAL: Duration = Duration::from_secs(1);

/// A command to submit to the manager.
#[derive(Debug, Clone)]
pub struct Order {
    /// The API path to post it to.
    pub path: String,
    /// The JSON request body.
    pub body: Map<String, Value>,
    /// The name of the affected object. It prefixes the output if several commands are submitted.
    pub about: String,
}

impl Order {
    /// Creates a command without parameters.
    pub fn new(path: String, about: &str) -> Self {
        Self { path, body: Map::new(), about: about.to_owned() }
    }

    /// Creates a command for a path below `/api/v1/ha/`.
    pub(super) fn at(path: &str, about: &str) -> Self {
        Self::new(format!("/api/v1/ha/{path}"), about)
    }

    pub(super) fn host(host: &str, verb: &str) -> Self {
        Self::at(&format!("hosts/{}/{verb}", segment(host)), host)
    }

    pub(super) fn group(group: &str, verb: &str) -> Self {
        Self::at(&format!("groups/{}/{verb}", segment(group)), group)
    }

    /// Adds a parameter if `value` is set.
    pub(super) fn with_some(mut self, key: &str, value: Option<impl Into<Value>>) -> Self {
        self.body.extend(value.map(|value| (key.to_owned(), value.into())));
        self
    }

    /// Submits the command and returns the manager's response.
    pub(super) async fn post<T: DeserializeOwned>(self, api: &Api) -> Result<T, Failure> {
        api.request(Method::POST, &self.path, Some(&self.body.into()), Duration::ZERO).await
    }

    /// Adds a parameter.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.body.insert(key.to_owned(), value.into());
        self
    }
}

/// The result of a completed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// The command succeeded, with this result text.
    Done(String),
    /// The command failed, for this reason.
    Failed(String),
}

/// Prints the progress and results of commands.
trait Reporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, acting: &Acting);
    /// Reports that a command has started a new activity.
    fn doing(&mut self, _about: &str, _doing: &str) {}
    fn ended(&mut self, about: &str, command: CommandId, end: &End);
    fn failed(&mut self, about: &str, error: &ApiError);
}

fn reporter(json: bool, several: bool) -> Box<dyn Reporter> {
    if json { Box::new(JsonReporter) } else { Box::new(TextReporter { several }) }
}

/// Submits `orders` and waits until they complete, unless `--no-wait` or `--dry-run` is set.
pub async fn carry_out(api: &Api, orders: &[Order], acting: &Acting) -> Outcome {
    carry_out_for(api, orders, acting, None).await
}

/// Submits `order` as a dry run, and prints the error if the manager rejects it.
///
/// Unlike [`carry_out`], this installs no Ctrl-C handler. Once a handler is installed, Ctrl-C no longer
/// terminates the process, not even at a later prompt.
pub(super) async fn submit_dry_run(api: &Api, order: &Order, acting: &Acting) -> Result<Accepted, Outcome> {
    let trial = order.clone().with_some("reason", acting.reason.clone()).with("dry_run", true);
    trial.post(api).await.map_err(|failure| {
        reporter(acting.json, false).failed(&order.about, &failure.error);
        if is_invalid_configuration(&failure) { Outcome::BadConfiguration } else { Outcome::Failed }
    })
}

/// Prints an informational line: to standard output, or to standard error with `--json`.
pub(super) fn print_notice(acting: &Acting, text: &str) {
    if acting.json { print_error(text) } else { say(text) }
}

/// Like [`carry_out`], but reports and waits for the command `other`, if given. Used to resume or retry that
/// command.
pub(super) async fn carry_out_for(
    api: &Api,
    orders: &[Order],
    acting: &Acting,
    other: Option<CommandId>,
) -> Outcome {
    let mut pending: VecDeque<(&str, CommandId)> = VecDeque::new();
    let mut reporter = reporter(acting.json, orders.len() > 1);
    let work = async {
        let mut all_succeeded = true;
        let mut invalid_configuration = false;
        for order in orders {
            let full = order.clone().with_some("reason", acting.reason.clone());
            match full.with_some("dry_run", acting.dry_run.then_some(true)).post::<Accepted>(api).await {
                Ok(mut accepted) => {
                    accepted.command = accepted.command.map(|own| other.unwrap_or(own));
                    reporter.accepted(&order.about, &accepted, acting);
                    pending.extend(accepted.command.map(|id| (order.about.as_str(), id)));
                }
                Err(failure) => {
                    all_succeeded = false;
                    invalid_configuration |= is_invalid_configuration(&failure);
                    reporter.failed(&order.about, &failure.error);
                    if is_unreachable(&failure.error) {
                        break;
                    }
                }
            }
        }
        while let Some((about, id)) = pending.front().copied().filter(|_| !acting.no_wait) {
            let done = report_end(api, about, id, &mut *reporter).await;
            if done.is_none() {
                print_error(&format!(
                    "command {id} may still be running; wait for it with `ctool job wait {id}`"
                ));
            }
            all_succeeded &= done == Some(true);
            pending.pop_front();
        }
        match (all_succeeded, invalid_configuration) {
            (true, _) => Outcome::Done,
            (false, true) => Outcome::BadConfiguration,
            (false, false) => Outcome::Failed,
        }
    };
    if let Some(outcome) = unless_interrupted(work).await {
        return outcome;
    }
    if pending.is_empty() {
        print_error(
            "interrupted before the manager responded; check with `ctool job list` whether the \
                 command is running",
        );
    }
    for (_, id) in pending {
        print_error(&format!(
            "command {id} continues on the manager; wait for it with `ctool job wait {id}`"
        ));
    }
    Outcome::Interrupted
}

/// Waits for a command that was submitted earlier.
pub async fn wait_for(api: &Api, id: CommandId, json: bool) -> Outcome {
    let mut reporter = reporter(json, false);
    // The wait below tolerates a manager restart. Fail immediately if no manager is running to begin with.
    if let Err(error) = api.get::<CommandStatus>(&format!("/api/v1/ha/commands/{id}")).await {
        reporter.failed("", &error);
        return Outcome::Failed;
    }
    match unless_interrupted(report_end(api, "", id, &mut *reporter)).await {
        Some(Some(true)) => Outcome::Done,
        Some(_) => Outcome::Failed,
        None => {
            print_error(&format!("command {id} continues on the manager"));
            Outcome::Interrupted
        }
    }
}

/// Runs `work`. Returns `None` if Ctrl-C interrupts it.
pub(super) async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        result = work => Some(result),
        _ = tokio::signal::ctrl_c() => None,
    }
}

/// Reports a command's progress until it completes. Returns whether it succeeded, or `None` if the result is
/// unknown.
async fn report_end(api: &Api, about: &str, id: CommandId, reporter: &mut dyn Reporter) -> Option<bool> {
    let on_progress = |doing: Option<&str>| {
        if let Some(doing) = doing {
            reporter.doing(about, doing);
        }
    };
    let end = tokio::select! {
        end = wait(api, id, on_progress) => end,
        never = show_bar(api, id) => match never {},
    };
    let end = end.map_err(|error| reporter.failed(about, &error)).ok()?;
    reporter.ended(about, id, &end);
    Some(matches!(end, End::Done(_)))
}

/// Displays a progress bar over a command's jobs until the future is dropped. A command without jobs, such as
/// `move`, gets a spinner. Does nothing if standard error is not a terminal.
async fn show_bar(api: &Api, id: CommandId) -> Infallible {
    let Some(bar) = Bar::start() else { return std::future::pending().await };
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
/// `None` several times per second.
///
/// # Errors
/// Fails if the command does not exist, or if the manager is unreachable for longer than a restart takes.
pub async fn wait(
    api: &Api,
    id: CommandId,
    mut on_progress: impl FnMut(Option<&str>),
) -> Result<End, ApiError> {
    let mut last = None;
    let mut unreachable_since: Option<Instant> = None;
    let path = format!("/api/v1/ha/commands/{id}");
    loop {
        // The first request is not a long poll, so that the current activity is reported immediately.
        let poll_path = if last.is_none() {
            path.clone()
        } else {
            format!("{path}?wait={}", LONG_POLL_TIMEOUT.as_secs())
        };
        let answer = api.get_waiting::<CommandStatus>(&poll_path, LONG_POLL_TIMEOUT);
        tokio::pin!(answer);
        let answer = loop {
            tokio::select! {
                answer = &mut answer => break answer,
                () = sleep(Duration::from_millis(200)) => on_progress(None),
            }
        };
        match answer {
            Ok(status) => {
                unreachable_since = None;
                match status.progress {
                    Progress::Done { result } => return Ok(End::Done(result)),
                    Progress::Failed { reason } => return Ok(End::Failed(reason)),
                    Progress::Running { doing } => {
                        if last.as_ref() != Some(&doing) {
                            on_progress(Some(&doing));
                            last = Some(doing);
                        }
                    }
                }
            }
            Err(error) => {
                let is_transient = match &error {
                    ApiError::NoManager { .. } | ApiError::Lost(_) => true,
                    // The manager is starting, or has not loaded its journal yet.
                    ApiError::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
                    ApiError::Strange(_) | ApiError::Forbidden { .. } => false,
                };
                let since = *unreachable_since.get_or_insert_with(Instant::now);
                if !is_transient || since.elapsed() > RECONNECT_TIMEOUT {
                    return Err(error);
                }
                if last.as_deref() != Some(RECONNECTING) {
                    on_progress(Some(RECONNECTING));
                    last = Some(RECONNECTING.to_owned());
                }
                sleep(Duration::from_millis(500)).await;
            }
        }
    }
}

/// Returns whether the manager is unreachable, so that further requests are pointless.
pub(super) fn is_unreachable(error: &ApiError) -> bool {
    matches!(error, ApiError::NoManager { .. } | ApiError::Forbidden { .. })
}

/// Returns whether the manager rejected its configuration files.
pub(super) fn is_invalid_configuration(failure: &Failure) -> bool {
    failure.kind == Some(ErrorKind::InvalidConfiguration)
}

const RECONNECTING: &str = "lost the connection to the HA manager; reconnecting";

/// Reports as text on standard output.
struct TextReporter {
    /// Whether lines need the name of their object, because several commands were submitted.
    several: bool,
}

impl TextReporter {
    fn line(&self, about: &str, text: &str) {
        let text = one_line(text);
        if self.several && !about.is_empty() { say(&format!("{about}: {text}")) } else { say(&text) }
    }
}

impl Reporter for TextReporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, acting: &Acting) {
        let would = if acting.dry_run { "would: " } else { "" };
        if accepted.consequences.is_empty() && accepted.command.is_none() {
            self.line(about, "would change nothing");
        }
        for consequence in &accepted.consequences {
            self.line(about, &format!("{would}{consequence}"));
        }
        if let (Some(id), true) = (accepted.command, acting.no_wait) {
            self.line(about, &format!("command {id}"));
        }
    }

    fn doing(&mut self, about: &str, doing: &str) {
        self.line(about, &format!("... {doing}"));
    }

    fn ended(&mut self, about: &str, command: CommandId, end: &End) {
        match end {
            End::Done(result) if result.is_empty() || result == "done" => self.line(about, "done"),
            End::Done(result) => self.line(about, &format!("done: {}", result.trim_start_matches("done; "))),
            End::Failed(reason) => {
                let about = if self.several { format!("{about}: ") } else { String::new() };
                print_error(&format!("{about}command {command} failed: {reason}"));
            }
        }
    }

    fn failed(&mut self, about: &str, error: &ApiError) {
        let text = error.to_string();
        // Most errors from the manager already name their object.
        let general = text.contains(about) || is_unreachable(error);
        print_error(&if self.several && !general { format!("{about}: {text}") } else { text });
    }
}

/// Reports on standard output as one JSON object per line.
struct JsonReporter;

impl Reporter for JsonReporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, acting: &Acting) {
        if accepted.command.is_none() || acting.no_wait {
            let Accepted { command, consequences } = accepted;
            say(&json!({"object": about, "command": command, "consequences": consequences}).to_string());
        }
    }

    fn ended(&mut self, about: &str, command: CommandId, end: &End) {
        let progress = match end {
            End::Done(result) => Progress::Done { result: result.clone() },
            End::Failed(reason) => Progress::Failed { reason: reason.clone() },
        };
        say(&json!({"object": about, "command": command, "progress": progress}).to_string());
    }

    fn failed(&mut self, about: &str, error: &ApiError) {
        let errors = match error {
            ApiError::Refused { errors, .. } => errors.clone(),
            other => vec![other.to_string()],
        };
        say(&json!({"object": about, "errors": errors}).to_string());
    }
}
