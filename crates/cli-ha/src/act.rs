//! Commands that change something: handed in, then waited for.

use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::{complain, say};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::command::{Accepted, Progress};
use coordinatool_ha_model::ids::CommandId;
use coordinatool_ha_model::status::CommandStatus;
use coordinatool_http_client::address::segment;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::Outcome;
use super::options::Acting;

/// How long the manager may take over a question for news. What changed between two questions is only seen with the answer
/// to the next, so not too long.
const NEWS: Duration = Duration::from_secs(5);
/// How long a manager that was lost while we wait may take to come back, a restart for instance.
const ABSENCE: Duration = Duration::from_secs(60);

/// One request to the manager.
#[derive(Debug, Clone)]
pub struct Order {
    /// Where it is handed in.
    pub path: String,
    /// Its parameters.
    pub body: Map<String, Value>,
    /// What it is about, for when there are several.
    pub about: String,
}

impl Order {
    /// A request without parameters.
    pub fn new(path: String, about: &str) -> Self {
        Self { path, body: Map::new(), about: about.to_owned() }
    }

    /// One to this path of the manager's API.
    pub(super) fn at(path: &str, about: &str) -> Self {
        Self::new(format!("/api/v1/ha/{path}"), about)
    }

    pub(super) fn host(host: &str, verb: &str) -> Self {
        Self::at(&format!("hosts/{}/{verb}", segment(host)), host)
    }

    pub(super) fn group(group: &str, verb: &str) -> Self {
        Self::at(&format!("groups/{}/{verb}", segment(group)), group)
    }

    /// With a parameter, if there is a value for it.
    pub(super) fn with_some(mut self, key: &str, value: Option<impl Into<Value>>) -> Self {
        self.body.extend(value.map(|value| (key.to_owned(), value.into())));
        self
    }

    /// Hands it in.
    pub(super) async fn post<T: DeserializeOwned>(self, api: &Api) -> Result<T, Failure> {
        api.request(Method::POST, &self.path, Some(&self.body.into()), Duration::ZERO).await
    }

    /// With a parameter.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.body.insert(key.to_owned(), value.into());
        self
    }
}

/// How a command ended, or that it was not waited for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// It ended well: what came of it.
    Done(String),
    /// It did not: why.
    Failed(String),
}

/// Where progress is told.
trait Reporter {
    fn accepted(&mut self, about: &str, accepted: &Accepted, acting: &Acting);
    /// What a command does from now on; `None`: time passes.
    fn doing(&mut self, _about: &str, _doing: Option<&str>) {}
    fn ended(&mut self, about: &str, command: CommandId, end: &End);
    fn failed(&mut self, about: &str, error: &ApiError);
}

fn reporter(json: bool, several: bool) -> Box<dyn Reporter> {
    let terminal = io::stderr().is_terminal() && io::stdout().is_terminal();
    let people = People { several, terminal, doing: String::new(), turn: 0, since: Instant::now() };
    if json { Box::new(Machine) } else { Box::new(people) }
}

/// Hands in `orders` and waits for their ends, unless that is not wanted.
pub async fn carry_out(api: &Api, orders: &[Order], acting: &Acting) -> Outcome {
    carry_out_for(api, orders, acting, None).await
}

/// What the manager would make of an order; a refusal is told. Unlike [`carry_out`] this leaves Ctrl-C alone, which once caught
/// never ends the program again.
pub(super) async fn try_out(api: &Api, order: &Order, acting: &Acting) -> Result<Accepted, Outcome> {
    let trial = order.clone().with_some("reason", acting.reason.clone()).with("dry_run", true);
    trial.post(api).await.map_err(|failure| {
        reporter(acting.json, false).failed(&order.about, &failure.error);
        if is_misread(&failure) { Outcome::BadConfiguration } else { Outcome::Failed }
    })
}

/// A line for people. With `--json` standard output is not theirs.
pub(super) fn tell(acting: &Acting, text: &str) {
    if acting.json { complain(text) } else { say(text) }
}

