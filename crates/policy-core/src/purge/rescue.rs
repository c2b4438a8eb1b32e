//! Gives used files their names back after an interrupted run or an error, whatever has become of its rule.

use super::batch::{self, BatchState, PurgedFile, QuarantineBatch};
use crate::ports::{PurgeEvent, PurgePorts, Result};

/// Can run at any time, because it only adds names. Returns the last error, after it has tried all files.
pub fn return_used_files(batches: &[QuarantineBatch], ports: PurgePorts<'_>) -> Result<()> {
    let mut result = Ok(());
    for batch in batches {
        match batch.state {
            BatchState::Unfinished | BatchState::Expired => {
                result = return_files_of(batch, ports).and(result)
            }
            // The error that has stranded a file may have passed. If not, the rule already has an alert.
            BatchState::Stranded => {
                if let Err(error) = return_files_of(batch, ports) {
                    tracing::debug!("{error}");
                }
            }
            BatchState::Quarantined => {}
        }
    }
    result
}

fn return_files_of(batch: &QuarantineBatch, ports: PurgePorts<'_>) -> Result<()> {
    let record = ports.quarantine.record(batch)?;
    let mut files = record.as_deref().and_then(batch::decode_record).unwrap_or_default();

    // A file that loses its name again was deleted by a user.
    let returned = ports.quarantine.returned_files(batch)?;
    files.retain(|file| !returned.contains(&file.fid));

    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut result = Ok(());
    for (file, current) in files.iter().zip(ports.quarantine.attributes(batch, &fids)) {
        let attempt = match current {
            Ok(Some(current)) if file.was_used(&current) => return_file(batch, file, current.links, ports),
            other => other.map(drop),
        };
        result = attempt.and(result);
    }
    result
}

fn return_file(batch: &QuarantineBatch, file: &PurgedFile, links: u32, ports: PurgePorts<'_>) -> Result<()> {
    // A crash can also leave a file in two batches.
    let has_no_name = ports.quarantine.batches_of(file.fid)?.len() >= links as usize;
    if has_no_name && file.put_back(ports.files)? {
        ports.quarantine.mark_as_returned(batch, file.fid)?;
        ports.log.write(&batch.rule, PurgeEvent::Returned, &[file])?;
    }
    Ok(())
}
