//! Sends notifications (`notify` in the configuration). The notifier polls the manager like any client, and
//! runs the delivery programs in the background, so that a hung or failing program blocks nothing.

mod text;

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_model::config::{Notify, NotifyWay, Parameter};
use coordinatool_ha_model::notices::{Message, Notices};
use coordinatool_system::clock::Clock;
use tokio::task::JoinHandle;

use super::fence_agent::input::read_secret;
use super::fence_agent::process::Program;
use super::handle::{EventFilter, Manager, Stopping};
use crate::fence_agent::process;

/// The minimum time between two polls of the manager.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time between two polls. Alerts can appear and clear without a commit.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of bytes that are kept from the end of a delivery program's output.
const MAX_OUTPUT_BYTES: usize = 4096;

struct Receiver {
    notices: Notices,
    delivery: Option<JoinHandle<Result<(), String>>>,
    /// Whether the current delivery failure has been logged.
    failure_logged: bool,
}

/// Sends notifications for as long as the manager runs.
pub async fn run(manager: Manager) {
    // The loop ends only when the manager stops.
    let Err(Stopping) = notify_until_stopped(manager).await;
}

async fn notify_until_stopped(manager: Manager) -> Result<std::convert::Infallible, Stopping> {
    let clock = Clock::new();
    let mut changes = manager.changes();
    let (_, mut after) = manager.events(events_after(0)).await?;
    let mut receivers = receivers(&manager, Vec::new()).await?;
    loop {
        let (events, recorded) = manager.events(events_after(after)).await?;
        after = recorded;
        if events.iter().any(|event| event.event == "reload") {
            receivers = self::receivers(&manager, receivers).await?;
        }
        if receivers.is_empty() {
            changes.changed().await.map_err(|_| Stopping)?;
            tokio::time::sleep(MIN_POLL_INTERVAL).await;
            continue;
        }
        let snapshot = manager.status().await?;
        for receiver in &mut receivers {
            receiver.collect_delivery_result(&clock).await;
            if let Some(message) = receiver.notices.look(clock.now(), &snapshot.status, &events) {
                let way = receiver.notices.wants().way.clone();
                receiver.delivery = Some(tokio::task::spawn_local(deliver(way, message)));
            }
        }
        tokio::time::sleep(MIN_POLL_INTERVAL).await;
        // Poll again after a change or after the timeout, whichever comes first.
        let _ = tokio::time::timeout(MAX_POLL_INTERVAL - MIN_POLL_INTERVAL, changes.changed()).await;
    }
}

fn events_after(after: u64) -> EventFilter {
    EventFilter { after: Some(after), limit: usize::MAX, ..EventFilter::default() }
}

/// Returns the receivers of the active configuration. Unchanged receivers keep their record of the
/// notifications already sent.
async fn receivers(manager: &Manager, mut old: Vec<Receiver>) -> Result<Vec<Receiver>, Stopping> {
    let config = manager.config().await?;
    let one = |wants: &Arc<Notify>| match old.iter().position(|receiver| receiver.notices.wants() == wants) {
        Some(place) => old.swap_remove(place),
        None => Receiver { notices: Notices::new(wants.clone()), delivery: None, failure_logged: false },
    };
    Ok(config.notify.iter().map(one).collect())
}

impl Receiver {
    async fn collect_delivery_result(&mut self, clock: &Clock) {
        let Some(delivery) = self.delivery.take_if(|delivery| delivery.is_finished()) else { return };
        let result = delivery.await.unwrap_or_else(|error| Err(error.to_string()));
        if let Err(error) = &result
            && !std::mem::replace(&mut self.failure_logged, true)
        {
            tracing::error!("cannot deliver a notification: {error}; retrying");
        }
        if result.is_ok() && std::mem::take(&mut self.failure_logged) {
            tracing::warn!("notifications are being delivered again");
        }
        self.notices.delivered(clock.now(), result.is_ok());
    }
}

async fn deliver(way: NotifyWay, message: Message) -> Result<(), String> {
    let (path, arguments, input) = match way {
        NotifyWay::Mail { to, from, sendmail } => {
            let mail = text::mail(&message, &to, from.as_deref());
            (sendmail, vec!["-t".to_owned(), "-i".to_owned()], mail)
        }
        NotifyWay::Webhook { url, authorization } => {
            let read = move || -> Result<_, String> {
                Ok((secret(&url)?, authorization.as_ref().map(secret).transpose()?))
            };
            // File access can hang, and must not block the manager's thread.
            let read = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
            let (url, authorization) = read?;
            // Pass the URL and the credentials on standard input, to keep them out of the process list.
            let request =
                text::request(&url, authorization.as_deref(), &text::webhook(&message), DELIVERY_TIMEOUT / 2);
            ("/usr/bin/curl".to_owned(), vec!["-q".to_owned(), "-K".to_owned(), "-".to_owned()], request)
        }
        NotifyWay::Program { words } => {
            let mut words = words.into_iter();
            (words.next().unwrap_or_default(), words.collect(), text::webhook(&message))
        }
    };
    let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
    let program = Program {
        path: Path::new(&path),
        arguments: &arguments,
        environment: &[],
        input: input.into_bytes(),
        max_output_bytes: MAX_OUTPUT_BYTES,
        changes_state: false,
    };
    let run = tokio::time::timeout(DELIVERY_TIMEOUT, process::run(program, DELIVERY_TIMEOUT)).await;
    let run = run.map_err(|_| format!("{path} timed out after {} s", DELIVERY_TIMEOUT.as_secs()))??;
    let errors = run.errors.text();
    let last_error_line = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error output");
    match (run.status.code(), run.status.signal().unwrap_or_default()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => Err(format!("{path} failed (exit code {code}): {last_error_line}")),
        (None, signal) => Err(format!("{path} was killed (signal {signal}): {last_error_line}")),
    }
}

fn secret(parameter: &Parameter) -> Result<String, String> {
    match parameter {
        Parameter::Plain(text) => Ok(text.clone()),
        Parameter::Secret(secret) => Ok(secret.0.clone()),
        Parameter::File(file) => read_secret(Path::new(file)).map_err(|error| format!("{file}: {error}")),
    }
}
