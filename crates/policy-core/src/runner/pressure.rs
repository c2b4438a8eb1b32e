//! Computes how much space a watermark rule must free, and on which OSTs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::documents::UnfreedSpace;
use crate::file::{Attributes, Details};
use crate::layout::{Ost, OstIndex};
use crate::policy::Watermark;
use crate::ports::{Error, Result};
use crate::time::Timestamp;

/// A change of the usage by less than this part of the expected bytes counts as no change.
const TOLERANCE_DIVISOR: u64 = 10;
/// An OST need not report a change by less than this part of its capacity.
const PRECISION_DIVISOR: u64 = 10_000;
/// After this time, a rule tries again on OSTs that have freed no space.
const UNFREED_RETRY_DELAY: Duration = Duration::from_secs(86_400);

/// The groups of OSTs that are too full. A group is one OST, a pool or the whole file system.
#[derive(Debug, Clone, Default)]
pub struct Pressure {
    group_of: BTreeMap<OstIndex, usize>,
    groups: Vec<Group>,
}

/// All numbers are bytes.
#[derive(Debug, Clone, Default)]
struct Group {
    osts: BTreeSet<OstIndex>,
    capacity: u64,
    low_watermark: u64,
    /// What the run has yet to free. This is an estimate, because the OSTs report freed space late.
    excess: u64,
    /// The space of the files that the run has taken.
    expected: u64,
    /// The first, the lowest and the latest usage that the OSTs have reported.
    first_used: u64,
    lowest_used: u64,
    used: u64,
    /// The sum of the differences between consecutive measurements, in both directions.
    changed: u64,
    /// An earlier run has freed no space here, so this run takes no files.
    is_skipped: bool,
}

impl Group {
    fn is_below_watermark(&self) -> bool {
        self.used <= self.low_watermark
    }

    fn has_reported_freed_space(&self) -> bool {
        let freed = self.first_used.saturating_sub(self.lowest_used);
        self.is_below_watermark() || freed >= self.expected - self.expected / TOLERANCE_DIVISOR
    }

    /// A usage that rises is no proof: users may write faster than the rule frees space, and then need the
    /// rule most.
    fn has_freed_nothing(&self) -> bool {
        !self.is_below_watermark()
            && self.expected > self.capacity / PRECISION_DIVISOR
            && self.changed < self.expected / TOLERANCE_DIVISOR
    }
}

impl Pressure {
    /// Finds the groups that are too full, and the bytes that each must free to reach the low watermark. A
    /// group becomes too full at the high watermark, and stays so down to the low one. `full_before` is the
    /// previous result of `full_osts`. Fails if the watermark covers no OST.
    pub fn measure(watermark: &Watermark, osts: &[Ost], full_before: &BTreeSet<OstIndex>) -> Result<Self> {
        let mut pressure = Self::default();
        for members in groups(watermark, osts)? {
            // A group that was full stays so until it reaches the low watermark, even if that takes several
            // runs.
            let Usage { used, one_percent } = Usage::of(&members);
            let excess = (used - watermark.low_percent * one_percent) as u64;
            let was_full = members.iter().any(|ost| full_before.contains(&ost.index));
            let is_full = excess > 0 && (was_full || used >= watermark.high_percent * one_percent);
            if !is_full {
                continue;
            }

            let used = used as u64;
            pressure.group_of.extend(members.iter().map(|ost| (ost.index, pressure.groups.len())));
            pressure.groups.push(Group {
                osts: members.iter().map(|ost| ost.index).collect(),
                capacity: (100.0 * one_percent) as u64,
                low_watermark: used.saturating_sub(excess),
                excess,
                first_used: used,
                lowest_used: used,
                used,
                ..Group::default()
            });
        }
        Ok(pressure)
    }

    /// Returns the OSTs that were above the low watermark in the last measurement.
    pub fn full_osts(&self) -> BTreeSet<OstIndex> {
        let full = self.groups.iter().filter(|group| !group.is_below_watermark());
        full.flat_map(|group| &group.osts).copied().collect()
    }

