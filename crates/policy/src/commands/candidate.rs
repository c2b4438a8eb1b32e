//! Tests the condition of a search on files. Each file is tested under one given name, even if it has other
//! hard links.

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::condition::{FileView, Truth};
use coordinatool_policy_core::file::{Attributes, Entry};
use coordinatool_policy_core::ports::{FileSystem, Lookup};

use super::search::{Match, Search, UNKNOWN_ATTRIBUTE, depends_on_unseen_read};

/// An existing file that may match.
pub(super) struct Candidate<'a> {
    pub entry: &'a Entry,
    /// `None` if the path is unknown, or hidden from the requester. The name of `entry` is then not used.
    pub path: Option<Vec<u8>>,
    /// See [`Match::due`].
    pub due: Option<Timestamp>,
}

impl<'a> Candidate<'a> {
    pub(super) fn at(path: Vec<u8>, entry: &'a Entry) -> Self {
        Self { entry, path: Some(path), due: None }
    }

    fn as_match(&'a self, attributes: &'a Attributes) -> Match<'a> {
        Match { fid: self.entry.fid, path: self.path.as_deref(), attributes, deleted: None, due: self.due }
    }
}

impl Search<'_> {
    pub(super) fn truth_by_index(&self, candidate: &Candidate<'_>) -> Truth {
        let condition = &self.query.condition;
        if depends_on_unseen_read(condition, candidate.entry, self.site.now) {
            return Truth::Unknown;
        }
        let file = FileView::at(candidate.path.as_deref(), &candidate.entry.attributes, None);
        condition.evaluate(&file, self.site.now)
    }

    /// Passes the matching candidates to the sink. Those that the index cannot decide are read from Lustre.
    pub(super) fn test_candidates(&mut self, candidates: &[Candidate<'_>]) {
        let mut undecided = Vec::new();
        for candidate in candidates {
            match self.truth_by_index(candidate) {
                Truth::True => (self.sink)(candidate.as_match(&candidate.entry.attributes)),
                Truth::Unknown => undecided.push(candidate),
                Truth::False => {}
            }
        }

        let condition = &self.query.condition;
        let fids: Vec<Fid> = undecided.iter().map(|candidate| candidate.entry.fid).collect();
        for (candidate, lookup) in undecided.iter().zip(self.site.lustre.inspect(&fids, &condition.xattrs()))
        {
            let path = candidate.path.as_deref();
            let mut file = match lookup {
                Ok(Lookup::Found(file)) => file,
                Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => continue,
                Err(error) => {
                    self.give_up(candidate.entry.fid, path, &error.to_string());
                    continue;
                }
            };
            file.attributes.restored = candidate.entry.attributes.restored;

            match condition.evaluate(&FileView::at(path, &file.attributes, Some(&file.xattrs)), self.site.now)
            {
                Truth::True => (self.sink)(candidate.as_match(&file.attributes)),
                Truth::Unknown => self.give_up(file.fid, path, UNKNOWN_ATTRIBUTE),
                Truth::False => {}
            }
        }
    }
}
