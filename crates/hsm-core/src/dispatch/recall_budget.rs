//! Counts the bytes that movers may recall from each destination in one day, which begins at 00:00 UTC.
//!
//! A recall is counted before a mover gets the permit for it, and is never refunded. A crash can therefore
//! waste a part of the limit, but cannot lead to more recalls.

use std::collections::BTreeMap;

use coordinatool_base::time::Wall;
use serde::{Deserialize, Serialize};

use crate::effect::Effects;

const RECORD: &str = "recalled";
const NANOS_PER_DAY: i64 = 86_400_000_000_000;
/// Movers choose the names of destinations, so their number must be bounded.
const MAX_DESTINATIONS: usize = 256;

/// Whole days since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(super) struct Day(i64);

/// The value of the store record, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
struct DailyUsage {
    day: Day,
    /// The bytes that have been counted on that day, by the name of the destination.
    bytes: BTreeMap<String, u64>,
}

#[derive(Debug, Default)]
pub(super) struct RecallBudget {
    usage: DailyUsage,
    is_unstored: bool,
}

impl RecallBudget {
    /// Returns the day against which a recall counts now.
    pub(super) fn day_at(&self, now: Wall) -> Day {
        let by_clock = Day(now.0.div_euclid(NANOS_PER_DAY));
        // Stay on the stored day if the clock shows the day before, so that the daily limit is not granted
        // twice. The clock can be set back across midnight, and after a takeover this daemon's clock can be
        // behind that of the previous daemon.
        if by_clock.0.saturating_add(1) == self.usage.day.0 { self.usage.day } else { by_clock }
    }

    pub(super) fn next_day_at(&self, now: Wall) -> Wall {
        Wall(self.day_at(now).0.saturating_add(1).saturating_mul(NANOS_PER_DAY))
    }

    /// Advances to the present day. Returns whether a new day has begun, with unused limits.
    pub(super) fn advance(&mut self, now: Wall) -> bool {
        let today = self.day_at(now);
        // If the stored day is far in the future, a clock was wrong. The stored byte counts are then kept,
        // and count against today's limit.
        let is_new_day = today > self.usage.day;
        if is_new_day {
            self.usage.bytes.clear();
        }
        self.usage.day = today;
        is_new_day
    }

    /// Counts a recall, unless that would exceed `limit`. Returns the day against which it counts.
    /// [`Self::advance`] must come first.
    pub(super) fn charge(&mut self, destination: &str, bytes: u64, limit: u64) -> Option<Day> {
        let used = self.usage.bytes.get(destination).copied();
        if used.is_none() && self.usage.bytes.len() >= MAX_DESTINATIONS {
            return None;
        }
        let total = used.unwrap_or(0).saturating_add(bytes);
        if total > limit {
            return None;
        }

        self.usage.bytes.insert(destination.to_owned(), total);
        self.is_unstored = true;
        Some(self.usage.day)
    }

    /// Returns the bytes that count against today's limit, by destination.
    pub(super) fn used_bytes(&self, now: Wall) -> impl Iterator<Item = (&str, u64)> {
        let is_over = self.day_at(now) > self.usage.day;
        self.usage.bytes.iter().map(move |(name, &bytes)| (name.as_str(), if is_over { 0 } else { bytes }))
    }

    /// Writes the record if it has changed. The daemon's I/O code sends no mover a permit for a recall before
    /// this write is durable.
    pub(super) fn persist(&mut self, effects: &mut Effects) {
        if std::mem::take(&mut self.is_unstored) {
            // Serializing strings and numbers cannot fail.
            effects.record(RECORD.to_owned(), Some(serde_json::to_string(&self.usage).unwrap_or_default()));
        }
    }

    /// Loads the store record. Returns `false` for any other record, and for one that cannot be parsed.
    pub(super) fn recover(&mut self, name: &str, value: &str) -> bool {
        if name != RECORD {
            return false;
        }
        let Ok(usage) = serde_json::from_str(value) else { return false };
        self.usage = usage;
        true
    }
}
