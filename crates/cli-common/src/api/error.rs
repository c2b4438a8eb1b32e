//! The errors of API requests, and the parsing of responses into results.

use std::io;
use std::path::PathBuf;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http_client::ErrorResponse;
use hyper::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// An API request failed. The messages name the HA manager; the HSM commands format their own.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The connection could not be established.
    #[error("cannot connect to the HA manager at {}: {why}", socket.display())]
    NoManager {
        /// The socket path, or the remote host and port.
        socket: PathBuf,
        why: io::Error,
    },
    /// The socket's permissions exclude this user.
    #[error(
        "cannot connect to the HA manager at {}: {why}; only the socket's owner (usually root) has access",
        socket.display()
    )]
    Forbidden { socket: PathBuf, why: io::Error },
    /// The connection broke or timed out.
    #[error("lost the connection to the HA manager: {0}")]
    Lost(String),
    /// The server rejected the request. `errors` has at least one entry.
    #[error("{}", errors.join("\n"))]
    Refused { status: StatusCode, errors: Vec<String> },
    /// The response could not be parsed.
    #[error("invalid response from the HA manager: {0}")]
    Strange(String),
}

impl ApiError {
    /// Returns the message for a failed request to the policy engine.
    pub fn about_policy_engine(&self) -> String {
        match self {
            Self::NoManager { socket, why } => format!(
                "cannot connect to the policy engine at {}: {why}; check that coordinatool-policy is \
                 running",
                socket.display()
            ),
            Self::Forbidden { socket, why } => format!(
                "cannot connect to the policy engine at {}: {why}; only root, `api_group` and \
                 `api_read_group` have access",
                socket.display()
            ),
            Self::Lost(cause) => format!("lost the connection to the policy engine: {cause}"),
            Self::Strange(cause) => format!("invalid response from the policy engine: {cause}"),
            Self::Refused { .. } => self.to_string(),
        }
    }

    /// Returns whether a restart of the server or a takeover can cause this error, so that waiting may help.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::NoManager { .. } | Self::Lost(_) => true,
            Self::Refused { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
            Self::Forbidden { .. } | Self::Strange(_) => false,
        }
    }
}

/// An [`ApiError`] with the kind of error that the server returned.
///
/// The kind is not a field of [`ApiError::Refused`] because that would break code that was written for an
/// earlier release and matches on that variant.
#[derive(Debug)]
pub struct Failure {
    /// The error to show.
    pub error: ApiError,
    /// `None` if the server did not reject the request, or the kind is unknown.
    pub kind: Option<ErrorKind>,
    /// The member `denied_operation` of the response, with which an HA manager names an operation that it
    /// refused.
    pub denied_operation: Option<Value>,
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self { error, kind: None, denied_operation: None }
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

#[derive(serde::Deserialize)]
struct Envelope {
    #[serde(default)]
    response: Value,
}

/// Parses a response body and returns the envelope's `response`.
pub(super) fn parse_envelope<T: DeserializeOwned>(status: StatusCode, body: &[u8]) -> Result<T, Failure> {
    if !status.is_success() {
        return Err(parse_rejection(status, body));
    }
    let envelope: Envelope =
        serde_json::from_slice(body).map_err(|error| ApiError::Strange(error.to_string()))?;
    serde_json::from_value(envelope.response).map_err(|error| ApiError::Strange(error.to_string()).into())
}

/// Builds the error for a rejected request from a JSON or plain-text response body.
pub(super) fn parse_rejection(status: StatusCode, body: &[u8]) -> Failure {
    let ErrorResponse { kind, mut errors } = ErrorResponse::parse(status, body).unwrap_or_else(|| {
        let text = String::from_utf8_lossy(&body[..body.len().min(4096)]);
        let text = text.trim();
        let errors = if text.is_empty() { Vec::new() } else { vec![text.to_owned()] };
        ErrorResponse { kind: None, errors }
    });
    if errors.is_empty() {
        errors.push(format!("the server returned HTTP status {status}"));
    }

    let envelope: Value = serde_json::from_slice(body).unwrap_or_default();
    let denied_operation = envelope.get("denied_operation").filter(|value| !value.is_null()).cloned();
    Failure { error: ApiError::Refused { status, errors }, kind, denied_operation }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_extracted_from_any_response_body() {
        let errors = |body: &str| match parse_rejection(StatusCode::CONFLICT, body.as_bytes()).error {
            ApiError::Refused { errors, .. } => errors,
            other => panic!("{other}"),
        };
        assert_eq!(errors(r#"{"errors":["a","b"],"success":false}"#), ["a", "b"]);
        assert_eq!(errors("Partner is deactivated.\n"), ["Partner is deactivated."]);
        assert_eq!(errors(""), ["the server returned HTTP status 409 Conflict"]);
        assert_eq!(errors("{}"), ["the server returned HTTP status 409 Conflict"]);
    }
}
