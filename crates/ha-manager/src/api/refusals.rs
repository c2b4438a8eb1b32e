//! What the manager refuses, as HTTP has it.

use axum::http::StatusCode;
use coordinatool_ha_model::command::{Denied, DeniedKind};
use coordinatool_http::envelope::Problem;

use crate::handle::Stopping;

impl From<Stopping> for Problem {
    fn from(stopping: Stopping) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, stopping)
    }
}

/// The code for a refusal.
pub fn code(kind: DeniedKind) -> StatusCode {
    match kind {
        DeniedKind::NotFound => StatusCode::NOT_FOUND,
        DeniedKind::Conflict => StatusCode::CONFLICT,
        DeniedKind::Invalid => StatusCode::BAD_REQUEST,
    }
}

/// The HTTP error for a command that the engine has denied.
pub fn problem(denied: Denied) -> Problem {
    Problem::new(code(denied.kind), denied.message)
}
