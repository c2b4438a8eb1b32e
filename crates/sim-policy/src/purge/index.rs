//! The calls of the index.

use std::fmt::Debug;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents::Controls;
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::ports::{
    Batch, BatchId, Change, Deferral, Error, FormerName, Index, Queue, QueueSize, Result, Transaction,
};
use coordinatool_policy_core::purge::Notice;

use super::thread::Thread;
use crate::policy::database::{Database, values_after};

impl Thread<'_> {
    /// `query` also gets the length of a page.
    fn query<T: Debug>(&self, name: &str, query: impl FnOnce(&mut Database, usize) -> T) -> Result<T> {
        self.call(name, Error::Index, |site, _| {
            let page_len = site.page_len();
            Ok(query(&mut site.store(self.process.host).database, page_len))
        })
    }
}

impl Index for Thread<'_> {
    fn commit(&self, transaction: &Transaction) -> Result<()> {
        self.call("commit", Error::Index, |site, _| {
            site.note(format_args!("{transaction:?}"));
            let store = site.store(self.process.host);
            if store.user != self.process {
                return Err(Error::Superseded);
            }
            store.database.apply(transaction.clone());
            Ok(())
        })
    }

    fn rows(&self, fids: &[Fid]) -> Result<Vec<Option<Row>>> {
        self.query("rows", |database, _| fids.iter().map(|fid| database.rows.get(fid).cloned()).collect())
    }

    fn rows_after(&self, after: Fid, page: &mut Vec<Row>) -> Result<()> {
        self.query("rows_after", |database, page_len| {
            *page = values_after(&database.rows, after).take(page_len).cloned().collect();
        })
    }

    fn children_after(&self, parent: Fid, after: Fid, page: &mut Vec<Row>) -> Result<()> {
        self.query("children_after", |database, page_len| {
            let children = values_after(&database.rows, after).filter(|row| row.entry.parent == parent);
            *page = children.take(page_len).cloned().collect();
        })
    }

    fn deleted(&self, fids: &[Fid]) -> Result<Vec<Option<Deleted>>> {
        self.query("deleted", |database, _| {
            fids.iter().map(|fid| database.deleted.get(fid).cloned()).collect()
        })
    }

    fn deleted_after(&self, after: Fid) -> Result<Vec<Deleted>> {
        self.query("deleted_after", |database, page_len| {
            values_after(&database.deleted, after).take(page_len).cloned().collect()
        })
    }

    fn deleted_below(&self, _: &[u8], _: Option<&Deleted>) -> Result<Vec<Deleted>> {
        self.unexpected("deleted_below")
    }

    fn swap_copy_state(&self, fid: Fid, expected: CopyState, new: Option<CopyState>) -> Result<bool> {
        self.query("swap_copy_state", |database, _| database.swap_copy_state(fid, expected, new))
    }

    fn add_undeleted(&self, row: &Row) -> Result<()> {
        let mut transaction = Transaction { put_rows: vec![row.clone()], ..Transaction::default() };
        transaction.enqueue(Queue::Changes, &[Change::ReadAgain(row.entry.fid)]);
        self.query("add_undeleted", |database, _| database.apply(transaction))
    }

    fn former_names(&self, fids: &[Fid]) -> Result<Vec<FormerName>> {
        self.query("former_names", |database, _| database.former_names(fids))
    }

    fn peek_after(&self, queue: Queue, after: BatchId, min_changes: usize) -> Result<Vec<Batch>> {
        self.query("peek", |database, _| database.peek_after(queue, after, min_changes))
    }

    fn queue_size(&self, queue: Queue) -> Result<QueueSize> {
        self.query("queue_size", |database, _| database.queue_size(queue))
    }

    fn deferrals(&self, rule: &str, after: Fid, last: Fid) -> Result<Vec<Deferral>> {
        self.query("deferrals", |database, _| database.deferrals(rule, after, last))
    }

    fn notices(&self, fids: &[Fid]) -> Result<Vec<Option<Notice>>> {
        self.query("notices", |database, _| database.notices(fids))
    }

    fn notices_after(&self, owner: Option<u32>, after: Fid) -> Result<Vec<Notice>> {
        self.query("notices_after", |database, page_len| database.notices_after(owner, after, page_len))
    }

    fn document(&self, key: &str) -> Result<Option<String>> {
        self.call("document", Error::Index, |site, watch| {
            let store = site.store(self.process.host);
            if key == Controls::KEY {
                watch.step.is_approved = store.approved.contains(&watch.rule) && !store.is_paused;
            }
            Ok(store.database.documents.get(key).cloned())
        })
    }
}
