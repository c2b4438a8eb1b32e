//! Queries the HA manager on this host.

use std::path::Path;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_ha_model::config::replication::FilesDifference;

use super::program::QUERY_TIMEOUT;
use crate::compare::State;
use crate::plan::HA_FILE;
use crate::report::{Action, Obstacle, Report};
use crate::service::Service;

pub(super) const MANAGER_SOCKET: &str = "/run/coordinatool/ha.sock";

/// A reload applies all of the manager's files, not only setup's changes. Returns an obstacle if that would
/// include edits that nobody has loaded, which may be unfinished and which the plan does not show.
pub(super) async fn unloaded_edits(state: &State, report: &Report) -> Option<Obstacle> {
    let loads_files = report.actions.iter().any(|unit| {
        unit.service == Service::Manager && matches!(unit.action, Action::Reload | Action::Restart)
    });
    if !loads_files || !has_loaded_own_changes(state) {
        return None;
    }

    let api = Api::new(Path::new(MANAGER_SOCKET));
    let query = api.get::<FilesDifference>("/api/v1/ha/config/diff");
    let FilesDifference { mut changes, undone, .. } = match tokio::time::timeout(QUERY_TIMEOUT, query).await {
        Ok(Ok(difference)) => difference,
        Ok(Err(ApiError::Refused { status, .. })) if status.is_client_error() => {
            return Some(Obstacle::UnreadableHaFiles);
        }
        // A manager that does not respond cannot reload either, and that step reports the cause.
        Ok(Err(_)) | Err(_) => return None,
    };

    // Files that merely lag behind another manager's reload have no edits.
    changes.retain(|change| !undone.contains(change));
    if changes.is_empty() { None } else { Some(Obstacle::UnloadedEdits(changes)) }
}

/// Returns false after an installation that has written `ha.yaml` and was interrupted before the reload.
fn has_loaded_own_changes(state: &State) -> bool {
    if state.pending.contains_key(HA_FILE) {
        return false;
    }
    let written = state.files.get(HA_FILE).map(|version| &version.digest);
    state
        .units
        .values()
        .any(|unit| unit.service == Service::Manager && unit.reload_digest.as_ref() == written)
}
