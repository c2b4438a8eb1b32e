//! The envelope of all API responses: `{"errors": [], "response": ..., "success": true}`. An error also has a
//! `kind`.

use axum::Json;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use serde::Serialize;

/// An error response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind of error, which also determines the HTTP status.
    pub kind: ErrorKind,
    /// The messages for the user.
    pub errors: Vec<String>,
}

#[derive(Serialize)]
struct Envelope<T> {
    errors: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    response: Option<T>,
    success: bool,
}

/// Returns a success response with this status code.
pub fn success<T: Serialize>(code: StatusCode, response: T) -> Response {
    (code, Json(Envelope { errors: Vec::new(), kind: None, response: Some(response), success: true }))
        .into_response()
}

/// Serializes a success response, so that it can be cached.
pub fn envelope<T: Serialize>(response: T) -> Vec<u8> {
    // Serialization fails only for maps with non-string keys, and responses contain none.
    serde_json::to_vec(&Envelope { errors: Vec::new(), kind: None, response: Some(response), success: true })
        .unwrap_or_default()
}

/// Returns a response from the bytes that [`envelope`] produced.
pub fn written(envelope: &[u8]) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], envelope.to_vec()).into_response()
}

impl Problem {
    /// Creates an error response with one message.
    pub fn new(kind: ErrorKind, error: impl ToString) -> Self {
        Self { kind, errors: vec![error.to_string()] }
    }
}

/// Returns the HTTP status for a kind of error.
pub fn status(kind: ErrorKind) -> StatusCode {
    StatusCode::from_u16(kind.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let kind = Some(self.kind.name());
        let envelope = Envelope::<()> { errors: self.errors, kind, response: None, success: false };
        (status(self.kind), Json(envelope)).into_response()
    }
}

/// The fallback handler for an HTTP method that the path does not support.
pub async fn no_such_method(method: Method, uri: Uri) -> Problem {
    let error = format!(
        "{} does not accept {method} (use GET to read and POST to act; see GET /api/v1/openapi.json)",
        uri.path()
    );
    Problem::new(ErrorKind::MethodNotAllowed, error)
}

/// The fallback handler for unknown paths. Clients of earlier releases match the prefix "there is no /", so
/// it must not change.
pub async fn no_such_path(uri: Uri) -> Problem {
    Problem::new(
        ErrorKind::UnknownPath,
        format!("there is no {} in this API (GET /api/v1/openapi.json lists all paths)", uri.path()),
    )
}

/// Returns the error for an unknown action. `known` lists the valid actions.
pub fn no_such_verb(verb: &str, known: &str) -> Problem {
    Problem::new(ErrorKind::UnknownVerb, format!("unknown action {verb:?}; the valid actions are {known}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_errors_have_a_kind() {
        let response = Problem::new(ErrorKind::InvalidBody, "why").into_response();
        assert_eq!(response.status(), StatusCode::UNPROCESSABLE_ENTITY);
        let body = axum::body::to_bytes(response.into_body(), 1024).await.unwrap();
        assert_eq!(body, r#"{"errors":["why"],"kind":"invalid_body","response":null,"success":false}"#);
        assert_eq!(envelope(1), br#"{"errors":[],"response":1,"success":true}"#);
    }

    #[test]
    fn the_manual_lists_each_kind_with_its_status() {
        let manual = include_str!("../../../docs/reference/api.md");
        for kind in ErrorKind::ALL {
            let row = format!("| `{}` | {} |", kind.name(), status(kind).as_u16());
            assert!(manual.contains(&row), "{row}");
        }
    }
}
