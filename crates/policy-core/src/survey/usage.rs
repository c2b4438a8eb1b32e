//! The result of a survey, and the sums that lead to it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Fid;
use crate::documents;
use crate::file::{Amount, Attributes, HsmState};
use crate::ports::{Index, Result};
use crate::time::Timestamp;

/// The lower bounds of the age classes.
const AGE_DAYS: [u32; 7] = [0, 1, 7, 30, 90, 365, 1095];
const SECONDS_PER_DAY: u64 = 86_400;
const TOP_OWNERS: usize = 20;
/// Further users or projects only count toward [`Owners::others`]. The limit takes about 15 MiB.
const MAX_OWNERS: usize = 200_000;

/// The regular files in the index. Bytes are file sizes, not allocated blocks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Usage {
    pub headline: Headline,
    pub by_state: BTreeMap<HsmState, Amount>,
    /// By the time since the last access, newest first.
    pub by_age: Vec<AgeClass>,
    pub by_user: Owners,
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
    /// The part of it that an archive rule covers.
    pub covered: Unarchived,
    /// The part of it that a rule has covered for longer than `unarchived_alert`.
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
    pub released_bytes: u64,
    pub unarchived_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgeClass {
    /// The class ends where the next one starts.
    pub min_days: u32,
    #[serde(flatten)]
    pub tally: Tally,
}

/// Users or projects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Owners {
    /// Largest first.
    pub top: Vec<Owner>,
    /// Includes the files whose project is unknown.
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
    fn of(file: &Attributes) -> Self {
        Self {
            files: 1,
            bytes: file.size,
            released_bytes: if file.hsm.state() == HsmState::Released { file.size } else { 0 },
            unarchived_bytes: if file.lacks_copy() { file.size } else { 0 },
        }
    }

    /// Saturates, because any user can create sparse files of several EiB.
    fn add(&mut self, other: Self) {
        self.files += other.files;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.released_bytes = self.released_bytes.saturating_add(other.released_bytes);
        self.unarchived_bytes = self.unarchived_bytes.saturating_add(other.unarchived_bytes);
    }
}

#[derive(Debug, Default)]
pub(super) struct Sums {
    pub headline: Headline,
    by_state: BTreeMap<HsmState, Amount>,
    by_age: [Tally; AGE_DAYS.len()],
    by_user: OwnerSums,
    by_project: OwnerSums,
}

impl Sums {
    pub(super) fn add_file(&mut self, file: &Attributes) {
        let tally = Tally::of(file);
        let days = self.headline.time.since(file.last_access()).as_secs() / SECONDS_PER_DAY;
        let class = AGE_DAYS.partition_point(|min_days| u64::from(*min_days) <= days) - 1;
        self.headline.total.add_file(file.size);
        self.by_state.entry(file.hsm.state()).or_default().add_file(file.size);
        self.by_age[class].add(tally);
        self.by_user.add(Some(file.uid), tally);
        self.by_project.add(file.project, tally);
    }

    pub(super) fn finish(self) -> Usage {
        let classes = AGE_DAYS.into_iter().zip(self.by_age);
        Usage {
            headline: self.headline,
            by_state: self.by_state,
            by_age: classes.map(|(min_days, tally)| AgeClass { min_days, tally }).collect(),
            by_user: self.by_user.finish(),
            by_project: self.by_project.finish(),
        }
    }
}

#[derive(Debug, Default)]
struct OwnerSums {
    by_id: FxHashMap<u32, Tally>,
    others: Tally,
}

impl OwnerSums {
    fn add(&mut self, id: Option<u32>, tally: Tally) {
        match id.filter(|id| self.by_id.len() < MAX_OWNERS || self.by_id.contains_key(id)) {
            Some(id) => self.by_id.entry(id).or_default().add(tally),
            None => self.others.add(tally),
        }
    }

    fn finish(mut self) -> Owners {
        let mut top: Vec<_> = self.by_id.into_iter().map(|(id, tally)| Owner { id, tally }).collect();
        top.sort_unstable_by_key(|owner| (Reverse(owner.tally.bytes), owner.id));
        for owner in top.drain(TOP_OWNERS.min(top.len())..) {
            self.others.add(owner.tally);
        }
        Owners { top, others: self.others }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_bounded_and_still_add_up() {
        let mut sums = Sums::default();
        for uid in 0..MAX_OWNERS as u32 + 10 {
            sums.add_file(&Attributes { uid, size: 1, ..Attributes::default() });
        }
        sums.add_file(&Attributes { uid: 77, size: u64::MAX, ..Attributes::default() });
        assert_eq!(sums.by_user.by_id.len(), MAX_OWNERS);
        let Usage { headline, by_user, by_project, .. } = sums.finish();
        assert_eq!((by_user.top[0].id, by_user.top[0].tally.bytes), (77, u64::MAX));
        assert_eq!(by_user.others.files + TOP_OWNERS as u64 + 1, headline.total.files);
        assert_eq!(by_project.others.files, headline.total.files);
    }
}