    /// Returns whether the run needs no further file, according to the estimate.
    pub fn is_relieved(&self) -> bool {
        self.groups.iter().all(|group| group.excess == 0)
    }

    /// Returns whether a file has data on an OST that is still too full.
    pub fn needs_space_of(&self, file: &Attributes) -> bool {
        shares(file, file.size)
            .any(|(ost, _)| self.group_of.get(&ost).is_some_and(|group| self.groups[*group].excess > 0))
    }

    /// Counts the size of an indexed file as freed.
    pub(super) fn subtract(&mut self, file: &Attributes) {
        self.subtract_bytes(file, file.size);
    }

    /// Counts the space of an inspected file as freed. A sparse or compressed file has less than its size.
    pub(super) fn subtract_allocated(&mut self, file: &Details) {
        let size = file.attributes.size;
        self.subtract_bytes(&file.attributes, file.allocated_bytes.map_or(size, |bytes| bytes.min(size)));
    }

    fn subtract_bytes(&mut self, file: &Attributes, bytes: u64) {
        for (ost, share) in shares(file, bytes) {
            if let Some(group) = self.group_of.get(&ost) {
                let group = &mut self.groups[*group];
                group.excess = group.excess.saturating_sub(share);
                group.expected = group.expected.saturating_add(share);
            }
        }
    }

    /// Takes a new measurement. It also shows the space that users or other rules have freed.
    pub(super) fn update(&mut self, osts: &[Ost]) {
        let mut usages = vec![0_u64; self.groups.len()];
        for ost in osts {
            if let Some(group) = self.group_of.get(&ost.index) {
                usages[*group] = usages[*group].saturating_add(ost.used_bytes);
            }
        }

        for (group, used) in self.groups.iter_mut().zip(usages) {
            group.changed = group.changed.saturating_add(used.abs_diff(group.used));
            group.used = used;
            group.lowest_used = group.lowest_used.min(used);
            group.excess = group.excess.min(used.saturating_sub(group.low_watermark));
        }
    }

    /// Returns whether the measurements show about as much freed space as the run expects.
    pub(super) fn has_reported_freed_space(&self) -> bool {
        self.groups.iter().all(Group::has_reported_freed_space)
    }

    /// Returns a number that grows as long as the OSTs report further freed space.
    pub(super) fn reported_bytes(&self) -> u64 {
        self.groups.iter().map(|group| group.first_used - group.lowest_used).fold(0, u64::saturating_add)
    }

    /// Returns the groups in which the run had no effect.
    pub(super) fn unfreed_space(&self, now: Timestamp) -> Vec<UnfreedSpace> {
        let unfreed = self.groups.iter().filter(|group| group.has_freed_nothing());
        let describe = |group: &Group| UnfreedSpace {
            osts: group.osts.clone(),
            since: now,
            expected_bytes: group.expected,
            peak_used_bytes: group.used,
        };
        unfreed.map(describe).collect()
    }

    /// Keeps the run away from the groups in which an earlier run had no effect. Drops the entries of
    /// `unfreed` that no longer apply.
    pub(super) fn skip_unfreed_groups(&mut self, unfreed: &mut Vec<UnfreedSpace>, now: Timestamp) {
        unfreed.retain_mut(|space| {
            let Some(group) = self.groups.iter_mut().find(|group| group.osts == space.osts) else {
                return false;
            };
            space.peak_used_bytes = space.peak_used_bytes.max(group.used);
            let has_fallen = space.peak_used_bytes - group.used >= space.expected_bytes / TOLERANCE_DIVISOR;
            let is_recent = (space.since..space.since.plus(UNFREED_RETRY_DELAY)).contains(&now);
            if has_fallen || !is_recent {
                return false;
            }

            group.is_skipped = true;
            group.excess = 0;
            true
        });
    }

