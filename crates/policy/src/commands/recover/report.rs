//! Prints and counts the results of a recovery. Only entries with a problem are listed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use coordinatool_cli_common::console::say;
use coordinatool_cli_common::policy::RecoverOptions;
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::one_line;
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_core::catalog::{CatalogId, ORPHANS_DIRECTORY};
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::recover::{Finding, Obstacle, Outcome, Shortcoming};
use serde::Serialize;
use serde_json::json;

use super::catalogs::Chosen;
use crate::commands::Exit;
use crate::commands::output::{FilePath, amount, print_json, time, warn};

#[derive(Serialize)]
struct Line {
    #[serde(flatten)]
    path: FilePath,
    fid: String,
    r#type: &'static str,
    #[serde(flatten)]
    result: LineResult,
}

#[derive(Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
enum LineResult {
    Recovered { shortcomings: BTreeSet<Shortcoming> },
    Skipped { reason: Obstacle },
    Failed { error: String },
}

#[derive(Default, Serialize)]
struct Summary {
    /// The entries that this run has created. As in `present`, directories are not counted.
    created: Amount,
    /// The entries that existed already: those from an earlier run, and original files that have survived.
    present: Amount,
    directories: u64,
    older_versions: u64,
    newer_versions: u64,
    unverified_copies: u64,
    other_attributes: u64,
    no_copy: u64,
    /// The entries that were skipped for another reason than a missing copy.
    skipped: u64,
    failed: u64,
}

pub(super) struct Report<'a> {
    mount: PathBuf,
    options: &'a RecoverOptions,
    catalog: Option<CatalogId>,
    is_catalog_a_fallback: bool,
    bar: Option<Bar>,
    done: u64,
    total: u64,
    summary: Summary,
}

impl<'a> Report<'a> {
    pub(super) fn new(mount: &Path, options: &'a RecoverOptions) -> Self {
        Self {
            mount: mount.to_owned(),
            options,
            catalog: None,
            is_catalog_a_fallback: false,
            bar: None,
            done: 0,
            total: 0,
            summary: Summary::default(),
        }
    }

    pub(super) fn announce_catalog(&mut self, chosen: &Chosen) {
        let manifest = chosen.catalog.manifest();
        self.catalog = Some(manifest.id);
        self.is_catalog_a_fallback = chosen.is_fallback;
        if !self.options.json {
            let fsname = manifest.fsname.escape_debug();
            say(&format!(
                "Using the catalog of {fsname} that includes all changes up to {}",
                time(manifest.current_until)
            ));
        }
    }

    pub(super) fn announce_no_catalog(&self, archive: &str) {
        warn(&format!(
            "recovering without a catalog, from the copies in {archive}. Files get the path and the \
             attributes that they had when they were last archived, and deleted files whose copies remain \
             come back too. Files without a known path go to {ORPHANS_DIRECTORY}. Missing are: files that \
             were never archived, symbolic links, further hard links, empty directories, projects, and the \
             attributes of directories. A bucket also lacks ACLs and extended attributes"
        ));
    }

    /// Shows the progress bar for `total` entries.
    pub(super) fn start(&mut self, total: u64) {
        self.total = total;
        self.bar = Bar::start();
    }

