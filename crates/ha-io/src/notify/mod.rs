//! Delivers notifications by mail, webhook or program. The delivery programs run in the background, so that a
//! hung or failing program blocks nothing.

mod text;

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::{Notify, NotifyWay, Parameter};
use coordinatool_ha_model::notices::{Message, Notices};
use tokio::task::JoinHandle;

use crate::process_tree::{self, Program};
use crate::secret_file::read_secret;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of bytes that are kept from the end of a delivery program's output.
const MAX_OUTPUT_BYTES: usize = 4096;

/// The parts of a notification that depend on the program that sends it.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The label `alertname` in a webhook.
    pub alert_name: &'static str,
    /// The last line of a mail.
    pub footer: String,
    /// The field `externalURL` in a webhook. It may be empty.
    pub url: String,
}

impl Origin {
    pub fn ha_manager() -> Self {
        let footer = "For the current status, run: ctool ha status".to_owned();
        Self { alert_name: "HighAvailability", footer, url: String::new() }
    }
}

/// One receiver, with at most one delivery in progress.
pub struct Receiver {
    notices: Notices,
    origin: Origin,
    delivery: Option<JoinHandle<Result<(), String>>>,
    last_error: Option<String>,
}

impl Receiver {
    pub fn new(wants: Arc<Notify>, origin: Origin) -> Self {
        Self { notices: Notices::new(wants), origin, delivery: None, last_error: None }
    }

    pub fn configuration(&self) -> &Arc<Notify> {
        self.notices.wants()
    }

    /// Returns the error of the last delivery, if it failed.
    pub fn last_error(&self) -> Option<&str> {
        self.last_error.as_deref()
    }

    /// Records the result of a finished delivery, and starts to deliver the message that `due` returns.
    pub async fn poll(&mut self, now: Now, due: impl FnOnce(&mut Notices, Now) -> Option<Message>) {
        self.collect_delivery_result(now).await;
        if let Some(message) = due(&mut self.notices, now) {
            let way = self.configuration().way.clone();
            self.delivery = Some(tokio::spawn(deliver(way, message, self.origin.clone())));
        }
    }

    async fn collect_delivery_result(&mut self, now: Now) {
        let Some(delivery) = self.delivery.take_if(|delivery| delivery.is_finished()) else { return };
        let result = delivery.await.unwrap_or_else(|error| Err(error.to_string()));
        match (&result, &self.last_error) {
            (Err(error), None) => tracing::error!("cannot deliver a notification: {error}; retrying"),
            (Ok(()), Some(_)) => tracing::warn!("notifications are being delivered again"),
            _ => {}
        }
        self.notices.delivered(now, result.is_ok());
        self.last_error = result.err();
    }
}

async fn deliver(way: NotifyWay, message: Message, origin: Origin) -> Result<(), String> {
    let (path, arguments, input) = match way {
        NotifyWay::Mail { to, from, sendmail } => {
            let mail = text::mail(&message, &origin, &to, from.as_deref());
            (sendmail, vec!["-t".to_owned(), "-i".to_owned()], mail)
        }
        NotifyWay::Webhook { url, authorization } => {
            let read = move || -> Result<_, String> {
                Ok((secret(&url)?, authorization.as_ref().map(secret).transpose()?))
            };
            // File access can hang, and must not block the runtime's thread.
            let read = tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())?;
            let (url, authorization) = read?;
            // Pass the URL and the credentials on standard input, to keep them out of the process list.
            let request = text::request(
                &url,
                authorization.as_deref(),
                &text::webhook(&message, &origin),
                DELIVERY_TIMEOUT / 2,
            );
            ("/usr/bin/curl".to_owned(), vec!["-q".to_owned(), "-K".to_owned(), "-".to_owned()], request)
        }
        NotifyWay::Program { words } => {
            let mut words = words.into_iter();
            (words.next().unwrap_or_default(), words.collect(), text::webhook(&message, &origin))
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
    let run = tokio::time::timeout(DELIVERY_TIMEOUT, process_tree::run(program, DELIVERY_TIMEOUT)).await;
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
