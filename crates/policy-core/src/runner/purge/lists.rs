//! The stage that publishes the lists. A notice period starts only after its list is durable.

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::time::Timestamp;

use super::{PurgeContext, markers};
use crate::documents;
use crate::file::Entry;
use crate::paths::Paths;
use crate::ports::{Draft, Error, Lookup, Needs, Result, Transaction};
use crate::purge::notifications::Announcement;
use crate::purge::{Notice, Publication};
use crate::{Fid, Step};

/// Rewrites the list of each owner whose notices have changed.
#[derive(Debug, Default)]
pub(super) struct Publishing {
    /// The owner whose list was started last.
    last_owner: Option<u32>,
    has_replaced_marker: bool,
    list: Option<List>,
    paths: Paths,
    error: Option<String>,
}

#[derive(Debug)]
struct List {
    draft: Draft,
    is_published: bool,
    /// The last notice that has been written, or after the publication, that has been started.
    after: Fid,
    /// The date of the new files.
    due: Timestamp,
    new: Amount,
    total: Amount,
}

impl Publishing {
    /// A list that cannot be written stays as it is, and is tried again in the next run. Its new files get no
    /// notice period until then.
    pub(super) fn step(&mut self, run: &mut PurgeContext<'_, '_>) -> Result<Step> {
        let result = match self.list.take() {
            Some(list) if list.is_published => self.start_notice_periods(list, run),
            Some(list) => self.write_page(list, run),
            None => {
                let mut owners = run.bookkeeping.changed_owners.iter().copied();
                let Some(owner) = owners.find(|owner| Some(*owner) > self.last_owner) else {
                    run.state.lists_outdated &= self.error.is_some();
                    run.state.list_error = self.error.take();
                    return Ok(Step::Idle);
                };
                self.last_owner = Some(owner);
                self.start_list(owner, run)
            }
        };

        match result {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            Err(error) => self.error = Some(error.to_string()),
            Ok(()) => {}
        }
        Ok(Step::Busy)
    }

    fn start_list(&mut self, owner: u32, run: &mut PurgeContext<'_, '_>) -> Result<()> {
        // This stage drops no notice, so one marker covers all its lists.
        if !self.has_replaced_marker {
            markers::replace(Transaction::default(), run)?;
            self.has_replaced_marker = true;
        }

        let decider = run.context.decider;
        let list = List {
            draft: run.ports.lists.start_draft(decider.rule, owner)?,
            is_published: false,
            after: Fid::default(),
            due: decider.now.plus(run.purge.notice),
            new: Amount::default(),
            total: Amount::default(),
        };
        self.write_page(list, run)
    }

    fn write_page(&mut self, mut list: List, run: &mut PurgeContext<'_, '_>) -> Result<()> {
        let Some(notices) = list.next_notices(run)? else { return self.publish(list, run) };

        let index = run.context.ports.index;
        let fids: Vec<_> = notices.iter().map(|notice| notice.fid).collect();
        let mut files = Vec::new();
        for (notice, row) in notices.iter().zip(index.rows(&fids)?) {
            list.total.add_file(notice.size);
            if notice.publication.is_none() {
                list.new.add_file(notice.size);
            }

            let due = notice.publication.map_or(list.due, |publication| publication.due);
            let paths = match row {
                Some(row) => self.paths_of(&row.entry, run)?,
                None => vec![None],
            };
            files.extend(paths.into_iter().map(|path| (notice.listed_as_due(due), path)));
        }

        run.ports.lists.append(&list.draft, &files)?;
        self.list = Some(list);
        Ok(())
    }

    /// The purge removes all names of a file, and the index has only one.
    fn paths_of(&mut self, file: &Entry, run: &PurgeContext<'_, '_>) -> Result<Vec<Option<Vec<u8>>>> {
        if file.attributes.links > 1
            && let Some(Ok(Lookup::Found(current))) =
                run.ports.files.examine(&[file.fid.into()], &Needs::default()).pop()
            && let Some(paths) = current.details.paths
        {
            return Ok(paths.into_iter().map(Some).collect());
        }
        Ok(vec![self.paths.of(file, run.context.ports.index)?.map(<[u8]>::to_vec)])
    }

    fn publish(&mut self, list: List, run: &mut PurgeContext<'_, '_>) -> Result<()> {
        // An engine that takes over later discards this draft, so this list cannot replace a newer one.
        run.confirm_still_active()?;
        run.ports.lists.publish(&list.draft)?;

        let owner = list.draft.owner;
        if list.draft.is_owner_known || list.total.files == 0 {
            run.state.unknown_owners.remove(&owner);
        } else {
            run.state.unknown_owners.insert(owner);
        }

        if list.new.files == 0 {
            run.bookkeeping.changed_owners.remove(&owner);
            return Ok(());
        }

        run.bookkeeping.announcements += 1;
        run.bookkeeping.announced_owners.insert(owner);
        let mut announcement = Announcement {
            number: run.bookkeeping.announcements,
            owner,
            new: list.new,
            due: list.due,
            listed: list.total,
            is_owed: run.purge.notify.is_some(),
        };
        announcement.include_unsent(run.rule(), run.context.ports.index, run.context.decider.now)?;
        let key = Announcement::key(run.rule(), owner);
        documents::put(run.results.transaction, &key, &announcement)?;

        self.list = Some(List { is_published: true, after: Fid::default(), ..list });
        Ok(())
    }

    fn start_notice_periods(&mut self, mut list: List, run: &mut PurgeContext<'_, '_>) -> Result<()> {
        let Some(notices) = list.next_notices(run)? else {
            run.bookkeeping.changed_owners.remove(&list.draft.owner);
            return Ok(());
        };

        let publication = Some(Publication { due: list.due, end: run.end_of(run.purge.notice) });
        for notice in notices.into_iter().filter(|notice| notice.publication.is_none()) {
            run.state.listed.add_file(notice.size);
            run.results.transaction.put_notices.push(Notice { publication, ..notice });
        }
        self.list = Some(list);
        Ok(())
    }
}

impl List {
    /// Returns the next page of the owner's notices, or `None` after the last one.
    fn next_notices(&mut self, run: &PurgeContext<'_, '_>) -> Result<Option<Vec<Notice>>> {
        let mut notices = run.context.ports.index.notices_after(Some(self.draft.owner), self.after)?;
        let Some(last) = notices.last() else { return Ok(None) };
        self.after = last.fid;

        notices.retain(|notice| notice.rule == run.rule());
        Ok(Some(notices))
    }
}