/// [`carry_out`] for orders that let another command go on: that one is named and waited for.
pub(super) async fn carry_out_for(
    api: &Api,
    orders: &[Order],
    acting: &Acting,
    other: Option<CommandId>,
) -> Outcome {
    let mut pending: VecDeque<(&str, CommandId)> = VecDeque::new();
    let mut reporter = reporter(acting.json, orders.len() > 1);
    let work = async {
        let mut good = true;
        let mut misread = false;
        for order in orders {
            let full = order.clone().with_some("reason", acting.reason.clone());
            match full.with_some("dry_run", acting.dry_run.then_some(true)).post::<Accepted>(api).await {
                Ok(mut accepted) => {
                    accepted.command = accepted.command.map(|own| other.unwrap_or(own));
                    reporter.accepted(&order.about, &accepted, acting);
                    pending.extend(accepted.command.map(|id| (order.about.as_str(), id)));
                }
                Err(failure) => {
                    good = false;
                    misread |= is_misread(&failure);
                    reporter.failed(&order.about, &failure.error);
                    if nobody(&failure.error) {
                        break;
                    }
                }
            }
        }
        while let Some((about, id)) = pending.front().copied().filter(|_| !acting.no_wait) {
            let done = report_end(api, about, id, &mut *reporter).await;
            if done.is_none() {
                complain(&format!("command {id} may go on; `coordinatool-client ha wait {id}` waits for it"));
            }
            good &= done == Some(true);
            pending.pop_front();
        }
        match (good, misread) {
            (true, _) => Outcome::Done,
            (false, true) => Outcome::BadConfiguration,
            (false, false) => Outcome::Failed,
        }
    };
    if let Some(outcome) = unless_interrupted(work).await {
        return outcome;
    }
    if pending.is_empty() {
        complain(
            "interrupted before the manager answered; `coordinatool-client ha status -v` shows whether the command goes on",
        );
    }
    for (_, id) in pending {
        complain(&format!(
            "command {id} goes on at the manager; `coordinatool-client ha wait {id}` waits for it"
        ));
    }
    Outcome::Interrupted
}

/// Waits for a command that was given before.
pub async fn wait_for(api: &Api, id: CommandId, json: bool) -> Outcome {
    let mut reporter = reporter(json, false);
    // Later it is waited for a manager that restarts; but who calls must learn at once that there is none.
    if let Err(error) = api.get::<CommandStatus>(&format!("/api/v1/ha/commands/{id}")).await {
        reporter.failed("", &error);
        return Outcome::Failed;
    }
    match unless_interrupted(report_end(api, "", id, &mut *reporter)).await {
        Some(Some(true)) => Outcome::Done,
        Some(_) => Outcome::Failed,
        None => {
            complain(&format!("command {id} goes on at the manager"));
            Outcome::Interrupted
        }
    }
}

/// `None` after Ctrl-C, which leaves the line of a terminal clear.
pub(super) async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        result = work => return Some(result),
        _ = tokio::signal::ctrl_c() => clear_line(io::stderr().is_terminal()),
    }
    None
}

/// Reports a command to its end: whether that is a good one; `None` if it is not known.
async fn report_end(api: &Api, about: &str, id: CommandId, reporter: &mut dyn Reporter) -> Option<bool> {
    let end = wait(api, id, |doing| reporter.doing(about, doing)).await;
    let end = end.map_err(|error| reporter.failed(about, &error)).ok()?;
    reporter.ended(about, id, &end);
    Some(matches!(end, End::Done(_)))
}

