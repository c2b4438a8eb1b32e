//! Gives used files their names back after an interrupted run, whatever has become of its rule.

use super::batch::{self, BatchState, QuarantineBatch};
use crate::ports::{PurgeEvent, PurgePorts, Result};

/// Can run at any time, because it only adds names. Errors are left to the rule's sweep, which reports them.
pub fn return_used_files(batches: &[QuarantineBatch], ports: PurgePorts<'_>) {
    for batch in batches {
        if matches!(batch.state, BatchState::Unfinished | BatchState::Expired)
            && let Err(error) = return_files_of(batch, ports)
        {
            tracing::debug!("{error}");
        }
    }
}

fn return_files_of(batch: &QuarantineBatch, ports: PurgePorts<'_>) -> Result<()> {
    let record = ports.quarantine.record(batch)?;
    let files = record.as_deref().and_then(batch::decode_record).unwrap_or_default();
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();

    for (file, current) in files.iter().zip(ports.quarantine.attributes(batch, &fids)) {
        let Some(current) = current? else { continue };
        if !file.was_used(&current) {
            continue;
        }

        // A crash can also leave a file in two batches.
        let has_no_name = ports.quarantine.batches_of(file.fid)?.len() >= current.links as usize;
        if has_no_name && file.put_back(ports.files)? {
            ports.log.write(&batch.rule, PurgeEvent::Returned, &[file])?;
        }
    }
    Ok(())
}
