//! Empties the trash of each destination at intervals.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_archive::Error;

use super::shared::Shared;
use crate::availability::ServedArchive;

/// How many times the trash is checked for expired copies during one trash period. Each pass reads the whole
/// trash.
const PASSES_PER_TRASH_PERIOD: u32 = 8;
const MIN_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Each destination gets its own thread, because any call to it can hang.
pub(super) fn start_threads(shared: &Arc<Shared>) -> io::Result<()> {
    for (archive, served) in shared.archives.iter().enumerate() {
        for destination_index in 0..served.archive.destinations().len() {
            let shared = Arc::clone(shared);
            super::spawn("trash", move || {
                empty_forever(&shared.archives[archive], destination_index, shared.settings.trash_period);
            })?;
        }
    }
    Ok(())
}

/// Deletes the copies that have been in the trash of destination `destination_index` for `trash_period`, in
/// repeated passes. Each pass first waits until the destination is available.
fn empty_forever(served: &ServedArchive, destination_index: usize, trash_period: Duration) {
    let archive = &served.archive;
    let name = archive.destinations()[destination_index].name();
    let interval = (trash_period / PASSES_PER_TRASH_PERIOD).clamp(MIN_INTERVAL, MAX_INTERVAL);
    loop {
        served.wait_until_available(destination_index);
        let (emptied, result) = archive.empty_trash(destination_index, trash_period);
        if emptied.deleted > 0 {
            tracing::info!("deleted {} copies from the trash of {name}", emptied.deleted);
        }
        // A copy that a file still needs can be in the trash after a late or repeated remove request.
        if emptied.reinstated > 0 {
            tracing::warn!(
                "moved {} copies back from the trash of {name}, because files still need them",
                emptied.reinstated
            );
        }

        let delay = match result {
            Ok(()) => interval,
            // Log nothing, because the mover's periodic probe reports an unavailable destination. Try again
            // soon.
            Err(Error::Unavailable(_)) => MIN_INTERVAL,
            Err(error) => {
                tracing::warn!("cannot empty the trash of {name}: {error}");
                interval
            }
        };
        std::thread::sleep(delay);
    }
}
