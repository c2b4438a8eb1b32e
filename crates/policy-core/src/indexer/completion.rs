//! Adds the xattrs to the files of a listing. They cost two further requests, so an unchanged file keeps those of
//! its row.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_policy_api::index::{Scan, ScanNumber};
use coordinatool_policy_api::time::Timestamp;

use super::{Indexer, Ports};
use crate::Fid;
use crate::allocation::Allocation;
use crate::file::{Attributes, Entry, Hsm, Row};
use crate::policy::Policy;
use crate::ports::{Change, Listed, Queue, Result, Transaction};

/// A ctime has whole seconds, and comes from the clock of a client. So a file that was read soon after its ctime can
/// have changed again without a new ctime.
const SETTLING_TIME: Duration = Duration::from_secs(600);

/// How much a scan depends on the xattrs of files that have no HSM state. The project id is one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanXattrs {
    /// The site has set `scan_xattrs: false`.
    Unneeded,
    ForReports,
    /// A rule tests the project.
    ForRules,
}

impl ScanXattrs {
    pub fn of(policy: &Policy, is_enabled: bool) -> Self {
        if policy.tests_project() {
            Self::ForRules
        } else if is_enabled {
            Self::ForReports
        } else {
            Self::Unneeded
        }
    }
}

/// The conditions under which the running scan takes xattrs from a row.
#[derive(Debug, Clone, Copy)]
struct Reuse {
    /// A row with this number or a later one was read after `scan_started`.
    scan: ScanNumber,
    scan_started: Timestamp,
    /// `lfs project` leaves the ctime as it is (`ll_set_project`), so only a changelog shows a new project.
    has_seen_all_projects: bool,
}

impl Reuse {
    /// A requested scan reads everything, because its purpose is to repair the index.
    fn of(running: &Scan, completed: &Scan, xattrs: ScanXattrs) -> Option<Self> {
        let has_seen_all_projects = !running.gaps.is_empty() && running.gaps == completed.gaps;
        if running.requests != completed.requests
            || (xattrs == ScanXattrs::ForRules && !has_seen_all_projects)
        {
            return None;
        }
        Some(Self { scan: completed.number, scan_started: completed.started, has_seen_all_projects })
    }

    /// Returns `None` unless the file is unchanged since its row was read.
    fn completed(self, file: &Attributes, row: &Row, directory_project: Option<u32>) -> Option<Attributes> {
        let old = &row.entry.attributes;
        let is_settled = row.scan >= self.scan && old.ctime.plus(SETTLING_TIME) <= self.scan_started;
        let is_unchanged =
            (file.ctime, file.mtime, file.size, Hsm::default()) == (old.ctime, old.mtime, old.size, old.hsm);

        // Administrators give a project to a whole tree, and a scan always reads that of a directory.
        let has_current_project = self.has_seen_all_projects || old.project == directory_project;
        if !is_settled
            || !is_unchanged
            || !has_current_project
            || matches!(old.allocation, Allocation::Provisional(_))
        {
            return None;
        }

        Some(Attributes {
            permissions: old.permissions,
            project: old.project,
            allocation: if file.allocation == Allocation::Unknown { old.allocation } else { file.allocation },
            saved_xattrs: old.saved_xattrs.clone(),
            reference: old.reference,
            ..file.clone()
        })
    }
}

impl Indexer {
    /// Returns the complete entries, with their previous rows. A file that cannot be completed is queued to be read
    /// again.
    pub(super) fn complete(
        &self,
        listed: Vec<(Listed, Option<Row>)>,
        ports: Ports<'_>,
        transaction: &mut Transaction,
    ) -> Result<Vec<(Entry, Option<Row>)>> {
        let scans = self.state.running_scan.as_ref().zip(self.state.completed_scan.as_ref());
        let reuse =
            scans.and_then(|(running, completed)| Reuse::of(running, completed, self.settings.scan_xattrs));
        let projects = if reuse.is_some() { directory_projects(&listed, ports)? } else { BTreeMap::new() };

        let mut complete = Vec::new();
        let mut to_read = Vec::new();
        for (listed, row) in listed {
            match listed {
                Listed::Complete(entry) => complete.push((entry, row)),
                Listed::Basic(entry) => {
                    let project = projects.get(&entry.parent).copied();
                    let reused = reuse.zip(row.as_ref());
                    let reused =
                        reused.and_then(|(reuse, row)| reuse.completed(&entry.attributes, row, project));
                    match self.without_requests(&entry.attributes, reused) {
                        Some(attributes) => complete.push((Entry { attributes, ..entry }, row)),
                        None => to_read.push((entry, row)),
                    }
                }
            }
        }

        let results = ports.file_system.complete(&to_read.iter().map(|(entry, _)| entry).collect::<Vec<_>>());
        let mut failed = Vec::new();
        for ((entry, row), result) in to_read.into_iter().zip(results) {
            match result {
                Ok(attributes) => complete.push((Entry { attributes, ..entry }, row)),
                Err(_) => failed.push(Change::ReadAgain(entry.fid)),
            }
        }
        transaction.enqueue(Queue::Changes, &failed);
        Ok(complete)
    }

