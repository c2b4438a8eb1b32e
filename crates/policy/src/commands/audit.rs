//! `ctool copy audit`. The index shows which files may have a problem, and each one is confirmed against
//! Lustre.

use std::collections::BTreeSet;

use coordinatool_archive::{Adopt, Control, Depth, Destination, Expected};
use coordinatool_cli_common::console::say;
use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_cli_common::policy::AuditOptions;
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::{count, one_line, size};
use coordinatool_policy_api::file::{Amount, HsmState};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Details, Entry, Hsm, Row};
use coordinatool_policy_core::ports::{self, Archives, CopyCheck, FileSystem, Index, Lookup, PAGE_ROWS};
use coordinatool_policy_core::undelete::is_hidden_name;
use lustreapi_sys::abi::HS_RELEASED;
use serde::Serialize;
use serde_json::json;

use super::output::{FilePath, print_json, warn};
use super::site::Site;
use super::{Exit, Result, freshness};
use crate::archives::Destinations;

pub(super) fn run(options: &AuditOptions) -> Result<Exit> {
    let site = Site::open_ignoring_rules(options.common.policy.as_deref())?;
    let archives = Destinations::open(&site.config.mount)?;
    let auditor = Auditor { site: &site, archives: &archives, selected_ids: &options.archive };
    let destinations = auditor.available_destinations()?;
    if let Some(place) = archives.first_invalid_line() {
        warn(&format!(
            "the line at {place} is invalid; if it is a mistyped `destination`, the audit omits that \
             destination"
        ));
    }

    let summary = Summary { complete: freshness::warn_and_check_complete(&site)?, ..Summary::default() };
    let mut report = Report { json: options.common.json, bar: Bar::start(), summary };
    site.each_page(|page| {
        auditor.audit_files(page, &mut report);
        Ok(())
    })?;
    for destination in destinations {
        auditor.audit_copies(destination, &mut report)?;
    }
    Ok(report.finish())
}

#[derive(Serialize)]
#[serde(tag = "finding", rename_all = "snake_case")]
enum Finding {
    Missing {
        fid: String,
        #[serde(flatten)]
        path: FilePath,
        released: bool,
        reason: String,
    },
    Orphan {
        fid: String,
        location: String,
        size: u64,
        reason: String,
    },
    Unchecked {
        fid: String,
        reason: String,
    },
}

struct Auditor<'a> {
    site: &'a Site,
    archives: &'a Destinations,
    /// Empty for all archive ids.
    selected_ids: &'a [u32],
}

