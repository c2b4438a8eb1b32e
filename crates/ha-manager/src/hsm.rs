//! The client of the HSM daemons' API (`docs/reference/api.md`).
//!
//! A *hold* is a named reason for a daemon not to dispatch requests. The request `Drain` sets one, and
//! returns how many requests are still running.

use std::io;
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_model::hsm::{HOLD_TIME, HsmAddress, HsmAnswer, HsmError, HsmErrorKind, HsmRequest};
use coordinatool_http::grant::USER;
use coordinatool_http_client::{Connection, ErrorResponse, connect_tcp};
use coordinatool_tls::pki::{Endpoint, is_distrust};
use hyper::StatusCode;
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use tokio::net::UnixStream;
use tokio::task::JoinSet;

use crate::names;
use crate::text::one_line;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The length to which a daemon's error message is truncated, because it is stored in the history.
const MAX_ERROR_CHARS: usize = 300;
/// The name of the manager's hold. All managers use the same name, so a new leader renews the hold of the
/// previous leader.
const OWN_HOLD: &str = "ha-manager";
/// The name of the hold that `ctool` and the web UI set before they stop a file system.
const STOP_HOLD: &str = "stop";

/// Sends a request to all daemons of a file system, and returns the response of the active one. They are
/// called concurrently, so that a silent host causes no delay. Standbys respond with 503. The first success
/// is returned, and cancels the other calls. The call fails only if every daemon fails or exceeds
/// `CALL_TIMEOUT`.
pub(crate) async fn call(
    file_system: &str,
    daemons: Vec<HsmAddress>,
    request: HsmRequest,
    tls: Option<Endpoint>,
) -> Result<HsmAnswer, HsmError> {
    let mut calls = JoinSet::new();
    for (position, address) in daemons.into_iter().enumerate() {
        let (path, body) = encode(file_system, request);
        let tls = tls.clone();
        calls.spawn_local(async move {
            let result = tokio::time::timeout(CALL_TIMEOUT, post(&address, path, body, tls))
                .await
                .unwrap_or_else(|_| Err(timeout_error()))
                .and_then(|(status, body)| parse_response(request, status, &body));
            result.map_err(|HsmError { kind, message }| DaemonFailure {
                position,
                error: HsmError { kind, message: format!("{address}: {message}") },
            })
        });
    }

    let mut failures = Vec::new();
    while let Some(Ok(result)) = calls.join_next().await {
        match result {
            Ok(answer) => return Ok(answer),
            Err(failure) => failures.push(failure),
        }
    }

    Err(combine_failures(failures))
}

struct DaemonFailure {
    /// The daemon's position in the configuration.
    position: usize,
    error: HsmError,
}

/// Combines the errors of all daemons into one error. Its message lists them in the configured order of the
/// daemons. Its kind is the highest of their kinds.
fn combine_failures(mut failures: Vec<DaemonFailure>) -> HsmError {
    failures.sort_by_key(|failure| failure.position);
    let kind = failures.iter().map(|failure| failure.error.kind).max().unwrap_or(HsmErrorKind::Unavailable);
    let messages: Vec<String> = failures.into_iter().map(|failure| failure.error.message).collect();
    HsmError { kind, message: messages.join(", ") }
}

/// Returns the path below `/api/v1/hsm` and the body of a request.
fn encode(file_system: &str, request: HsmRequest) -> (&'static str, Bytes) {
    let (path, body) = match request {
        HsmRequest::Drain => {
            let reason = "planned move or stop of an MDT";
            let seconds = HOLD_TIME.as_secs();
            ("drain", json!({"name": OWN_HOLD, "fsname": file_system, "reason": reason, "seconds": seconds}))
        }
        HsmRequest::Undrain => ("undrain", json!({"name": OWN_HOLD, "fsname": file_system})),
        HsmRequest::Reconcile => ("reconcile/run", json!({})),
    };
    (path, Bytes::from(body.to_string()))
}

fn error(kind: HsmErrorKind, message: impl ToString) -> HsmError {
    HsmError { kind, message: one_line(&message.to_string(), MAX_ERROR_CHARS) }
}

fn timeout_error() -> HsmError {
    error(HsmErrorKind::Unavailable, format!("no response within {CALL_TIMEOUT:?}"))
}

fn connection_error(cause: &io::Error) -> HsmError {
    error(if is_distrust(cause) { HsmErrorKind::Rejected } else { HsmErrorKind::Unavailable }, cause)
}

async fn connect(address: &HsmAddress, tls: Option<Endpoint>) -> io::Result<Connection> {
    match address {
        HsmAddress::Socket(path) => Ok(Connection::start(UnixStream::connect(path).await?).await?),
        HsmAddress::Host(host, port) => {
            let tls = tls.ok_or_else(|| {
                io::Error::other(
                    "cannot connect over TLS: the manager runs with --insecure-loopback, so it has no \
                     certificate",
                )
            })?;
            let stream = connect_tcp(&*names::addresses(host, *port).await?).await?;
            Ok(Connection::start(tls.connect_to_api(host, stream).await?).await?)
        }
    }
}

