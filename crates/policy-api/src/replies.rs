//! The bodies of the engine's API that name files. Only operators and administrators receive them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::file::Amount;
use crate::time::Timestamp;

/// The number of files that a preview or an undelete lists.
pub const MAX_LISTED_FILES: usize = 100;

/// The files that a rule would take according to the index, whether or not the rule is enabled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RulePreview {
    /// When the preview started.
    pub time: Timestamp,
    /// If false, the index may lack files or changes.
    pub complete: bool,
    pub matching: Amount,
    /// The part of the matching files that the rule's limits and watermark allow.
    pub next_run: Amount,
    /// While usage is below the high watermark: the amount that a run would take once usage reaches it.
    pub at_watermark: Option<Amount>,
    /// Sentences for people, such as the present usage and the files that still have to wait.
    pub notes: Vec<String>,
    /// The first files of the next run. While usage is below the high watermark, these are the first files of
    /// the run that would start at the watermark.
    pub files: Vec<NamedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamedFile {
    /// The file's path, or its FID if the path is unknown. A path with control characters or invalid UTF-8 is
    /// quoted and escaped.
    pub path: String,
    pub size: u64,
}

/// The body of a request for a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DirectoryRequest {
    /// The directory, relative to the root of the file system. The root is the empty path.
    pub path: String,
}

/// One level of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectoryListing {
    pub entries: Vec<DirectoryEntry>,
    /// The directory has more entries.
    pub cut_off: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DirectoryEntry {
    /// A name with control characters or invalid UTF-8 is quoted and escaped. In the usage, the empty name stands
    /// for the files that are directly in the directory.
    pub name: String,
    /// Relative to the root. Null unless the path is valid UTF-8.
    pub path: Option<String>,
    /// The files at or below the path.
    #[serde(flatten)]
    pub amount: Amount,
    /// Those of them that were deleted, and still have an archive copy.
    pub files_with_copy: u64,
    /// Only a part of these files was counted.
    pub partial: bool,
    /// A request for its path returns further entries.
    pub can_be_listed: bool,
    /// The latest deletion among the counted files. Null in the usage.
    pub deleted: Option<Timestamp>,
}

/// The result of an undelete, or of its dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UndeleteResult {
    /// If false, the undelete continues in the background, and the engine logs its result.
    pub finished: bool,
    /// Files and symbolic links, including those that came back with a shortcoming.
    pub undeleted: Amount,
    pub directories: u64,
    /// The files and directories that differ from the deleted ones.
    pub changed: u64,
    pub failed: u64,
    /// Up to 100 paths. Those with a problem come first.
    pub files: Vec<UndeletedPath>,
    /// Problems that concern no single file, such as an incomplete index.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UndeletedPath {
    pub path: String,
    /// Why the file does not come back, or how it differs.
    pub problem: Option<String>,
}
