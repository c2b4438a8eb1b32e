//! Gives used files their names back after an interrupted run, whatever has become of its rule.

use super::batch::{self, BatchState, QuarantineBatch};
use crate::ports::{PurgeEvent, PurgePorts, Result};

/// Can run at any time: a new name comes after the one in the batch, where a late removal stops.
pub fn return_used_files(ports: PurgePorts<'_>) -> Result<()> {
    for batch in ports.quarantine.batches()?.iter().filter(|batch| batch.state == BatchState::Unfinished) {
        // The batch may belong to a run in progress, which renames it. The rule's sweep reports lasting
        // errors.
        if let Err(error) = return_files_of(batch, ports) {
            tracing::debug!("{error}");
        }
    }
    Ok(())
}

fn return_files_of(batch: &QuarantineBatch, ports: PurgePorts<'_>) -> Result<()> {
    let record = ports.quarantine.record(batch)?;
    let files = record.as_deref().and_then(batch::decode_record).unwrap_or_default();
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();

    for (file, current) in files.iter().zip(ports.quarantine.attributes(batch, &fids)) {
        let Some(current) = current? else { continue };
        if current.links == 1 && file.was_used(&current) && file.put_back(ports.files)? {
            ports.log.write(&batch.rule, PurgeEvent::Returned, &[file])?;
        }
    }
    Ok(())
}
