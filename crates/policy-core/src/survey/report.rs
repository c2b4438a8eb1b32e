//! The detailed result of a survey. `ctool du` answers from it where the index is large.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::directories::Directories;
use super::totals::{AGE_DAYS, LargeFile, SIZE_BYTES, Totals, age_class, size_class};
use crate::file::{Attributes, HsmState};
use crate::ports::{Error, Index, Result};
use crate::time::Timestamp;

/// The version of the stored [`Report`], and of the days of the history.
pub(super) const VERSION: u32 = 1;
/// The number of users, groups or projects that get a sum of their own. The rest count toward
/// [`OwnerTotals::others`]. At this limit, the sums take about 10 MiB for each of the three kinds.
pub(super) const MAX_OWNERS: usize = 100_000;
pub const LARGEST_FILES: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub profiles: Profiles,
    /// Largest first.
    pub largest: Vec<LargeFile>,
    pub directories: Directories,
}

impl Report {
    pub const KEY: &str = "report";

    /// Returns `None` until the first survey has ended.
    pub fn load(index: &dyn Index) -> Result<Option<Self>> {
        load_versioned(index, Self::KEY)
    }
}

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
    pub(super) fn split_after(&self, count: usize) -> (&[OwnerTotal], Totals) {
        let (top, rest) = self.owners.split_at(count.min(self.owners.len()));
        let mut others = self.others;
        others.add(&self.unknown);
        for owner in rest {
            others.add(&owner.totals);
        }
        (top, others)
    }
}

/// A document in the index, with the version of its format.
#[derive(Serialize, Deserialize)]
pub(super) struct Versioned<T> {
    pub version: u32,
    pub content: T,
}

pub(super) fn load_versioned<T: DeserializeOwned>(index: &dyn Index, key: &str) -> Result<Option<T>> {
    match crate::documents::load::<Option<Versioned<T>>>(index, key)? {
        None => Ok(None),
        Some(Versioned { version: VERSION, content }) => Ok(Some(content)),
        Some(Versioned { version, .. }) => Err(Error::Index(format!(
            "cannot read the document `{key}` in the index: its format version {version} is not supported; \
             upgrade coordinatool-policy"
        ))),
    }
}

#[derive(Debug, Default)]
pub(super) struct ProfileSums {
    total: Totals,
    by_state: BTreeMap<HsmState, Totals>,
    by_age: [Totals; AGE_DAYS.len()],
    by_size: [Totals; SIZE_BYTES.len()],
    by_user: OwnerSums,
    by_group: OwnerSums,
    by_project: OwnerSums,
}

impl ProfileSums {
    /// Adds one file to the sums. `totals` holds the numbers of only that file.
    pub(super) fn add(&mut self, file: &Attributes, totals: &Totals, now: Timestamp) {
        self.total.add(totals);
        self.by_state.entry(file.hsm.state()).or_default().add(totals);
        self.by_age[age_class(file, now)].add(totals);
        self.by_size[size_class(file)].add(totals);
        self.by_user.add(Some(file.uid), totals);
        self.by_group.add(Some(file.gid), totals);
        self.by_project.add(file.project, totals);
    }

    pub(super) fn finish(self, time: Timestamp, complete: bool) -> Profiles {
        Profiles {
            time,
            complete,
            total: self.total,
            by_state: self.by_state,
            by_age: self.by_age.into(),
            by_size: self.by_size.into(),
            by_user: self.by_user.finish(),
            by_group: self.by_group.finish(),
            by_project: self.by_project.finish(),
        }
    }
}

#[derive(Debug, Default)]
struct OwnerSums {
    by_id: FxHashMap<u32, Totals>,
    unknown: Totals,
    others: Totals,
}

impl OwnerSums {
    fn add(&mut self, id: Option<u32>, totals: &Totals) {
        let sum = match id {
            None => &mut self.unknown,
            Some(id) if self.by_id.len() < MAX_OWNERS => self.by_id.entry(id).or_default(),
            Some(id) => self.by_id.get_mut(&id).unwrap_or(&mut self.others),
        };
        sum.add(totals);
    }

    fn finish(self) -> OwnerTotals {
        let mut owners: Vec<_> =
            self.by_id.into_iter().map(|(id, totals)| OwnerTotal { id, totals }).collect();
        owners.sort_unstable_by_key(|owner| (Reverse(owner.totals.all.bytes), owner.id));
        OwnerTotals { owners, unknown: self.unknown, others: self.others }
    }
}
