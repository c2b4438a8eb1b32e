//! Converts the manager's refusals to HTTP errors.

use axum::Json;
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_model::command::{Denied, DeniedKind, DeniedOperation};
use coordinatool_http::envelope::{self, Problem};
use serde_json::json;

use crate::handle::Stopping;

impl From<Stopping> for Problem {
    fn from(stopping: Stopping) -> Self {
        Self::new(ErrorKind::Stopping, stopping)
    }
}

/// Returns the kind of API error for a command that the engine has denied.
pub(super) fn error_kind(kind: DeniedKind) -> ErrorKind {
    match kind {
        DeniedKind::NotFound => ErrorKind::NotFound,
        DeniedKind::Conflict => ErrorKind::Conflict,
        DeniedKind::Invalid => ErrorKind::InvalidRequest,
    }
}

/// Returns the HTTP error for a command that the engine has denied.
pub(super) fn problem(denied: Denied) -> Problem {
    Problem::new(error_kind(denied.kind), denied.message)
}

/// Returns the response of [`problem`], with the additional member `denied_operation`.
pub(super) fn with_operation(denied: Denied, operation: &DeniedOperation) -> Response {
    let Problem { kind, errors } = problem(denied);
    let body = json!({
        "errors": errors,
        "kind": kind.name(),
        "response": null,
        "success": false,
        "denied_operation": operation,
    });
    (envelope::status(kind), Json(body)).into_response()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    async fn parts(response: Response) -> (u16, Value) {
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    #[tokio::test]
    async fn the_operation_is_the_only_addition_to_the_error() {
        let denied = Denied { kind: DeniedKind::Conflict, message: "text".to_owned() };
        let (status, mut expected) = parts(problem(denied.clone()).into_response()).await;
        expected["denied_operation"] = json!({"kind": "reset", "host": "oss1"});

        let response = with_operation(denied, &DeniedOperation::Reset { host: "oss1".into() });
        assert_eq!(parts(response).await, (status, expected));
    }
}