    /// Returns whether all groups that are still full have freed no space, in this run or in an earlier one.
    pub(super) fn is_stuck(&self) -> bool {
        let mut full = self.groups.iter().filter(|group| !group.is_below_watermark());
        full.all(|group| group.is_skipped || group.has_freed_nothing())
    }
}

/// Returns the usage of the fullest group.
pub fn used_percent(watermark: &Watermark, osts: &[Ost]) -> Result<f64> {
    let usages = groups(watermark, osts)?.into_iter().map(|group| Usage::of(&group));
    Ok(usages
        .filter(|usage| usage.used > 0.0)
        .map(|usage| usage.used / usage.one_percent)
        .fold(0.0, f64::max))
}

fn groups<'a>(watermark: &Watermark, osts: &'a [Ost]) -> Result<Vec<Vec<&'a Ost>>> {
    let in_pool = |ost: &&Ost| watermark.pool.as_ref().is_none_or(|pool| ost.pools.contains(pool));
    let members: Vec<_> = osts.iter().filter(in_pool).collect();
    if members.is_empty() {
        return Err(Error::Lustre(match &watermark.pool {
            Some(pool) => format!("the pool {pool} does not exist or has no OSTs"),
            None => "the file system has no OSTs".to_owned(),
        }));
    }
    Ok(if watermark.per_ost { members.into_iter().map(|ost| vec![ost]).collect() } else { vec![members] })
}

/// In bytes. Like `lfs df`, this leaves out the blocks that are reserved for root.
struct Usage {
    used: f64,
    one_percent: f64,
}

impl Usage {
    fn of(group: &[&Ost]) -> Self {
        let used: f64 = group.iter().map(|ost| ost.used_bytes as f64).sum();
        let available: f64 = group.iter().map(|ost| ost.available_bytes as f64).sum();
        Self { used, one_percent: (used + available) / 100.0 }
    }
}

/// Estimates the bytes on each OST of a file whose mirrors have `bytes` each.
fn shares(file: &Attributes, bytes: u64) -> impl Iterator<Item = (OstIndex, u64)> {
    let mirrors = file.layout.iter().flat_map(|layout| &layout.mirrors);
    mirrors.flat_map(move |mirror| {
        mirror.osts.iter().map(move |ost| (*ost, bytes.div_ceil(mirror.osts.len() as u64)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measures two OSTs of 100 bytes against the watermarks 85 % and 80 %. The second is in the pool
    /// `flash`.
    fn excess(used: [u64; 2], pool: Option<&str>, per_ost: bool, full_before: &[u32]) -> Result<Vec<u64>> {
        let osts = [(0, "disk"), (1, "flash")].map(|(index, pool)| Ost {
            index: OstIndex(index as u32),
            pools: vec![pool.to_owned()],
            used_bytes: used[index],
            available_bytes: 100 - used[index],
            healthy: true,
        });
        let watermark =
            Watermark { pool: pool.map(str::to_owned), per_ost, high_percent: 85.0, low_percent: 80.0 };
        let full_before = full_before.iter().copied().map(OstIndex).collect();
        let pressure = Pressure::measure(&watermark, &osts, &full_before)?;
        Ok(pressure.groups.iter().map(|group| group.excess).collect())
    }

    #[test]
    fn a_group_is_full_from_the_high_watermark_to_the_low_one() {
        assert_eq!(excess([84, 85], None, true, &[]), Ok(vec![5]));
        assert_eq!(excess([84, 80], None, true, &[0, 1]), Ok(vec![4]));
        assert_eq!(excess([99, 10], None, false, &[]), Ok(vec![]));
        assert_eq!(excess([99, 75], None, false, &[]), Ok(vec![14]));
        assert_eq!(excess([99, 90], Some("flash"), false, &[]), Ok(vec![10]));
        assert!(excess([99, 99], Some("flahs"), false, &[]).is_err());
    }
}
