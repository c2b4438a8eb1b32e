//! The index. All engines share it, as they do with PostgreSQL.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents::Controls;
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::ports::{
    Batch, BatchId, Change, Deferral, Error, FormerName, Index, Queue, QueueSize, Result, Transaction,
};
use coordinatool_policy_core::purge::Notice;

use super::thread::Thread;

#[derive(Debug, Clone, Default)]
pub struct Database {
    pub rows: BTreeMap<Fid, Row>,
    pub deleted: BTreeMap<Fid, Deleted>,
    former_names: Vec<FormerName>,
    pub batches: Vec<(Queue, Batch)>,
    pub documents: BTreeMap<String, String>,
    deferrals: BTreeMap<String, BTreeMap<Fid, Deferral>>,
    notices: BTreeMap<Fid, Notice>,
    last_batch: i64,
}

impl Database {
    pub fn is_undeleting_to(&self, new: Fid) -> bool {
        self.deleted.values().any(|file| file.copy == CopyState::Undeleting(new))
    }

    fn queue(&self, queue: Queue) -> impl Iterator<Item = &Batch> {
        self.batches.iter().filter(move |(other, _)| *other == queue).map(|(_, batch)| batch)
    }

    pub fn peek_after(&self, queue: Queue, after: BatchId, min_changes: usize) -> Vec<Batch> {
        let mut changes = 0;
        let oldest = self.queue(queue).filter(|batch| batch.id > after).take_while(|batch| {
            let is_needed = changes < min_changes;
            changes += batch.changes.len();
            is_needed
        });
        oldest.cloned().collect()
    }

    pub fn queue_size(&self, queue: Queue) -> QueueSize {
        QueueSize { changes: self.queue(queue).map(|batch| batch.changes.len() as u64).sum() }
    }

    pub fn former_names(&self, fids: &[Fid]) -> Vec<FormerName> {
        self.former_names.iter().rev().filter(|name| fids.contains(&name.lost.fid)).cloned().collect()
    }

    pub fn deferrals(&self, rule: &str, after: Fid, last: Fid) -> Vec<Deferral> {
        let Some(all) = self.deferrals.get(rule) else { return Vec::new() };
        all.range((Excluded(after), Included(last))).map(|(_, deferral)| deferral.clone()).collect()
    }

    pub fn notices(&self, fids: &[Fid]) -> Vec<Option<Notice>> {
        fids.iter().map(|fid| self.notices.get(fid).cloned()).collect()
    }

    pub fn notices_after(&self, owner: Option<u32>, after: Fid, page_len: usize) -> Vec<Notice> {
        let notices = values_after(&self.notices, after);
        let of_owner = notices.filter(|notice| owner.is_none_or(|owner| owner == notice.owner));
        of_owner.take(page_len).cloned().collect()
    }

    pub fn swap_copy_state(&mut self, fid: Fid, expected: CopyState, new: Option<CopyState>) -> bool {
        let Some(file) = self.deleted.get_mut(&fid).filter(|file| file.copy == expected) else {
            return false;
        };
        match new {
            Some(state) => file.copy = state,
            None => drop(self.deleted.remove(&fid)),
        }
        true
    }

    pub fn apply(&mut self, transaction: Transaction) {
        self.rows.extend(transaction.put_rows.into_iter().map(|row| (row.entry.fid, row)));
        for fid in transaction.drop_rows {
            self.rows.remove(&fid);
        }
        for file in transaction.add_deleted {
            self.deleted.entry(file.fid).or_insert(file);
        }
        for file in transaction.update_deleted {
            if let Some(stored) = self.deleted.get_mut(&file.fid) {
                *stored = Deleted { copy: stored.copy, ..file };
            }
        }
        for expired in transaction.expire_deleted {
            self.deleted.retain(|fid, file| *fid != expired || file.copy != CopyState::Absent);
        }
        for name in transaction.add_former_names {
            if !self.former_names.contains(&name) {
                self.former_names.push(name);
            }
        }
        if let Some(cutoff) = transaction.forget_names_before {
            self.former_names.retain(|name| name.until.time >= cutoff);
        }
        self.batches.retain(|(_, batch)| !transaction.pop.contains(&batch.id));
        for (queue, changes) in transaction.push {
            self.last_batch += 1;
            self.batches.push((queue, Batch { id: BatchId(self.last_batch), changes }));
        }
        for rule in transaction.clear_deferrals {
            self.deferrals.remove(&rule);
        }
        for (rule, fid) in transaction.drop_deferrals {
            self.deferrals.entry(rule).or_default().remove(&fid);
        }
        for (rule, deferral) in transaction.put_deferrals {
            self.deferrals.entry(rule).or_default().insert(deferral.fid, deferral);
        }
        self.notices.retain(|fid, notice| {
            let is_dropped =
                transaction.drop_notices.iter().any(|(rule, other)| other == fid && *rule == notice.rule);
            !is_dropped && !transaction.clear_notices.contains(&notice.rule)
        });
        self.notices.extend(transaction.put_notices.into_iter().map(|notice| (notice.fid, notice)));
        self.documents.extend(transaction.put_documents);
    }
}

pub fn values_after<T>(table: &BTreeMap<Fid, T>, after: Fid) -> impl Iterator<Item = &T> {
    table.range((Excluded(after), Unbounded)).map(|(_, value)| value)
}

