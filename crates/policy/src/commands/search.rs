//! Finds the files of a subtree that match a condition, for `find` and `du`.

use coordinatool_base::duration::age_warning;
use coordinatool_cli_common::policy::SearchOptions;
use coordinatool_cli_common::search_arguments::is_condition;
use coordinatool_cli_common::text::count;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::condition::{Condition, Context, FileView, Truth, ambiguous_ages};
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::{Attributes, Details, Entry, FileType, Row};
use coordinatool_policy_core::paths::{Paths, is_at_or_below};
use coordinatool_policy_core::ports::{FileSystem, Index, Lookup};

use super::output::warn;
use super::site::Site;
use super::{Exit, Result, freshness, user};
use crate::setup::SystemAccounts;

/// The number of warnings about files that cannot be tested. Further such files are only counted.
const MAX_WARNINGS: u64 = 20;
pub(super) const UNKNOWN_ATTRIBUTE: &str = "its path, or an attribute that the condition tests, is unknown";

pub(super) struct Match<'a> {
    pub fid: Fid,
    /// `None` if the path is unknown. That occurs only for a deleted file, or for a file on the purge list.
    pub path: Option<&'a [u8]>,
    pub attributes: &'a Attributes,
    pub deleted: Option<&'a Deleted>,
    /// On the purge list, the earliest time at which the file may be deleted.
    pub due: Option<Timestamp>,
}

impl<'a> From<&'a Deleted> for Match<'a> {
    fn from(file: &'a Deleted) -> Self {
        Self {
            fid: file.fid,
            path: file.path.as_deref(),
            attributes: &file.attributes,
            deleted: Some(file),
            due: None,
        }
    }
}

pub(super) struct Query {
    pub start_directory: Vec<u8>,
    pub condition: Condition,
    source: Source,
}

/// The files among which a query searches.
#[derive(Clone, Copy)]
enum Source {
    Existing,
    Deleted,
    PurgeList,
}

impl Query {
    pub(super) fn new(site: &Site, options: &SearchOptions) -> Result<Self> {
        let context = Context { mount: site.shown_mount(), accounts: &SystemAccounts };
        let is_valid = |text: &str| Condition::parse(text, &context).is_ok();
        // A single argument can be a path or a condition. For an ordinary user, `ctool` has already decided
        // which, with the user's own permissions.
        let (path, condition) = match (options.path.as_deref(), options.condition.as_deref()) {
            (Some(only), None) if site.requester.is_none() && is_condition(only, is_valid) => {
                (None, only.to_str())
            }
            both => both,
        };
        for warning in condition.into_iter().flat_map(ambiguous_ages).filter_map(age_warning) {
            warn(&warning);
        }
        let condition = condition
            .map_or(Ok(Condition::Constant(true)), |text| Condition::parse(text, &context))
            .map_err(|error| Exit::Usage.because(format!("invalid condition: {error}")))?;
        // A match would reveal the value of an attribute that the user may not read.
        if site.requester.is_some() && !condition.xattrs().is_empty() {
            return Err(Exit::Usage.because("only administrators can search by extended attributes"));
        }

        let top = path.map(|path| site.relative(path)).transpose()?.unwrap_or_default();
        let source = if options.deleted {
            Source::Deleted
        } else if options.purge {
            Source::PurgeList
        } else {
            Source::Existing
        };
        Ok(Self { start_directory: top, condition, source })
    }

    pub(super) fn has_condition(&self) -> bool {
        self.condition != Condition::Constant(true)
    }

    /// Passes each matching file to `sink` once. Returns whether the result is complete.
    pub(super) fn for_each_match(&self, site: &Site, sink: &mut dyn FnMut(Match<'_>)) -> Result<bool> {
        let is_complete = freshness::warn_and_check_complete(site)?;
        let mut search = Search { site, query: self, sink, paths: Paths::default(), undecided: 0 };
        match (self.source, &site.requester) {
            (Source::Deleted, _) => search.test_deleted()?,
            (Source::PurgeList, _) => search.test_purge_list()?,
            (Source::Existing, Some(requester)) => user::walk(&mut search, requester)?,
            (Source::Existing, None) if self.start_directory.is_empty() => {
                site.each_page(|page| search.test_rows(page))?
            }
            (Source::Existing, None) => search.walk()?,
        }

        if search.undecided > 0 {
            warn(&format!(
                "left out {} that may match but could not be tested",
                count(search.undecided, "file")
            ));
        }
        Ok(is_complete && search.undecided == 0)
    }
}

/// Reads leave no changelog record, so a file can have been read at any time since the index got its atime.
pub(super) fn depends_on_unseen_read(condition: &Condition, entry: &Entry, now: Timestamp) -> bool {
    if !condition.tests_last_access() {
        return false;
    }
    let just_read = Attributes { atime: now, ..entry.attributes.clone() };
    let indexed = condition.evaluate(&FileView::indexed(entry), now);
    let after_read =
        condition.evaluate(&FileView { attributes: &just_read, ..FileView::indexed(entry) }, now);
    indexed != after_read || indexed == Truth::Unknown
}

pub(super) struct Search<'a> {
    pub site: &'a Site,
    pub query: &'a Query,
    pub sink: &'a mut dyn FnMut(Match<'_>),
    paths: Paths,
    undecided: u64,
}

