//! `ctool hsm reconcile`: uploads an MDT's request listing, or lets the daemon read one, and prints the
//! differences.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read};
use std::path::Path;
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_hsm_api::Select;
use coordinatool_hsm_protocol::reconcile::Reconciled;
use hyper::Method;
use hyper::body::Bytes;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::selection::url_query;
use crate::options::hsm::ReconcileOptions;
use crate::outcome::{CommandError, CommandResult, Outcome, parse_response, print_json};
use crate::output::reports;

/// The listing is uploaded in chunks of this size.
const CHUNK_BYTES: usize = 64 << 10;
/// The daemon limits a reconciliation itself (`reconcile_timeout_sec`), but may have to finish an earlier one
/// first.
const RUN_TIMEOUT: Duration = Duration::from_secs(3600);

/// Runs `ctool hsm reconcile`. The outcome is a failure if an MDT could not be queried about a difference.
pub async fn reconcile(api: &Api, options: &ReconcileOptions) -> CommandResult {
    let value = match reconcile_without_input(api, options).await? {
        Some(value) => value,
        None => upload(api, options).await?,
    };
    let found: Reconciled = parse_response(&value)?;
    if options.plain.json {
        print_json(&value)?;
    } else {
        print(&reports::reconciliation(&found));
    }
    Ok(if found.undecided > 0 { Outcome::Failed } else { Outcome::Done })
}

/// If the command has no input, lets the daemon fetch the MDTs' listings itself, and returns its report.
/// Returns `None` if the caller must upload the input as a listing instead. Blocks until a piped input has
/// data or ends.
async fn reconcile_without_input(
    api: &Api,
    options: &ReconcileOptions,
) -> Result<Option<Value>, CommandError> {
    // `--all-mdts` and `--adopt` apply only to an uploaded listing. The default `-` means standard input.
    if options.file != Path::new("-") || options.all_mdts {
        return Ok(None);
    }

    // `fill_buf` consumes nothing, so the upload still gets the whole input.
    let is_terminal = io::stdin().is_terminal();
    let has_no_input = is_terminal || io::stdin().lock().fill_buf().is_ok_and(<[u8]>::is_empty);
    if !has_no_input {
        return Ok(None);
    }
    if options.adopt.is_some() {
        print_error(
            "warning: --adopt needs the MDTs' listing as input, because the daemon does not fetch it for this option",
        );
        return Ok(None);
    }

    let body = json!({"wait": true});
    match api.request(Method::POST, "/api/v1/hsm/reconcile/run", Some(&body), RUN_TIMEOUT).await {
        Ok(report) => Ok(Some(report)),
        // The daemon has no way to fetch listings (`Conflict`), or is too old for that (`UnknownPath`). An
        // empty pipe is then an empty listing: `cat` prints nothing for an idle MDT.
        Err(failure)
            if !is_terminal && matches!(failure.kind, Some(ErrorKind::Conflict | ErrorKind::UnknownPath)) =>
        {
            print_error(
                "warning: the input is empty, and the daemon cannot fetch the MDTs' requests itself, \
                 because it has neither `observers` nor `reconcile_command`",
            );
            Ok(None)
        }
        Err(failure) => Err(failure.error.into()),
    }
}

async fn upload(api: &Api, options: &ReconcileOptions) -> Result<Value, CommandError> {
    let (input, source): (Box<dyn Read + Send>, _) = if options.file == Path::new("-") {
        (Box::new(io::stdin()), "standard input".to_owned())
    } else {
        let wrong = |error| CommandError::Usage(format!("cannot open {}: {error}", options.file.display()));
        (Box::new(File::open(&options.file).map_err(wrong)?), name(&options.file))
    };

    let mut parameters = vec![("source", source), ("all_mdts", options.all_mdts.to_string())];
    if let Some(adopt) = &options.adopt {
        parameters.push(("adopt", adopt.clone()));
    }

    let (send, parts) = mpsc::channel(4);
    // Read on a separate thread, because reading from a pipe can block indefinitely.
    std::thread::spawn(move || read(input, &send));
    let path = format!("/api/v1/hsm/reconcile{}", url_query(&Select::default(), &parameters));
    Ok(api.post_text(&path, parts).await?)
}

fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

fn read(mut input: impl Read, out: &mpsc::Sender<io::Result<Bytes>>) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let part = match input.read(&mut buffer) {
            Ok(0) => return,
            Ok(length) => Ok(Bytes::copy_from_slice(&buffer[..length])),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(error),
        };
        let last = part.is_err();
        // Sending fails if the daemon has already responded or disconnected.
        if out.blocking_send(part).is_err() || last {
            return;
        }
    }
}
