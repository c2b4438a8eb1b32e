//! The totals of all files by state, age, size and owner.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::totals::Totals;
use crate::file::HsmState;
use crate::time::Timestamp;

/// The regular files in the index, grouped in several ways. The result contains no names of files or
/// directories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Profiles {
    /// The start of the survey. All ages are relative to it.
    pub time: Timestamp,
    /// If false, the index may have lacked files or changes.
    pub complete: bool,
    pub total: Totals,
    pub by_state: BTreeMap<HsmState, Totals>,
    /// The classes start at 0, 1, 7, 30, 90, 365 and 1095 days since the last access.
    pub by_age: Vec<Totals>,
    /// The classes start at 0 and 1 byte, 4 and 64 KiB, 1 and 32 MiB, 1 and 32 GiB, and 1 TiB.
    pub by_size: Vec<Totals>,
    pub by_user: OwnerTotals,
    pub by_group: OwnerTotals,
    pub by_project: OwnerTotals,
}

/// The kinds of ids by which files are summed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OwnerKind {
    User,
    Group,
    Project,
}

impl OwnerKind {
    pub const ALL: [Self; 3] = [Self::User, Self::Group, Self::Project];

    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
            Self::Project => "project",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OwnerTotals {
    /// Largest first.
    pub owners: Vec<OwnerTotal>,
    /// The files whose project is unknown.
    pub unknown: Totals,
    /// The files of the owners beyond the first 100,000.
    pub others: Totals,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OwnerTotal {
    pub id: u32,
    pub totals: Totals,
}

impl Profiles {
    pub fn by_owner(&self, kind: OwnerKind) -> &OwnerTotals {
        match kind {
            OwnerKind::User => &self.by_user,
            OwnerKind::Group => &self.by_group,
            OwnerKind::Project => &self.by_project,
        }
    }
}

impl OwnerTotals {
    /// Returns the `count` largest owners, and the sum of all other files.
    pub fn split_after(&self, count: usize) -> (&[OwnerTotal], Totals) {
        let (top, rest) = self.owners.split_at(count.min(self.owners.len()));
        let mut others = self.others;
        others.add(&self.unknown);
        for owner in rest {
            others.add(&owner.totals);
        }
        (top, others)
    }
}
