//! The summary of a survey, which the web UI polls.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::report::{OwnerTotals, Profiles};
use super::totals::{AGE_DAYS, SIZE_BYTES, Totals};
use crate::Fid;
use crate::documents;
use crate::file::{Amount, HsmState};
use crate::ports::{Index, Result};
use crate::time::Timestamp;

const TOP_OWNERS: usize = 20;

/// The regular files in the index. Bytes are file sizes, except for `allocated_bytes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Usage {
    pub headline: Headline,
    pub by_state: BTreeMap<HsmState, Amount>,
    /// By the time since the last access, newest first.
    pub by_age: Vec<AgeClass>,
    /// Smallest first.
    pub by_size: Vec<SizeClass>,
    pub by_user: Owners,
    pub by_group: Owners,
    pub by_project: Owners,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Headline {
    /// The start of the survey. All ages are relative to it.
    pub time: Timestamp,
    /// If false, the index may have lacked files or changes, and every number of the survey may be wrong.
    pub complete: bool,
    pub total: Amount,
    /// All data without a current copy.
    pub unarchived: Unarchived,
    /// The part of `unarchived` that an archive rule covers.
    pub covered: Unarchived,
    /// The part of `covered` that a rule has covered for longer than `unarchived_alert`.
    pub overdue: Unarchived,
    pub deleted_with_copy: Amount,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unarchived {
    #[serde(flatten)]
    pub amount: Amount,
    pub oldest: Option<Oldest>,
}

/// The file that has lacked a copy for the longest time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Oldest {
    pub fid: Fid,
    pub since: Timestamp,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tally {
    pub files: u64,
    pub bytes: u64,
    /// The space on the OSTs. Null if the blocks of a file are unknown.
    pub allocated_bytes: Option<u64>,
    pub released_bytes: u64,
    pub unarchived_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgeClass {
    /// The lower bound of the class, in days. The class ends where the next one starts.
    pub min_days: u32,
    #[serde(flatten)]
    pub tally: Tally,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SizeClass {
    /// The lower bound of the class, in bytes. The class ends where the next one starts.
    pub min_bytes: u64,
    #[serde(flatten)]
    pub tally: Tally,
}

/// Users, groups or projects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Owners {
    /// Largest first.
    pub top: Vec<Owner>,
    /// The sum of the owners that are not in `top`. It includes the files whose project is unknown.
    pub others: Tally,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Owner {
    pub id: u32,
    #[serde(flatten)]
    pub tally: Tally,
}

impl Usage {
    pub const KEY: &str = "usage";

    /// Returns `None` until the first survey has ended.
    pub fn load(index: &dyn Index) -> Result<Option<Self>> {
        documents::load(index, Self::KEY)
    }

    pub(super) fn new(headline: Headline, profiles: &Profiles) -> Self {
        let ages = AGE_DAYS.into_iter().zip(profiles.by_age.iter().map(Tally::of));
        let sizes = SIZE_BYTES.into_iter().zip(profiles.by_size.iter().map(Tally::of));
        Self {
            headline: Headline { total: profiles.total.all, ..headline },
            by_state: profiles.by_state.iter().map(|(state, totals)| (*state, totals.all)).collect(),
            by_age: ages.map(|(min_days, tally)| AgeClass { min_days, tally }).collect(),
            by_size: sizes.map(|(min_bytes, tally)| SizeClass { min_bytes, tally }).collect(),
            by_user: Owners::of(&profiles.by_user),
            by_group: Owners::of(&profiles.by_group),
            by_project: Owners::of(&profiles.by_project),
        }
    }
}

impl Unarchived {
    pub(super) fn add_file(&mut self, fid: Fid, size: u64, since: Timestamp) {
        self.amount.add_file(size);
        if self.oldest.is_none_or(|oldest| since < oldest.since) {
            self.oldest = Some(Oldest { fid, since });
        }
    }
}

impl Tally {
    fn of(totals: &Totals) -> Self {
        Self {
            files: totals.all.files,
            bytes: totals.all.bytes,
            allocated_bytes: totals.allocated_bytes(),
            released_bytes: totals.released_bytes,
            unarchived_bytes: totals.without_copy.bytes,
        }
    }
}

impl Owners {
    fn of(all: &OwnerTotals) -> Self {
        let (top, others) = all.split_after(TOP_OWNERS);
        let top = top.iter().map(|owner| Owner { id: owner.id, tally: Tally::of(&owner.totals) });
        Self { top: top.collect(), others: Tally::of(&others) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Attributes;
    use crate::survey::report::{MAX_OWNERS, ProfileSums};

    #[test]
    fn owners_are_bounded_and_still_add_up() {
        let mut sums = ProfileSums::default();
        let small_files = (0..MAX_OWNERS as u32 + 10).map(|uid| (uid, 1));
        for (uid, size) in small_files.chain([(77, u64::MAX)]) {
            let file = Attributes { uid, size, ..Attributes::default() };
            sums.add(&file, &Totals::of(&file), Timestamp(0));
        }

        let profiles = sums.finish(Timestamp(0), true);
        assert_eq!(profiles.by_user.owners.len(), MAX_OWNERS);
        let Usage { headline, by_user, by_project, .. } = Usage::new(Headline::default(), &profiles);
        assert_eq!((by_user.top[0].id, by_user.top[0].tally.bytes), (77, u64::MAX));
        assert_eq!(by_user.others.files + TOP_OWNERS as u64 + 1, headline.total.files);
        assert_eq!(by_project.others.files, headline.total.files);
    }
}
