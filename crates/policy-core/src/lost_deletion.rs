//! Finds out whether an MDT may have lost a deletion that the index has recorded.
//!
//! An MDT that crashes can lose its last changes together with their changelog records. The file then exists
//! again, and a user can move it to another MDT. Its old FID is gone as after a deletion, but the file still
//! needs its copy. Remove rules wait out this case with their grace period. An undelete does not wait.

use coordinatool_policy_api::index::MdtIndex;

use crate::deleted::Deleted;
use crate::documents::{self, Cursor, Cursors, IndexerState};
use crate::ports::{ChangelogPositions, Index, Result};

/// Returns `true` if the deletion of `file` has not been lost, or if the index would show that by now.
///
/// Call this after the FID was found to be gone, and read the file's row and record afterwards.
pub(crate) fn is_ruled_out(
    file: &Deleted,
    index: &dyn Index,
    changelogs: &dyn ChangelogPositions,
) -> Result<bool> {
    let mut cursors = Cursors::default();
    for mdt in changelogs.mdts()? {
        let Some(cursor) = verified_cursor(mdt, index, changelogs)? else { return Ok(false) };
        cursors.0.insert(mdt, cursor);
    }

    let has_no_later_gap = |cursor: &Cursor| match cursor.last_gap {
        Some(_) => file.logged.is_some_and(|logged| cursor.has_no_gap_since(logged.time)),
        None => true,
    };
    if cursors.0.values().all(has_no_later_gap) {
        return Ok(true);
    }

    // The scan after a gap finds the file under its old FID, unless the file moves first. In that case, the
    // changelog has recorded the move before the end of the scan.
    let state: IndexerState = documents::load(index, IndexerState::KEY)?;
    let has_applied_changes =
        state.completed_scan.as_ref().is_some_and(|scan| state.changes_applied_until > scan.ended_uptime);
    Ok(state.is_complete(&cursors) && has_applied_changes)
}

/// Returns the reader's cursor if its last record is still in the log. Otherwise, the log has a gap that the
/// reader has not noticed yet.
fn verified_cursor(
    mdt: MdtIndex,
    index: &dyn Index,
    changelogs: &dyn ChangelogPositions,
) -> Result<Option<Cursor>> {
    // The reader can move on and clear the record just after the cursor was loaded. It clears only once in
    // `CLEAR_INTERVAL`, so a second attempt is enough.
    for _ in 0..2 {
        let cursor: Cursor = documents::load(index, &Cursor::key(mdt))?;
        let Some(last_read) = cursor.position else { return Ok(Some(cursor)) };
        if changelogs.first_position(mdt, last_read.index)? == Some(last_read) {
            return Ok(Some(cursor));
        }
    }
    Ok(None)
}
