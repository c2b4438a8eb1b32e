//! Prints and counts the results of an undelete.

use std::collections::BTreeSet;

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::policy::UndeleteOptions;
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::count;
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_core::deleted::{Accuracy, Deleted};
use coordinatool_policy_core::file::FileType;
use serde::Serialize;
use serde_json::json;

use super::PathToRecreate;
use crate::commands::Exit;
use crate::commands::output::{FilePath, amount, print_json, warn};
use crate::commands::site::Site;

#[derive(Debug)]
pub(super) enum Outcome {
    Recreated(Recreated),
    Failed(String),
}

#[derive(Debug, Default)]
pub(super) struct Recreated {
    pub size: u64,
    pub shortcomings: BTreeSet<Shortcoming>,
}

/// A way in which a recreated file differs from the deleted one.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, serde::Deserialize, thiserror::Error,
)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Shortcoming {
    #[error("comes back from a copy that may differ from its last version")]
    OlderVersion,
    #[error("comes back empty; it may have received data that was never archived")]
    Empty,
    #[error("is accessible only to its owner, because its last mode and ACL are unknown")]
    Private,
    #[error("belongs to root and is accessible only to root, because its last owner is unknown")]
    OwnerUnknown,
    #[error("lacks extended attributes that were too large for the index")]
    XattrsMissing,
}

impl Shortcoming {
    pub(super) fn of_attributes(file: &Deleted) -> BTreeSet<Self> {
        let mut shortcomings = BTreeSet::new();
        match file.accuracy {
            Accuracy::Current => {}
            Accuracy::AccessChanged | Accuracy::NeverRead => shortcomings.extend([Self::Private]),
            Accuracy::OwnerChanged => shortcomings.extend([Self::OwnerUnknown]),
        }
        if file.attributes.saved_xattrs.is_incomplete {
            shortcomings.insert(Self::XattrsMissing);
        }
        shortcomings
    }
}

impl Recreated {
    fn is_older_version(&self) -> bool {
        self.shortcomings.contains(&Shortcoming::OlderVersion)
            || self.shortcomings.contains(&Shortcoming::Empty)
    }
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    path: FilePath,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shortcomings: Vec<Shortcoming>,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl<'a> Line<'a> {
    fn new(path: FilePath, file_type: FileType, outcome: &'a Outcome) -> Self {
        let (result, shortcomings, error) = match outcome {
            Outcome::Failed(cause) => ("failed", Vec::new(), Some(cause.as_str())),
            Outcome::Recreated(recreated) => {
                let result = if recreated.is_older_version() { "older_version" } else { "undeleted" };
                (result, recreated.shortcomings.iter().copied().collect(), None)
            }
        };
        Self { path, r#type: file_type.name(), shortcomings, result, error }
    }
}

#[derive(Default, PartialEq, Serialize)]
struct Summary {
    /// Includes symbolic links and older versions.
    undeleted: Amount,
    directories: u64,
    older_versions: u64,
    /// Files and directories that lack their owner, their mode, their ACL or other attributes.
    other_attributes: u64,
    failed: u64,
}

impl Summary {
    fn add(&mut self, file_type: FileType, outcome: &Outcome) {
        let Outcome::Recreated(recreated) = outcome else {
            self.failed += 1;
            return;
        };

        if file_type == FileType::Directory {
            self.directories += 1;
        } else {
            self.undeleted.add_file(recreated.size);
        }
        if recreated.is_older_version() {
            self.older_versions += 1;
        } else if !recreated.shortcomings.is_empty() {
            self.other_attributes += 1;
        }
    }
}

pub(super) struct Report<'a> {
    site: &'a Site,
    options: &'a UndeleteOptions,
    bar: Option<Bar>,
    summary: Summary,
}

impl<'a> Report<'a> {
    pub(super) fn new(site: &'a Site, options: &'a UndeleteOptions) -> Self {
        Self { site, options, bar: Bar::start(), summary: Summary::default() }
    }

    pub(super) fn add_item(&mut self, item: &PathToRecreate, outcome: &Outcome) {
        let outcome = match outcome {
            Outcome::Failed(cause) if !item.older.is_empty() => &Outcome::Failed(format!(
                "{cause} (--list shows {})",
                count(item.older.len() as u64, "other version")
            )),
            _ => outcome,
        };
        self.add(&item.target, item.file.attributes.file_type, outcome);
    }

    pub(super) fn add(&mut self, path: &[u8], file_type: FileType, outcome: &Outcome) {
        self.summary.add(file_type, outcome);

        let path = self.site.absolute(path);
        match outcome {
            _ if self.options.common.json => print_json(&Line::new(path, file_type, outcome)),
            Outcome::Failed(cause) => print_error(&format!("cannot undelete {path}: {cause}")),
            Outcome::Recreated(recreated) => {
                if self.options.dry_run {
                    say(&format!("would undelete {path}"));
                }
                for shortcoming in &recreated.shortcomings {
                    warn(&format!("{path} {shortcoming}"));
                }
            }
        }

        if let Some(bar) = &self.bar {
            bar.set_message(&self.totals());
        }
    }

    /// Counts an error that concerns no single item.
    pub(super) fn mark_incomplete(&mut self) {
        self.summary.failed += 1;
    }

    fn totals(&self) -> String {
        let Summary { undeleted, directories, older_versions, other_attributes, failed } = self.summary;
        let verb = if self.options.dry_run { "Would undelete" } else { "Undeleted" };
        let noun = if directories == 1 { "directory" } else { "directories" };
        let mut text = format!("{verb} {} and {directories} {noun}", amount(undeleted));
        if older_versions > 0 {
            text += &format!(", including {}", count(older_versions, "older version"));
        }
        if other_attributes > 0 {
            text += &format!("; {other_attributes} with changed attributes");
        }
        if failed > 0 {
            text += &format!("; {failed} failed");
        }
        text
    }

    pub(super) fn finish(self) -> Exit {
        if self.summary == Summary::default() {
            return Exit::NoMatch;
        }
        if self.options.common.json {
            print_json(&json!({ "summary": self.summary, "dry_run": self.options.dry_run }));
        } else {
            say(&self.totals());
        }
        let Summary { older_versions, other_attributes, failed, .. } = self.summary;
        Exit::success_if(older_versions + other_attributes + failed == 0)
    }
}