/// Waits for the end of a command: tells each change of what it does, and `None` several times a second.
///
/// # Errors
/// Fails if the manager says that there is no such command, or is gone for longer than a restart takes.
pub async fn wait(api: &Api, id: CommandId, mut tell: impl FnMut(Option<&str>)) -> Result<End, ApiError> {
    let mut last = None;
    let mut gone: Option<Instant> = None;
    let path = format!("/api/v1/ha/commands/{id}");
    loop {
        // The first answer comes at once, so that nothing is missed that happened before.
        let ask = if last.is_none() { path.clone() } else { format!("{path}?wait={}", NEWS.as_secs()) };
        let answer = api.get_waiting::<CommandStatus>(&ask, NEWS);
        tokio::pin!(answer);
        let answer = loop {
            tokio::select! {
                answer = &mut answer => break answer,
                () = sleep(Duration::from_millis(200)) => tell(None),
            }
        };
        match answer {
            Ok(status) => {
                gone = None;
                match status.progress {
                    Progress::Done { result } => return Ok(End::Done(result)),
                    Progress::Failed { reason } => return Ok(End::Failed(reason)),
                    Progress::Running { doing } => {
                        if last.as_ref() != Some(&doing) {
                            tell(Some(&doing));
                            last = Some(doing);
                        }
                    }
                }
            }
            Err(error) => {
                let away = match &error {
                    ApiError::NoManager { .. } | ApiError::Lost(_) => true,
                    // It starts, or has not read its journal yet.
                    ApiError::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
                    ApiError::Strange(_) | ApiError::Forbidden { .. } => false,
                };
                let since = *gone.get_or_insert_with(Instant::now);
                if !away || since.elapsed() > ABSENCE {
                    return Err(error);
                }
                if last.as_deref() != Some(LOST) {
                    tell(Some(LOST));
                    last = Some(LOST.to_owned());
                }
                sleep(Duration::from_millis(500)).await;
            }
        }
    }
}

/// Whether it is of no use to ask for anything else.
pub(super) fn nobody(error: &ApiError) -> bool {
    matches!(error, ApiError::NoManager { .. } | ApiError::Forbidden { .. })
}

/// Whether the manager rejected its configuration files.
pub(super) fn is_misread(failure: &Failure) -> bool {
    failure.kind == Some(ErrorKind::InvalidConfiguration)
}

const LOST: &str = "the manager is gone; waiting for it to come back";

fn clear_line(terminal: bool) {
    if terminal {
        // Nothing is lost if that fails.
        let _ = write!(io::stderr(), "\r\x1b[K");
    }
}

/// Lines for people on standard output, a turning bar on a terminal.
struct People {
    several: bool,
    terminal: bool,
    doing: String,
    turn: usize,
    since: Instant,
}

impl People {
    fn line(&self, about: &str, text: &str) {
        clear_line(self.terminal);
        let text = one_line(text);
        if self.several && !about.is_empty() { say(&format!("{about}: {text}")) } else { say(&text) }
    }
}

impl Reporter for People {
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

    fn doing(&mut self, about: &str, doing: Option<&str>) {
        if let Some(doing) = doing {
            self.line(about, &format!("... {doing}"));
            self.doing = one_line(doing);
            self.since = Instant::now();
        } else if self.terminal && !self.doing.is_empty() {
            let bar = ["|", "/", "-", "\\"][self.turn % 4];
            self.turn += 1;
            let text = format!("\r\x1b[K{bar} {} s ", self.since.elapsed().as_secs());
            let _ = io::stderr().write_all(text.as_bytes());
        }
    }

    fn ended(&mut self, about: &str, command: CommandId, end: &End) {
        clear_line(self.terminal);
        match end {
            End::Done(result) if result.is_empty() || result == "done" => self.line(about, "done"),
            End::Done(result) => self.line(about, &format!("done: {}", result.trim_start_matches("done; "))),
            End::Failed(reason) => {
                let about = if self.several { format!("{about}: ") } else { String::new() };
                complain(&format!("{about}command {command} failed: {reason}"));
            }
        }
    }

    fn failed(&mut self, about: &str, error: &ApiError) {
        clear_line(self.terminal);
        let text = error.to_string();
        // The manager's reasons name what they are about as a rule.
        let general = text.contains(about) || nobody(error);
        complain(&if self.several && !general { format!("{about}: {text}") } else { text });
    }
}

/// JSON on standard output, one object a line.
struct Machine;

impl Reporter for Machine {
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