impl Auditor<'_> {
    fn is_selected(&self, id: ArchiveId) -> bool {
        self.selected_ids.is_empty() || self.selected_ids.contains(&id.0)
    }

    /// Returns each destination once, although several archive ids can share it.
    fn available_destinations(&self) -> Result<Vec<&dyn Destination>> {
        for id in self.selected_ids {
            self.archives.archive(ArchiveId(*id))?;
        }
        let mut destinations: Vec<&dyn Destination> = Vec::new();
        let selected =
            self.archives.archives_with_id(ArchiveId::UNSPECIFIED).filter(|(id, _)| self.is_selected(*id));
        for destination in selected.flat_map(|(_, archive)| archive.destinations()) {
            destination.probe(Adopt::Never).map_err(|error| error.to_string())?;
            if !destinations.iter().any(|earlier| is_same(*earlier, &**destination)) {
                destinations.push(&**destination);
            }
        }
        if destinations.is_empty() {
            return Err(Exit::Failure.because("cannot audit: coordinatool.conf has no `destination` line"));
        }
        Ok(destinations)
    }

    fn audit_files(&self, rows: &[Row], report: &mut Report) {
        let mut files = Vec::new();
        for Row { entry, .. } in rows {
            let hsm = entry.attributes.hsm;
            if !needs_copy(hsm) || !self.is_selected(hsm.archive) {
                continue;
            }
            if self.archives.archives_with_id(hsm.archive).next().is_some() {
                files.push(entry);
            } else {
                report.summary.unchecked += 1;
                report.summary.archives_without_destination.insert(hsm.archive);
            }
        }
        report.summary.files += files.len() as u64;
        report.add(parallel_map(&files, |entry| (entry.fid, self.check_for_missing_copy(entry))));
    }

    /// Checks a file that is archived according to the index. Returns a finding if any destination lacks a
    /// good copy, and Lustre confirms that the file still needs one.
    fn check_for_missing_copy(&self, entry: &Entry) -> ports::Result<Option<Finding>> {
        // Nearly all files pass this check, which needs no call to Lustre.
        if self.has_copies_of_indexed_size(entry) {
            return Ok(None);
        }

        // The row may be outdated, so check again with the file's present state.
        let fid = entry.fid;
        let Some(file) = self.inspect_if_archived(fid)? else { return Ok(None) };
        let check = self.archives.check(&[&file]).pop().transpose()?;
        let Some(CopyCheck::Bad(reason)) = check else { return Ok(None) };

        // Ask Lustre once more. A remove request may just have deleted the copy, which is not damage.
        if self.inspect_if_archived(fid)?.is_none() {
            return Ok(None);
        }

        let first_path = file.paths.iter().flatten().next();
        Ok(Some(Finding::Missing {
            fid: fid.to_string(),
            path: self.site.path_or_fid(first_path.map(Vec::as_slice), fid),
            released: file.attributes.hsm.has(HS_RELEASED),
            reason,
        }))
    }

    fn has_copies_of_indexed_size(&self, entry: &Entry) -> bool {
        let expected = Expected { size: Some(entry.attributes.size), ..Expected::default() };
        self.archives.archives_with_id(entry.attributes.hsm.archive).any(|(_, archive)| {
            let findings = archive.verify(entry.fid, &expected, Depth::Length, &Control::default());
            findings.iter().all(|finding| finding.result.is_ok())
        })
    }

    /// Returns `None` if the file is deleted or needs no copy.
    fn inspect_if_archived(&self, fid: Fid) -> ports::Result<Option<Details>> {
        match self.site.inspect(fid, &[])? {
            Lookup::Found(file) if needs_copy(file.attributes.hsm) => Ok(Some(file)),
            _ => Ok(None),
        }
    }

    fn audit_copies(&self, destination: &dyn Destination, report: &mut Report) -> Result<()> {
        let users = self
            .archives
            .archives_with_id(ArchiveId::UNSPECIFIED)
            .filter(|(_, archive)| archive.destinations().iter().any(|own| is_same(&**own, destination)));
        let ids: Vec<_> = users.map(|(id, _)| id).chain([ArchiveId::UNSPECIFIED]).collect();

        let mut after = None;
        loop {
            let fids = destination.list(after, PAGE_ROWS).map_err(|error| error.to_string())?;
            let Some(last) = fids.last() else { return Ok(()) };
            after = Some(*last);

            // Query Lustre only for the copies that belong to no file in the index.
            let is_owner = |row: &Row| why_not_owner(row.entry.attributes.hsm, &ids).is_none();
            let with_rows = fids.iter().zip(self.site.index.rows(&fids)?);
            let unexplained_fids: Vec<Fid> = with_rows
                .filter(|(_, row)| !row.as_ref().is_some_and(is_owner))
                .map(|(fid, _)| *fid)
                .collect();
            report.summary.copies += fids.len() as u64;
            report.add(parallel_map(&unexplained_fids, |fid| (*fid, self.orphan(*fid, destination, &ids))));
        }
    }

    /// Reports the copy of `fid` if no living or deleted file needs it. `ids` are the archives that use the
    /// destination.
    fn orphan(
        &self,
        fid: Fid,
        destination: &dyn Destination,
        ids: &[ArchiveId],
    ) -> ports::Result<Option<Finding>> {
        let Some(reason) = self.why_orphaned(fid, ids)? else { return Ok(None) };

        // The copy may have been removed or undeleted since it was listed.
        let copy = destination.stat(fid).map_err(|error| ports::Error::Archive(error.to_string()))?;
        Ok(copy.map(|copy| Finding::Orphan {
            fid: fid.to_string(),
            location: copy.location,
            size: copy.attributes.size,
            reason,
        }))
    }

    fn why_orphaned(&self, fid: Fid, ids: &[ArchiveId]) -> ports::Result<Option<String>> {
        match self.site.lustre.look_up(&[fid]).pop().transpose()? {
            // An undelete binds the copy to a hidden file before it sets the HSM state.
            Some(Lookup::Found(entry)) if is_hidden_name(&entry.name) => return Ok(None),
            Some(Lookup::Found(entry)) => return Ok(why_not_owner(entry.attributes.hsm, ids)),
            Some(Lookup::Gone) => {}
            Some(Lookup::Unlinked | Lookup::Internal) | None => return Ok(None),
        }

        // Look for the row first, and then for the record of a deletion. The indexer replaces the row by the
        // record in one transaction, so this order finds the file even if it is deleted in between.
        if self.site.index.row(fid)?.is_some() {
            return Ok(None);
        }
        Ok(match self.site.index.deleted_file(fid)? {
            Some(file) => other_archive(file.attributes.hsm, ids),
            None => Some("the file does not exist, and its deletion is not recorded".to_owned()),
        })
    }
}