    pub(super) fn add(&mut self, finding: &Finding) {
        if let Some(result) = self.count(finding) {
            let path = if finding.path.is_empty() && finding.file_type != FileType::Directory {
                // The file's names are unknown.
                self.mount.join(".lustre/fid").join(finding.fid.file_name())
            } else {
                self.mount.join(OsStr::from_bytes(&finding.path))
            };
            let fid = finding.fid.to_string();
            self.print(&Line { path: FilePath(path), fid, r#type: finding.file_type.name(), result });
        }

        self.done += 1;
        if let Some(bar) = &self.bar {
            bar.set_progress(self.done.min(self.total), self.total);
            bar.set_message(&self.totals());
        }
    }

    /// Adds a finding to the summary. Returns its result if it is to be listed.
    fn count(&mut self, finding: &Finding) -> Option<LineResult> {
        let summary = &mut self.summary;
        let (shortcomings, amount) = match &finding.outcome {
            Outcome::Created(shortcomings) => (shortcomings, &mut summary.created),
            Outcome::Present(shortcomings) => (shortcomings, &mut summary.present),
            Outcome::LayoutRejected => {
                summary.other_attributes += 1;
                return Some(LineResult::Recovered { shortcomings: [Shortcoming::LayoutRejected].into() });
            }
            Outcome::Skipped(reason) => {
                if *reason == Obstacle::NoCopy {
                    summary.no_copy += 1;
                } else {
                    summary.skipped += 1;
                }
                return Some(LineResult::Skipped { reason: *reason });
            }
            Outcome::Failed(error) => {
                summary.failed += 1;
                return Some(LineResult::Failed { error: error.to_string() });
            }
        };

        if finding.file_type != FileType::Directory {
            amount.add_file(finding.size);
        } else if matches!(finding.outcome, Outcome::Created(_)) {
            summary.directories += 1;
        }

        let is_about_version = |one: &Shortcoming| {
            matches!(one, Shortcoming::OlderVersion | Shortcoming::NewerVersion | Shortcoming::UnverifiedCopy)
        };
        summary.older_versions += u64::from(shortcomings.contains(&Shortcoming::OlderVersion));
        summary.newer_versions += u64::from(shortcomings.contains(&Shortcoming::NewerVersion));
        summary.unverified_copies += u64::from(shortcomings.contains(&Shortcoming::UnverifiedCopy));
        summary.other_attributes += u64::from(!shortcomings.iter().all(is_about_version));
        if shortcomings.is_empty() {
            None
        } else {
            Some(LineResult::Recovered { shortcomings: shortcomings.clone() })
        }
    }

    fn print(&self, line: &Line) {
        let path = &line.path;
        match &line.result {
            _ if self.options.json => print_json(line),
            LineResult::Recovered { shortcomings } => {
                shortcomings.iter().for_each(|shortcoming| say(&format!("{path} {shortcoming}")));
            }
            // The directory that was not recovered is reported on a line of its own, so its entries are not
            // listed.
            LineResult::Skipped { reason: Obstacle::NoDirectory } => {}
            LineResult::Skipped { reason } => say(&format!("{path} is not recovered: {reason}")),
            LineResult::Failed { error } => say(&format!("{path} has failed: {}", one_line(error))),
        }
    }

    /// Counts an error that concerns no single file.
    pub(super) fn mark_incomplete(&mut self) {
        self.summary.failed += 1;
    }

    fn totals(&self) -> String {
        let summary = &self.summary;
        let verb = if self.options.dry_run { "Would recover" } else { "Recovered" };
        let noun = if summary.directories == 1 { "directory" } else { "directories" };
        let mut text = format!("{verb} {} and {} {noun}", amount(summary.created), summary.directories);
        for (number, description) in [
            (summary.present.files, "already present"),
            (summary.newer_versions, "newer than the catalog"),
            (summary.older_versions, "outdated"),
            (summary.unverified_copies, "possibly damaged"),
            (summary.other_attributes, "with changed attributes"),
            (summary.no_copy, "without a copy"),
            (summary.skipped, "skipped"),
            (summary.failed, "failed"),
        ] {
            if number > 0 {
                text += &format!("; {number} {description}");
            }
        }
        text
    }

    pub(super) fn finish(mut self) -> Exit {
        self.bar = None;
        let summary = &self.summary;
        if self.options.json {
            print_json(
                &json!({ "summary": summary, "catalog": self.catalog, "dry_run": self.options.dry_run }),
            );
        } else {
            say(&self.totals());
        }

        // A file that is newer than the catalog counts as a problem only if the administrator has asked for
        // an earlier state with `--catalog`.
        let unwanted_versions = if self.options.catalog.is_some() { summary.newer_versions } else { 0 };
        let problems = summary.older_versions
            + summary.unverified_copies
            + summary.other_attributes
            + summary.no_copy
            + summary.skipped
            + summary.failed;
        Exit::success_if(problems + unwanted_versions == 0 && !self.is_catalog_a_fallback)
    }
}
