//! Gives the quarantined files their records in the index, through which undelete finds them.

use super::{PurgeContext, fids_of_files};
use crate::deleted::{CopyState, Deleted, Evidence, other_name_key};
use crate::documents::{self, IndexerState};
use crate::ports::{Change, Position, Queue, Result, Transaction};
use crate::purge::batch::{Name, PurgedFile};

/// Makes sure that undelete finds these files, even after a crash. For a batch of this run (`is_own`), the
/// indexer turns the rows into records. The files of another batch may have no rows, if the index was lost.
pub(super) fn store(files: &[&PurgedFile], is_own: bool, run: &mut PurgeContext<'_, '_>) -> Result<()> {
    // The changelog already has the removals, and reading a file again costs several requests.
    if files.is_empty() || (is_own && !run.setup.is_scan_only) {
        return Ok(());
    }
    let index = run.context.ports.index;
    let fids = fids_of_files(files);
    let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
    let template = Deleted {
        time: run.context.decider.now,
        uptime: indexer.uptime,
        evidence: Evidence::Unproven,
        ..Deleted::default()
    };

    let mut transaction = Transaction::default();
    for (file, stored) in files.iter().zip(index.deleted(&fids)?) {
        let is_missing = !is_own && stored.is_none();
        if is_missing {
            transaction.add_deleted.extend(file.names.first().map(|name| record_of(file, name, &template)));
        }

        // Without a changelog, the indexer knows only one name of each file.
        if file.names.len() > 1 && (is_missing || is_own) {
            for (number, name) in (0..).zip(&file.names) {
                let fid = other_name_key(file.fid, Position { index: number, time: template.time.into() });
                let copy = CopyState::HardLinkOf(file.fid);
                transaction.add_deleted.push(Deleted { fid, copy, ..record_of(file, name, &template) });
            }
        }
    }

    // The files of an interrupted batch can have been listed again. An undelete must not revive that notice.
    if !is_own {
        for notice in run.notices(&fids)?.into_iter().flatten() {
            run.drop_notice(&notice);
            transaction.drop_notices.push((notice.rule, notice.fid));
        }
    }

    transaction.enqueue(Queue::Changes, &fids.into_iter().map(Change::ReadAgain).collect::<Vec<_>>());
    index.commit(&transaction)
}

fn record_of(file: &PurgedFile, name: &Name, template: &Deleted) -> Deleted {
    Deleted {
        fid: file.fid,
        parent: name.parent,
        path: Some(name.path.clone()),
        attributes: file.attributes.clone(),
        ..template.clone()
    }
}