    /// Returns the attributes to store, or `None` if Lustre must complete them.
    fn without_requests(&self, basic: &Attributes, reused: Option<Attributes>) -> Option<Attributes> {
        let needs_xattrs = self.settings.scan_xattrs != ScanXattrs::Unneeded;
        let attributes = reused.unwrap_or_else(|| {
            // The flag makes a catalog read the xattrs from Lustre.
            let mut attributes = basic.clone();
            attributes.saved_xattrs.is_incomplete = true;
            attributes
        });

        let lacks_xattrs = needs_xattrs && attributes.project.is_none();
        if lacks_xattrs || attributes.allocation == Allocation::Unknown { None } else { Some(attributes) }
    }
}

fn directory_projects(listed: &[(Listed, Option<Row>)], ports: Ports<'_>) -> Result<BTreeMap<Fid, u32>> {
    let mut parents: Vec<Fid> = listed.iter().map(|(listed, _)| listed.entry().parent).collect();
    parents.sort_unstable();
    parents.dedup();

    let rows = ports.index.rows(&parents)?.into_iter().flatten();
    Ok(rows.filter_map(|row| Some((row.entry.fid, row.entry.attributes.project?))).collect())
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::index::MdtIndex;

    use super::*;

    #[test]
    fn only_a_file_that_is_certainly_unchanged_keeps_its_xattrs() {
        let file =
            Attributes { size: 1, ctime: Timestamp(1000), atime: Timestamp(9000), ..Attributes::default() };
        let old = Attributes {
            project: Some(7),
            atime: Timestamp(0),
            allocation: Allocation::Final(1),
            ..file.clone()
        };
        let row = |scan, attributes| Row {
            entry: Entry { attributes, ..Entry::default() },
            scan: ScanNumber(scan),
            ..Row::default()
        };
        let reuse =
            Reuse { scan: ScanNumber(2), scan_started: Timestamp(1600), has_seen_all_projects: false };

        let reused = reuse.completed(&file, &row(2, old.clone()), Some(7));
        assert_eq!(reused, Some(Attributes { atime: file.atime, ..old.clone() }));
        let with_changelog = Reuse { has_seen_all_projects: true, ..reuse };
        assert_eq!(with_changelog.completed(&file, &row(2, old.clone()), Some(8)), reused);

        let archived = Hsm { flags: 1, ..Hsm::default() };
        for (case, reuse, row, project) in [
            ("the directory has a new project", reuse, row(2, old.clone()), 8),
            ("the row is from an earlier scan", reuse, row(1, old.clone()), 7),
            ("the file was new", Reuse { scan_started: Timestamp(1599), ..reuse }, row(2, old.clone()), 7),
            ("the ctime differs", reuse, row(2, Attributes { ctime: Timestamp(999), ..old.clone() }), 7),
            ("the file was archived", reuse, row(2, Attributes { hsm: archived, ..old.clone() }), 7),
        ] {
            assert_eq!(reuse.completed(&file, &row, Some(project)), None, "{case}");
        }
    }

    #[test]
    fn a_rule_that_tests_the_project_needs_a_changelog_without_a_gap() {
        let scan = |gaps, requests| Scan { gaps: [(MdtIndex(0), gaps)].into(), requests, ..Scan::default() };
        let reuses = |running, completed, xattrs| Reuse::of(&running, &completed, xattrs).is_some();

        assert!(reuses(scan(1, 0), scan(1, 0), ScanXattrs::ForRules));
        assert!(reuses(scan(2, 0), scan(1, 0), ScanXattrs::ForReports));
        assert!(!reuses(scan(2, 0), scan(1, 0), ScanXattrs::ForRules));
        assert!(!reuses(Scan::default(), Scan::default(), ScanXattrs::ForRules));
        assert!(!reuses(scan(1, 1), scan(1, 0), ScanXattrs::ForReports));
    }
}