impl Index for Thread<'_> {
    fn commit(&self, transaction: &Transaction) -> Result<()> {
        self.call("commit", Error::Index, |site, watch| {
            if site.claimant != self.process {
                return Err(Error::Superseded);
            }
            site.note(format_args!("{transaction:?}"));
            site.check_commit(watch, transaction);
            site.observe_changed_rows(transaction);
            site.database.apply(transaction.clone());
            Ok(())
        })
    }

    fn rows(&self, fids: &[Fid]) -> Result<Vec<Option<Row>>> {
        self.call("rows", Error::Index, |site, _| {
            Ok(fids.iter().map(|fid| site.database.rows.get(fid).cloned()).collect())
        })
    }

    fn rows_after(&self, after: Fid, page: &mut Vec<Row>) -> Result<()> {
        self.call("rows_after", Error::Index, |site, watch| {
            let page_len = site.page_len();
            *page = values_after(&site.database.rows, after).take(page_len).cloned().collect();
            site.observe_page(watch, after, page);
            Ok(())
        })
    }

    fn children_after(&self, parent: Fid, after: Fid, page: &mut Vec<Row>) -> Result<()> {
        self.call("children_after", Error::Index, |site, _| {
            let page_len = site.page_len();
            let children = values_after(&site.database.rows, after).filter(|row| row.entry.parent == parent);
            *page = children.take(page_len).cloned().collect();
            Ok(())
        })
    }

    fn deleted(&self, fids: &[Fid]) -> Result<Vec<Option<Deleted>>> {
        self.call("deleted", Error::Index, |site, watch| {
            let records: Vec<_> = fids.iter().map(|fid| site.database.deleted.get(fid).cloned()).collect();
            for record in records.iter().flatten() {
                site.observe_record(watch, record);
            }
            Ok(records)
        })
    }

    fn deleted_after(&self, after: Fid) -> Result<Vec<Deleted>> {
        self.call("deleted_after", Error::Index, |site, _| {
            let page_len = site.page_len();
            Ok(values_after(&site.database.deleted, after).take(page_len).cloned().collect())
        })
    }

    fn deleted_below(&self, path: &[u8], after: Option<&Deleted>) -> Result<Vec<Deleted>> {
        self.call("deleted_below", Error::Index, |site, _| {
            let key = |file: &Deleted| (file.path.clone(), file.fid);
            let is_wanted = |file: &&Deleted| {
                let rest = file.path.as_ref().and_then(|other| other.strip_prefix(path));
                rest.is_some_and(|rest| path.is_empty() || matches!(rest, [] | [b'/', ..]))
                    && Some(key(file)) > after.map(key)
            };
            let mut page: Vec<_> = site.database.deleted.values().filter(is_wanted).cloned().collect();
            page.sort_by_key(key);
            page.truncate(site.page_len());
            Ok(page)
        })
    }

    fn swap_copy_state(&self, fid: Fid, expected: CopyState, new: Option<CopyState>) -> Result<bool> {
        self.call("swap_copy_state", Error::Index, |site, _| {
            // The real index allows this to a command, but checks an engine's epoch in every write
            // (`only_one_engine_is_active` in the index's conformance tests).
            if site.superseded.contains(&self.process) {
                return Err(Error::Superseded);
            }
            site.note(format_args!("swapping {fid} from {expected:?} to {new:?}"));
            let is_swapped = site.database.swap_copy_state(fid, expected, new);
            if is_swapped && new.is_none() {
                site.observe_dropped_record(fid);
            }
            Ok(is_swapped)
        })
    }

    fn add_undeleted(&self, row: &Row) -> Result<()> {
        self.call("add_undeleted", Error::Index, |site, _| {
            let mut transaction = Transaction { put_rows: vec![row.clone()], ..Transaction::default() };
            transaction.enqueue(Queue::Changes, &[Change::ReadAgain(row.entry.fid)]);
            // The row reaches the catalog only after the indexer has read the file again.
            site.catalogs.row_changed_at_call.remove(&row.entry.fid);
            site.database.apply(transaction);
            Ok(())
        })
    }

    fn former_names(&self, fids: &[Fid]) -> Result<Vec<FormerName>> {
        self.call("former_names", Error::Index, |site, _| Ok(site.database.former_names(fids)))
    }

    fn peek_after(&self, queue: Queue, after: BatchId, min_changes: usize) -> Result<Vec<Batch>> {
        self.call("peek", Error::Index, |site, watch| {
            if queue == Queue::Catalog {
                watch.observe_catalog_queue(site.report.calls);
            }
            Ok(site.database.peek_after(queue, after, min_changes))
        })
    }

    fn queue_size(&self, queue: Queue) -> Result<QueueSize> {
        self.call("queue_size", Error::Index, |site, _| Ok(site.database.queue_size(queue)))
    }

    fn deferrals(&self, rule: &str, after: Fid, last: Fid) -> Result<Vec<Deferral>> {
        self.call("deferrals", Error::Index, |site, _| Ok(site.database.deferrals(rule, after, last)))
    }

    fn notices(&self, fids: &[Fid]) -> Result<Vec<Option<Notice>>> {
        self.call("notices", Error::Index, |site, _| Ok(site.database.notices(fids)))
    }

    fn notices_after(&self, owner: Option<u32>, after: Fid) -> Result<Vec<Notice>> {
        self.call("notices_after", Error::Index, |site, _| {
            let page_len = site.page_len();
            Ok(site.database.notices_after(owner, after, page_len))
        })
    }

    fn document(&self, key: &str) -> Result<Option<String>> {
        self.call("document", Error::Index, |site, watch| {
            if key == Controls::KEY {
                site.observe_controls(watch);
            }
            Ok(site.database.documents.get(key).cloned())
        })
    }
}
