//! Searches the files that purge rules have announced, for `find --purge` and `du --purge`.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Entry;
use coordinatool_policy_core::paths::{Paths, is_at_or_below};
use coordinatool_policy_core::ports::{self, Index, Lookup, PAGE_ROWS};
use coordinatool_policy_core::purge::{self, ListedFile};

use super::Result;
use super::candidate::Candidate;
use super::search::Search;
use super::user::Requester;

impl Search<'_> {
    /// Tests the announced files of the requester, or of all owners for an administrator. A file whose path
    /// is unknown or hidden is in no directory, so only a search of the whole file system finds it.
    pub(super) fn test_purge_list(&mut self) -> Result<()> {
        let site = self.site;
        let start = self.query.start_directory.as_slice();
        if let Some(requester) = &site.requester {
            requester.check_may_reach(site, start)?;
        }

        let mut listed = purge::listed(&site.index, site.requester.as_ref().map(Requester::uid));
        let mut paths = Paths::default();
        loop {
            let page: Vec<ListedFile> = listed.by_ref().take(PAGE_ROWS).collect::<ports::Result<_>>()?;
            if page.is_empty() {
                return Ok(());
            }
            let fids: Vec<Fid> = page.iter().map(|file| file.fid).collect();
            let rows = site.index.rows(&fids)?;

            // A file that was deleted or given away stays on the list until the rule's next run.
            let mut candidates = Vec::new();
            for (file, row) in page.iter().zip(&rows) {
                let Some(entry) = row.as_ref().map(|row| &row.entry) else { continue };
                if entry.attributes.uid == file.owner {
                    let path = self.shown_path(entry, &mut paths)?;
                    if start.is_empty() || path.is_some() {
                        candidates.push(Candidate { entry, path, due: Some(file.due) });
                    }
                }
            }
            self.test_candidates(&candidates);
        }
    }

    /// Returns the path of a file if it is within the search, and the requester may learn it.
    fn shown_path(&self, entry: &Entry, paths: &mut Paths) -> Result<Option<Vec<u8>>> {
        if entry.attributes.has_several_names() {
            return self.shown_hard_link(entry.fid);
        }

        let start = &self.query.start_directory;
        let Some(path) = paths.of(entry, &self.site.index)? else { return Ok(None) };
        if !is_at_or_below(path, start) {
            return Ok(None);
        }

        match &self.site.requester {
            Some(requester) if !requester.may_see_at(self.site, start, path, entry)? => Ok(None),
            _ => Ok(Some(path.to_vec())),
        }
    }

    /// Like [`Self::shown_path`], for any name of a file. The purge deletes all names, but the index has one.
    fn shown_hard_link(&self, fid: Fid) -> Result<Option<Vec<u8>>> {
        let start = &self.query.start_directory;
        let Lookup::Found(file) = self.site.inspect(fid, &[])? else { return Ok(None) };
        for path in file.paths.into_iter().flatten().filter(|path| is_at_or_below(path, start)) {
            let Some(requester) = &self.site.requester else { return Ok(Some(path)) };
            if requester.may_see_name_of(self.site, start, &path, fid)? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }
}
