//! Stores a year of daily usage per user, group and project.
//!
//! Each day has one document per kind of owner, which the last complete survey of that day has written. The
//! documents form a ring, so their number is fixed. A wrong clock spoils only as many documents as the fault
//! lasts in days.

use coordinatool_policy_api::survey::history::{DailySum, DailyUsage, KEPT_DAYS, OwnerUsage, day_of};
use coordinatool_policy_api::survey::profiles::{OwnerKind, Profiles};
use coordinatool_policy_api::survey::totals::Totals;
use coordinatool_policy_api::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::report::{VERSION, Versioned, load_versioned};
use crate::documents;
use crate::ports::{Index, Result, Transaction};

/// Only this many of the largest owners are stored, and the rest as one sum. At this limit, a year of history
/// takes about 70 MB for each kind of owner.
const MAX_OWNERS_PER_DAY: usize = 5000;

/// The stored form of [`DailyUsage`]. It has arrays in place of objects, to save space.
#[derive(Serialize, Deserialize)]
struct StoredDay {
    time: Timestamp,
    /// The id, the files, the bytes and the allocated bytes.
    owners: Vec<(u32, u64, u64, Option<u64>)>,
    others: DailySum,
}

/// Returns `None` if no complete survey started on that day.
pub fn load_day(index: &dyn Index, kind: OwnerKind, day: i64) -> Result<Option<DailyUsage>> {
    let Some(stored) = load_versioned::<StoredDay>(index, &key(kind, day))? else { return Ok(None) };
    // The keys are reused each year, so the stored document can be from an earlier year.
    if day_of(stored.time) != day {
        return Ok(None);
    }

    let owners = stored.owners.into_iter().map(|(id, files, bytes, allocated_bytes)| OwnerUsage {
        id,
        sum: DailySum { files, bytes, allocated_bytes },
    });
    Ok(Some(DailyUsage { time: stored.time, owners: owners.collect(), others: stored.others }))
}

/// Replaces the documents of the survey's day.
pub(super) fn put(transaction: &mut Transaction, profiles: &Profiles) -> Result<()> {
    for kind in OwnerKind::ALL {
        let (top, others) = profiles.by_owner(kind).split_after(MAX_OWNERS_PER_DAY);
        let owners = top.iter().map(|owner| {
            let DailySum { files, bytes, allocated_bytes } = daily_sum(&owner.totals);
            (owner.id, files, bytes, allocated_bytes)
        });
        let content = StoredDay { time: profiles.time, owners: owners.collect(), others: daily_sum(&others) };
        documents::put(
            transaction,
            &key(kind, day_of(profiles.time)),
            &Versioned { version: VERSION, content },
        )?;
    }
    Ok(())
}

fn key(kind: OwnerKind, day: i64) -> String {
    format!("history/{}/{}", kind.name(), day.rem_euclid(KEPT_DAYS))
}

fn daily_sum(totals: &Totals) -> DailySum {
    DailySum { files: totals.all.files, bytes: totals.all.bytes, allocated_bytes: totals.allocated_bytes() }
}
