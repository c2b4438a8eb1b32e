//! Converts the manager's refusals to HTTP errors.

use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_model::command::{Denied, DeniedKind};
use coordinatool_http::envelope::Problem;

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
