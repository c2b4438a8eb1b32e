//! The state of the catalogs in each destination.

use std::time::Duration;

use coordinatool_base::duration::span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Status;
use crate::time::Timestamp;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CatalogStatus {
    pub destination: String,
    /// Null until the destination has a catalog.
    pub latest: Option<LatestCatalog>,
    pub writing_full: bool,
    /// The destination should have a newer catalog by now.
    pub overdue: bool,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LatestCatalog {
    pub id: String,
    pub written: Timestamp,
    /// The catalog has every change from before this time.
    pub current_until: Timestamp,
    /// The time since `current_until`. A loss of the file system would lose the changes of this period.
    pub age_seconds: u64,
    /// The size of this catalog plus that of the earlier catalogs on which it is based.
    pub bytes: u64,
}

impl Status {
    /// Returns a text such as `4 min old in /archive`, or `None` if no destination gets catalogs.
    pub fn describe_catalogs(&self) -> Option<String> {
        let texts: Vec<_> = self.catalogs.iter().map(CatalogStatus::describe).collect();
        if texts.is_empty() { None } else { Some(texts.join("; ")) }
    }
}

impl CatalogStatus {
    fn describe(&self) -> String {
        let age = match &self.latest {
            Some(latest) => format!("{} old", span(Duration::from_secs(latest.age_seconds))),
            None if self.writing_full => "being written".to_owned(),
            None => "none yet".to_owned(),
        };
        let failure = self.error.as_ref().map(|error| format!(" (the last attempt has failed: {error})"));
        format!("{age} in {}{}", self.destination, failure.unwrap_or_default())
    }
}