impl Search<'_> {
    /// Returns the row of the file or directory at which the search starts.
    pub(super) fn start_row(&self) -> Result<Row> {
        let name = self.site.absolute(&self.query.start_directory);
        let top = self.site.lustre.entry_at(&self.query.start_directory)?;
        let top = top.ok_or_else(|| format!("{name} does not exist; use --deleted for deleted files"))?.fid;
        Ok(self.site.index.row(top)?.ok_or_else(|| format!("{name} is not in the index yet"))?)
    }

    /// Walks depth first, so that memory is bounded by one page of directories per level.
    fn walk(&mut self) -> Result<()> {
        let site = self.site;
        let row = self.start_row()?;
        let top = row.entry.fid;
        let mut page = vec![row];
        self.test_rows(&page)?;
        // Directories, each with the last entry that has been read.
        let mut unfinished = vec![(top, Fid::default())];
        while let Some((directory, after)) = unfinished.pop() {
            site.index.children_after(directory, after, &mut page)?;
            unfinished.extend(page.last().map(|last| (directory, last.entry.fid)));
            // Rows that were read at different times can form a cycle, which can only lead back to the
            // directory at which the walk started.
            page.retain(|row| row.entry.fid != top);
            self.test_rows(&page)?;
            let directories = page.iter().filter(|row| row.entry.attributes.file_type == FileType::Directory);
            unfinished.extend(directories.map(|row| (row.entry.fid, Fid::default())));
        }
        Ok(())
    }

    /// Passes the matching rows to `sink`. The index decides where it can. A file is read from Lustre if the
    /// result depends on a recent read, on an attribute or a path that the index lacks, or on another hard
    /// link.
    fn test_rows(&mut self, rows: &[Row]) -> Result<()> {
        let Query { start_directory, condition, .. } = self.query;
        let mut to_read_from_lustre = Vec::new();
        for Row { entry, .. } in rows {
            // Reads leave no changelog record, so the atime in the index can be too old.
            if depends_on_unseen_read(condition, entry, self.site.now) {
                to_read_from_lustre.push(entry);
                continue;
            }

            // Try without the path first, because building it needs queries.
            let file = FileView::indexed(entry);
            if condition.evaluate(&file, self.site.now) == Truth::False {
                continue;
            }

            // The index can still have the old name of a directory that was just renamed. A path outside the
            // searched tree therefore counts as unknown.
            let path =
                self.paths.of(entry, &self.site.index)?.filter(|path| is_at_or_below(path, start_directory));
            let file_with_path = FileView::at(path, &entry.attributes, None);
            match condition.evaluate(&file_with_path, self.site.now) {
                Truth::True if path.is_some() => {
                    (self.sink)(Match {
                        fid: entry.fid,
                        path,
                        attributes: &entry.attributes,
                        deleted: None,
                        due: None,
                    });
                }
                Truth::False if !entry.attributes.has_several_names() => {}
                // The result or the path is unknown, or another name of the file may match.
                _ => to_read_from_lustre.push(entry),
            }
        }
        if !to_read_from_lustre.is_empty() {
            self.test_in_lustre(&to_read_from_lustre);
        }
        Ok(())
    }

    fn test_in_lustre(&mut self, entries: &[&Entry]) {
        let fids: Vec<_> = entries.iter().map(|entry| entry.fid).collect();
        for (entry, lookup) in
            entries.iter().zip(self.site.lustre.inspect(&fids, &self.query.condition.xattrs()))
        {
            match lookup {
                Ok(Lookup::Found(mut file)) => {
                    file.attributes.restored = entry.attributes.restored;
                    self.test_each_name(&file);
                }
                Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => {}
                Err(error) => self.give_up(entry.fid, None, &error.to_string()),
            }
        }
    }

    fn test_each_name(&mut self, file: &Details) {
        let Details { fid, attributes, paths, .. } = file;
        // A file with several names matches if any of its names below the start directory matches.
        let best = match paths {
            Some(paths) => {
                let inside = paths.iter().filter(|path| is_at_or_below(path, &self.query.start_directory));
                inside.map(|path| (self.evaluate(file, Some(path)), Some(path.as_slice()))).max()
            }
            None => Some((self.evaluate(file, None), None)),
        };

        match best {
            Some((Truth::True, path @ Some(_))) => {
                (self.sink)(Match { fid: *fid, path, attributes, deleted: None, due: None })
            }
            Some((Truth::False, _)) | None => {}
            Some((_, path)) => self.give_up(*fid, path, UNKNOWN_ATTRIBUTE),
        }
    }

    fn evaluate(&self, file: &Details, path: Option<&[u8]>) -> Truth {
        let view = FileView::at(path, &file.attributes, Some(&file.xattrs));
        self.query.condition.evaluate(&view, self.site.now)
    }

    fn test_deleted(&mut self) -> Result<()> {
        let site = self.site;
        let start = self.query.start_directory.as_slice();
        let records: user::Records<'_> =
            if start.is_empty() { Box::new(site.all_deleted()) } else { Box::new(site.deleted_below(start)) };

        let mut files = user::visible_records(site, start, records)?.peekable();
        if !start.is_empty() && files.peek().is_none() {
            let whose = if site.requester.is_some() { " of yours" } else { "" };
            warn(&format!("the index has no deleted files{whose} at or below {}", site.absolute(start)));
        }

        for file in files {
            let file = file?;
            let path = file.path.as_deref();
            match self.query.condition.evaluate(&FileView::deleted(&file), self.site.now) {
                Truth::True => (self.sink)(Match::from(&file)),
                Truth::Unknown => self.give_up(file.fid, path, UNKNOWN_ATTRIBUTE),
                Truth::False => {}
            }
        }
        Ok(())
    }

    pub(super) fn give_up(&mut self, fid: Fid, path: Option<&[u8]>, cause: &str) {
        self.undecided += 1;
        if self.undecided <= MAX_WARNINGS {
            warn(&format!("cannot test {}: {cause}", self.site.path_or_fid(path, fid)));
        }
    }
}
