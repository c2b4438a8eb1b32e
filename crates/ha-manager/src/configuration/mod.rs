//! The I/O around [`coordinatool_ha_model::config::replication`].
//!
//! Every manager has a [`WorkingCopy`]: its own files. The leader also has the [`ConfigVersions`], through
//! which every change of the configuration in force passes.

mod file_set;
pub(crate) mod new_file_system;
mod proposal;
mod saved;
mod versions;
mod working_copy;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_http::envelope::Problem;
pub(crate) use file_set::FileSet;
pub(crate) use proposal::{Proposal, SentFiles};
pub(crate) use versions::{ChangeRequest, ConfigVersions};
pub(crate) use working_copy::{NewFile, WorkingCopy};

/// Runs `work` on another thread. Files can block, and parsing a large configuration would delay heartbeats.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Problem::new(ErrorKind::Internal, error))?
}

pub(crate) fn invalid(errors: Vec<String>) -> Problem {
    Problem { kind: ErrorKind::InvalidConfiguration, errors }
}