fn is_same(one: &dyn Destination, other: &dyn Destination) -> bool {
    coordinatool_destinations::is_same_location(one.name(), other.name())
}

fn needs_copy(hsm: Hsm) -> bool {
    hsm.has(HS_RELEASED) || hsm.state() == HsmState::Archived
}

fn why_not_owner(hsm: Hsm, ids: &[ArchiveId]) -> Option<String> {
    if hsm.may_have_copy() { other_archive(hsm, ids) } else { Some("the file is not archived".to_owned()) }
}

fn other_archive(hsm: Hsm, ids: &[ArchiveId]) -> Option<String> {
    if ids.contains(&hsm.archive) {
        return None;
    }
    Some(format!("the file belongs to archive {}", hsm.archive.0))
}

#[derive(Default, Serialize)]
struct Summary {
    files: u64,
    copies: u64,
    missing: u64,
    orphans: Amount,
    unchecked: u64,
    archives_without_destination: BTreeSet<ArchiveId>,
    /// The index is complete.
    complete: bool,
}

struct Report {
    json: bool,
    bar: Option<Bar>,
    summary: Summary,
}

impl Report {
    fn add(&mut self, results: Vec<(Fid, ports::Result<Option<Finding>>)>) {
        for (fid, result) in results {
            match result {
                Ok(None) => {}
                Ok(Some(finding)) => self.record(&finding),
                Err(error) => {
                    self.record(&Finding::Unchecked { fid: fid.to_string(), reason: error.to_string() })
                }
            }
        }
        if let Some(bar) = &self.bar {
            bar.set_message(&self.totals());
        }
    }

    fn record(&mut self, finding: &Finding) {
        let line = match finding {
            Finding::Missing { path, released, reason, .. } => {
                self.summary.missing += 1;
                format!("missing: {path}{}: {reason}", if *released { " (RELEASED)" } else { "" })
            }
            Finding::Orphan { location, size: bytes, reason, .. } => {
                self.summary.orphans.add_file(*bytes);
                format!("orphan: {location} ({}): {reason}", size(*bytes))
            }
            Finding::Unchecked { fid, reason } => {
                self.summary.unchecked += 1;
                format!("unchecked: {fid}: {reason}")
            }
        };
        if self.json {
            print_json(finding);
        } else {
            say(&one_line(&line));
        }
    }

    fn totals(&self) -> String {
        let Summary { files, copies, missing, orphans, unchecked, .. } = self.summary;
        format!(
            "Compared {} with {copies} {}: {missing} missing, {} ({}), {unchecked} unchecked",
            count(files, "archived file"),
            if copies == 1 { "copy" } else { "copies" },
            count(orphans.files, "orphan"),
            size(orphans.bytes),
        )
    }

    fn finish(self) -> Exit {
        let summary = &self.summary;
        for ArchiveId(id) in &summary.archives_without_destination {
            warn(&format!(
                "the files of archive {id} were not checked: it has no `destination` in coordinatool.conf"
            ));
        }
        if self.json {
            print_json(&json!({ "summary": summary }));
        } else {
            say(&self.totals());
        }
        Exit::success_if(summary.complete && summary.missing + summary.orphans.files + summary.unchecked == 0)
    }
}
