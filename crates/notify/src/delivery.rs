//! Runs the program that delivers one notification: `sendmail`, `curl` or the site's own.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use coordinatool_alert::receiver::{NotifyWay, Parameter};
use coordinatool_system::process_tree::{self, ProcessError, Program};
use coordinatool_system::secret_file::{SecretFileError, read_secret};
use tokio::task::JoinError;

use crate::{Notification, text};

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The number of bytes that are kept from the end of a delivery program's output.
const MAX_OUTPUT_BYTES: usize = 4096;
const CURL: &str = "/usr/bin/curl";

#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    #[error("{file}: {source}")]
    SecretFile { file: String, source: SecretFileError },
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("{program} timed out after {} s", DELIVERY_TIMEOUT.as_secs())]
    TimedOut { program: String },
    #[error("{program} failed (exit code {code}): {last_line}")]
    Failed { program: String, code: i32, last_line: String },
    #[error("{program} was killed (signal {signal}): {last_line}")]
    Killed { program: String, signal: i32, last_line: String },
    #[error(transparent)]
    Task(#[from] JoinError),
}

/// Makes one attempt to deliver a notification: a mail through `sendmail`, a webhook through `curl`, or a
/// call of the site's program, which gets the webhook's JSON on standard input. Secret files are read on each
/// call.
pub(crate) async fn deliver(way: NotifyWay, notification: Notification) -> Result<(), DeliveryError> {
    let input = match &way {
        NotifyWay::Mail { to, from, .. } => text::mail(&notification, to, from.as_deref()),
        NotifyWay::Webhook { .. } | NotifyWay::Program { .. } => text::webhook(&notification),
    };
    deliver_rendered(way, input).await
}

/// `input` is a whole mail, or the JSON for a webhook or a program.
pub(crate) async fn deliver_rendered(way: NotifyWay, input: String) -> Result<(), DeliveryError> {
    match way {
        NotifyWay::Mail { sendmail, .. } => {
            // `-t` takes the recipients from the header, and `-i` keeps a line with only a dot from ending
            // the mail.
            run(&sendmail, &["-t", "-i"], input).await
        }
        NotifyWay::Webhook { url, authorization } => {
            let url = resolve_secret(url).await?;
            let authorization = match authorization {
                Some(parameter) => Some(resolve_secret(parameter).await?),
                None => None,
            };

            // Pass the URL and the credentials on standard input, to keep them out of the process list.
            // curl gives up before it is killed, so that its own error is reported.
            let configuration =
                text::curl_configuration(&url, authorization.as_deref(), &input, DELIVERY_TIMEOUT / 2);
            run(CURL, &["-q", "-K", "-"], configuration).await
        }
        NotifyWay::Program { words } => {
            let mut words = words.iter().map(String::as_str);
            let program = words.next().unwrap_or_default();
            run(program, &words.collect::<Vec<_>>(), input).await
        }
    }
}

async fn resolve_secret(parameter: Parameter) -> Result<String, DeliveryError> {
    match parameter {
        Parameter::Plain(text) => Ok(text),
        Parameter::Secret(secret) => Ok(secret.0),
        // File access can hang, and must not block the runtime's thread.
        Parameter::File(file) => {
            tokio::task::spawn_blocking(move || {
                read_secret(Path::new(&file)).map_err(|source| DeliveryError::SecretFile { file, source })
            })
            .await?
        }
    }
}

/// Runs a program with `input` on standard input, and kills it after `DELIVERY_TIMEOUT`. If it fails, the
/// error has the last line of its standard error.
async fn run(path: &str, arguments: &[&str], input: String) -> Result<(), DeliveryError> {
    let arguments: Vec<OsString> = arguments.iter().map(Into::into).collect();
    let program = Program {
        path: Path::new(path),
        arguments: &arguments,
        environment: &[],
        input: input.into_bytes(),
        max_output_bytes: MAX_OUTPUT_BYTES,
        changes_state: false,
    };
    let run = tokio::time::timeout(DELIVERY_TIMEOUT, process_tree::run(program, DELIVERY_TIMEOUT))
        .await
        .map_err(|_| DeliveryError::TimedOut { program: path.to_owned() })??;
    if run.status.success() {
        return Ok(());
    }

    let program = path.to_owned();
    let errors = run.errors.text();
    let last_line =
        errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error output").to_owned();
    Err(match run.status.code() {
        Some(code) => DeliveryError::Failed { program, code, last_line },
        None => DeliveryError::Killed { program, signal: run.status.signal().unwrap_or_default(), last_line },
    })
}
