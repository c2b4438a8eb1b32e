//! A year of daily usage per user, group and project.
//!
//! Each day has one document per kind of owner, which the last complete survey of that day has written. The
//! documents form a ring, so their number is fixed. A wrong clock spoils only as many documents as the fault
//! lasts in days.

use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::report::{OwnerKind, Profiles, VERSION, Versioned, load_versioned};
use super::totals::{SECONDS_PER_DAY, Totals};
use crate::documents;
use crate::ports::{Index, Result, Transaction};
use crate::time::Timestamp;

const KEPT_DAYS: i64 = 366;
/// Only this many of the largest owners are stored, and the rest as one sum. At this limit, a year of history
/// takes about 70 MB for each kind of owner.
const MAX_OWNERS_PER_DAY: usize = 5000;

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

/// The stored form of [`DailyUsage`]. It has arrays in place of objects, to save space.
#[derive(Serialize, Deserialize)]
struct StoredDay {
    time: Timestamp,
    /// The id, the files, the bytes and the allocated bytes.
    owners: Vec<(u32, u64, u64, Option<u64>)>,
    others: DailySum,
}

impl DailySum {
    pub const ZERO: Self = Self { files: 0, bytes: 0, allocated_bytes: Some(0) };

    fn of(totals: &Totals) -> Self {
        Self { files: totals.all.files, bytes: totals.all.bytes, allocated_bytes: totals.allocated_bytes() }
    }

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

    /// Returns `None` if no complete survey started on that day.
    pub fn load(index: &dyn Index, kind: OwnerKind, day: i64) -> Result<Option<Self>> {
        let Some(stored) = load_versioned::<StoredDay>(index, &key(kind, day))? else { return Ok(None) };
        // The keys are reused each year, so the stored document can be from an earlier year.
        if day_of(stored.time) != day {
            return Ok(None);
        }

        let owners = stored.owners.into_iter().map(|(id, files, bytes, allocated_bytes)| OwnerUsage {
            id,
            sum: DailySum { files, bytes, allocated_bytes },
        });
        Ok(Some(Self { time: stored.time, owners: owners.collect(), others: stored.others }))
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

/// Replaces the documents of the survey's day.
pub(super) fn put(transaction: &mut Transaction, profiles: &Profiles) -> Result<()> {
    for kind in OwnerKind::ALL {
        let (top, others) = profiles.by_owner(kind).split_after(MAX_OWNERS_PER_DAY);
        let owners = top.iter().map(|owner| {
            let DailySum { files, bytes, allocated_bytes } = DailySum::of(&owner.totals);
            (owner.id, files, bytes, allocated_bytes)
        });
        let content =
            StoredDay { time: profiles.time, owners: owners.collect(), others: DailySum::of(&others) };
        documents::put(
            transaction,
            &key(kind, day_of(profiles.time)),
            &Versioned { version: VERSION, content },
        )?;
    }
    Ok(())
}

fn day_of(time: Timestamp) -> i64 {
    time.0.div_euclid(SECONDS_PER_DAY.cast_signed())
}

fn key(kind: OwnerKind, day: i64) -> String {
    format!("history/{}/{}", kind.name(), day.rem_euclid(KEPT_DAYS))
}
