//! A year of daily usage per user, group and project.

use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::totals::SECONDS_PER_DAY;
use crate::time::Timestamp;

pub const KEPT_DAYS: i64 = 366;

/// The usage at the last complete survey of a day in UTC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DailyUsage {
    /// The start of that survey.
    pub time: Timestamp,
    /// Largest first.
    pub owners: Vec<OwnerUsage>,
    /// The owners that are not listed, and the files whose project is unknown.
    pub others: DailySum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OwnerUsage {
    pub id: u32,
    #[serde(flatten)]
    pub sum: DailySum,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DailySum {
    pub files: u64,
    pub bytes: u64,
    /// The space on the OSTs. Null if the blocks of a file were unknown.
    pub allocated_bytes: Option<u64>,
}

impl DailySum {
    pub const ZERO: Self = Self { files: 0, bytes: 0, allocated_bytes: Some(0) };

    fn plus(self, other: Self) -> Self {
        let both_allocations = self.allocated_bytes.zip(other.allocated_bytes);
        Self {
            files: self.files.saturating_add(other.files),
            bytes: self.bytes.saturating_add(other.bytes),
            allocated_bytes: both_allocations.map(|(one, other)| one.saturating_add(other)),
        }
    }
}

impl DailyUsage {
    /// Returns the days of the year up to `now`, counted from 1970.
    pub fn kept_days(now: Timestamp) -> RangeInclusive<i64> {
        let today = day_of(now);
        today - (KEPT_DAYS - 1)..=today
    }

    pub fn total(&self) -> DailySum {
        self.owners.iter().fold(self.others, |total, owner| total.plus(owner.sum))
    }

    /// Moves the owners other than `ids` into `others`.
    pub fn keep_only(&mut self, ids: &[u32]) {
        for owner in self.owners.extract_if(.., |owner| !ids.contains(&owner.id)) {
            self.others = self.others.plus(owner.sum);
        }
    }
}

pub fn day_of(time: Timestamp) -> i64 {
    time.0.div_euclid(SECONDS_PER_DAY.cast_signed())
}
