//! Finds the directories that are old and empty according to the index, for runs and for previews.

use crate::condition::FileView;
use crate::decision::{Decider, Verdict};
use crate::file::{FileType, Row};
use crate::paths::Paths;
use crate::ports::{Index, Result};
use crate::{Fid, Step};

#[derive(Debug, Default)]
pub struct EmptyDirectories {
    /// At most the rule's `max_files`.
    pub found: Vec<Fid>,
    pub(crate) indexed_directories: u64,
    after: Fid,
    page: Vec<Row>,
    paths: Paths,
}

impl EmptyDirectories {
    /// Returns `Step::Idle` at the end of the index, or if the rule removes no directories.
    pub fn read_next_page(&mut self, decider: &Decider<'_>, index: &dyn Index) -> Result<Step> {
        let Some(purge) = decider.rule.action.purge().filter(|purge| purge.empty_directories.is_some())
        else {
            return Ok(Step::Idle);
        };
        index.rows_after(self.after, &mut self.page)?;
        let Some(last) = self.page.last() else { return Ok(Step::Idle) };
        self.after = last.entry.fid;

        let mut children = Vec::new();
        for Row { entry, .. } in &self.page {
            if entry.attributes.file_type != FileType::Directory {
                continue;
            }
            self.indexed_directories += 1;
            let is_full = self.found.len() >= decider.rule.limits.max_files;
            if is_full || decider.purges_directory(purge, &FileView::indexed(entry)) < Verdict::Unknown {
                continue;
            }

            // The path and the entries cost queries, so they come last.
            let view = FileView::at(self.paths.of(entry, index)?, &entry.attributes, None);
            if decider.purges_directory(purge, &view) < Verdict::Unknown {
                continue;
            }
            index.children_after(entry.fid, Fid::default(), &mut children)?;
            if children.is_empty() {
                self.found.push(entry.fid);
            }
        }
        Ok(Step::Busy)
    }
}