async fn post(
    address: &HsmAddress,
    path: &str,
    body: Bytes,
    tls: Option<Endpoint>,
) -> Result<(StatusCode, Bytes), HsmError> {
    let mut connection = connect(address, tls).await.map_err(|cause| connection_error(&cause))?;
    let request = hyper::Request::post(format!("/api/v1/hsm/{path}"))
        .header("host", "coordinatool")
        // The daemon requires this header if a `role` line names the manager's certificate.
        .header(USER, "HA manager")
        .body(body)
        .map_err(|cause| error(HsmErrorKind::Rejected, cause))?;
    connection.fetch(request, MAX_RESPONSE_BYTES).await.map_err(|cause| match cause.io_cause() {
        Some(cause) => connection_error(cause),
        None => error(HsmErrorKind::Unavailable, &cause),
    })
}

/// Converts a daemon's HTTP response. Only the body of a successful drain is read; any other success gives an
/// empty answer.
fn parse_response(request: HsmRequest, status: StatusCode, body: &[u8]) -> Result<HsmAnswer, HsmError> {
    #[derive(Deserialize)]
    struct Envelope {
        response: Drain,
    }
    #[derive(Deserialize)]
    struct Drain {
        /// The number of HSM requests that are still running.
        running: u64,
        /// While any hold exists, the daemon dispatches no requests.
        holds: Vec<Hold>,
    }
    #[derive(Deserialize)]
    struct Hold {
        name: String,
    }

    if !status.is_success() {
        return Err(rejection(request, status, body));
    }
    if request != HsmRequest::Drain {
        return Ok(HsmAnswer::default());
    }

    // The hold `STOP_HOLD` shows that an operator is stopping the whole file system.
    let Envelope { response: Drain { running, holds } } = serde_json::from_slice(body)
        .map_err(|cause| error(HsmErrorKind::Rejected, format!("invalid response: {cause}")))?;
    Ok(HsmAnswer { running, is_held_for_stop: holds.iter().any(|hold| hold.name == STOP_HOLD) })
}

fn rejection(request: HsmRequest, status: StatusCode, body: &[u8]) -> HsmError {
    let response = ErrorResponse::parse(status, body).filter(|response| !response.errors.is_empty());
    if response.as_ref().is_some_and(|response| response.kind == Some(ErrorKind::UnknownPath)) {
        return error(HsmErrorKind::Unsupported, "the HSM daemon is too old for this request; upgrade it");
    }

    let kind = match status {
        // The daemon cannot start a reconciliation, because it has no configured source from which to read
        // the MDTs' request lists.
        StatusCode::CONFLICT if request == HsmRequest::Reconcile => HsmErrorKind::Unsupported,
        // For a drain, the status 409 (Conflict) means that an operator ended the hold during the call.
        StatusCode::CONFLICT | StatusCode::SERVICE_UNAVAILABLE => HsmErrorKind::Unavailable,
        _ => HsmErrorKind::Rejected,
    };
    error(
        kind,
        response.map_or_else(|| format!("HTTP status {status}"), |response| response.errors.join("; ")),
    )
}

#[cfg(test)]
mod tests {
    use HsmErrorKind::{Rejected, Unavailable, Unsupported};
    use HsmRequest::{Drain, Reconcile};

    use super::*;

    #[test]
    fn responses_are_classified() {
        let held = |running, is_held_for_stop| Ok(HsmAnswer { running, is_held_for_stop });
        for (request, status, body, expected) in [
            (
                Drain,
                200,
                r#"{"response": {"running": 2, "holds": [{"name": "ha-manager"}]}}"#,
                held(2, false),
            ),
            (Drain, 200, r#"{"response": {"running": 0, "holds": [{"name": "stop"}]}}"#, held(0, true)),
            (Drain, 200, r#"{"response": {}}"#, Err(Rejected)),
            (Drain, 503, r#"{"errors": ["x"], "kind": "standby"}"#, Err(Unavailable)),
            (Drain, 403, r#"{"errors": ["x"], "kind": "forbidden"}"#, Err(Rejected)),
            (Drain, 404, r#"{"errors": ["there is no /api/v1/hsm/drain"]}"#, Err(Unsupported)),
            (Drain, 500, "<html>", Err(Rejected)),
            (Reconcile, 202, "", held(0, false)),
            (Reconcile, 409, r#"{"errors": ["x"], "kind": "conflict"}"#, Err(Unsupported)),
        ] {
            let answer = parse_response(request, StatusCode::from_u16(status).unwrap(), body.as_bytes());
            assert_eq!(answer.map_err(|error| error.kind), expected, "{status} {body}");
        }
    }
}
