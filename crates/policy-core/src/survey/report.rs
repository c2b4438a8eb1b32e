//! The detailed result of a survey. `ctool du` answers from it where the index is large.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::survey::profiles::{OwnerTotal, OwnerTotals, Profiles};
use coordinatool_policy_api::survey::totals::{AGE_DAYS, LargeFile, SIZE_BYTES, Totals};
use coordinatool_policy_api::time::Timestamp;
use rustc_hash::FxHashMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::directories::Directories;
use super::totals::{age_class, size_class};
use crate::file::Attributes;
use crate::ports::{Error, Index, Result};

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
