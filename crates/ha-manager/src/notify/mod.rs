//! Tells people what happens (`notify` in the configuration). It asks the manager like any client, and delivers through
//! programs that may hang or fail: nothing waits for it.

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

/// The manager is asked no more often.
const LOOK: Duration = Duration::from_secs(1);
/// Alerts may come and go without any record.
const SELDOM: Duration = Duration::from_secs(5);
/// One delivery.
const PATIENCE: Duration = Duration::from_secs(60);
/// How much of a program's errors is kept.
const KEPT: usize = 4096;

struct Receiver {
    notices: Notices,
    delivery: Option<JoinHandle<Result<(), String>>>,
    /// It was said that it cannot be reached.
    complained: bool,
}

/// Runs for as long as the manager does.
pub async fn run(manager: Manager) {
    // The only end there is.
    let Err(Stopping) = tell(manager).await;
}

async fn tell(manager: Manager) -> Result<std::convert::Infallible, Stopping> {
    let clock = Clock::new();
    let mut changes = manager.changes();
    let (_, mut after) = manager.events(newest(0)).await?;
    let mut receivers = receivers(&manager, Vec::new()).await?;
    loop {
        let (events, recorded) = manager.events(newest(after)).await?;
        after = recorded;
        if events.iter().any(|event| event.event == "reload") {
            receivers = self::receivers(&manager, receivers).await?;
        }
        if receivers.is_empty() {
            changes.changed().await.map_err(|_| Stopping)?;
            tokio::time::sleep(LOOK).await;
            continue;
        }
        let snapshot = manager.status().await?;
        for receiver in &mut receivers {
            receiver.see_to_delivery(&clock).await;
            if let Some(message) = receiver.notices.look(clock.now(), &snapshot.status, &events) {
                let way = receiver.notices.wants().way.clone();
                receiver.delivery = Some(tokio::task::spawn_local(deliver(way, message)));
            }
        }
        tokio::time::sleep(LOOK).await;
        // Whatever is said, a change or the time, it is to be looked at.
        let _ = tokio::time::timeout(SELDOM - LOOK, changes.changed()).await;
    }
}

fn newest(after: u64) -> EventFilter {
    EventFilter { after: Some(after), limit: usize::MAX, ..EventFilter::default() }
}

/// Those of the configuration in force; who was there already knows what it was told.
async fn receivers(manager: &Manager, mut old: Vec<Receiver>) -> Result<Vec<Receiver>, Stopping> {
    let config = manager.config().await?;
    let one = |wants: &Arc<Notify>| match old.iter().position(|receiver| receiver.notices.wants() == wants) {
        Some(place) => old.swap_remove(place),
        None => Receiver { notices: Notices::new(wants.clone()), delivery: None, complained: false },
    };
    Ok(config.notify.iter().map(one).collect())
}

impl Receiver {
    async fn see_to_delivery(&mut self, clock: &Clock) {
        let Some(delivery) = self.delivery.take_if(|delivery| delivery.is_finished()) else { return };
        let result = delivery.await.unwrap_or_else(|error| Err(error.to_string()));
        if let Err(error) = &result
            && !std::mem::replace(&mut self.complained, true)
        {
            tracing::error!("nobody is told what happens: {error}; it is tried again");
        }
        if result.is_ok() && std::mem::take(&mut self.complained) {
            tracing::warn!("people are told again what happens");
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
            // Files may hang; the manager's thread must not.
            let read = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
            let (url, authorization) = read?;
            // Where to and with which password stands in no process list.
            let request =
                text::request(&url, authorization.as_deref(), &text::webhook(&message), PATIENCE / 2);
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
        kept: KEPT,
        acts: false,
    };
    let run = tokio::time::timeout(PATIENCE, process::run(program, PATIENCE)).await;
    let run = run.map_err(|_| format!("{path} did not end within {} s", PATIENCE.as_secs()))??;
    let errors = run.errors.text();
    let said = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("it said nothing");
    match (run.status.code(), run.status.signal().unwrap_or_default()) {
        (Some(0), _) => Ok(()),
        (Some(code), _) => Err(format!("{path} failed (exit code {code}): {said}")),
        (None, signal) => Err(format!("{path} was killed (signal {signal}): {said}")),
    }
}

fn secret(parameter: &Parameter) -> Result<String, String> {
    match parameter {
        Parameter::Plain(text) => Ok(text.clone()),
        Parameter::Secret(secret) => Ok(secret.0.clone()),
        Parameter::File(file) => read_secret(Path::new(file)).map_err(|error| format!("{file}: {error}")),
    }
}
