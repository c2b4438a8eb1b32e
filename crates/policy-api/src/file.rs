//! The states, places and amounts of files.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HsmState {
    /// No archive request has succeeded.
    New,
    /// The file has changed since it was archived.
    Dirty,
    /// The data is both in Lustre and in the archive.
    Archived,
    Released,
    /// The copy is marked as lost. This state also applies if the file is released.
    Lost,
}

impl HsmState {
    /// Returns the word for this state in conditions and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Dirty => "dirty",
            Self::Archived => "archived",
            Self::Released => "released",
            Self::Lost => "lost",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct OstIndex(pub u32);

/// A number of files and their total size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Amount {
    pub files: u64,
    pub bytes: u64,
}

impl Amount {
    #[inline]
    pub fn add_file(&mut self, size: u64) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(size);
    }

    #[inline]
    pub fn add(&mut self, other: Self) {
        self.files = self.files.saturating_add(other.files);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}
