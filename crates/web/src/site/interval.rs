//! The work that a target or its disk did between two consecutive readings.

use std::collections::BTreeMap;

use super::report;

/// A mean over fewer requests is too noisy to compare, unless they took [`SIGNIFICANT_MICROSECONDS`] in
/// total.
const SIGNIFICANT_REQUESTS: f64 = 3.0;
const SIGNIFICANT_MICROSECONDS: f64 = 5e6;

/// The Unix times of two consecutive readings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    pub from: u64,
    pub to: u64,
}

/// A number of requests and their total duration.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Timing {
    requests: f64,
    microseconds: f64,
}

impl Timing {
    /// Returns the latency in microseconds, or `None` if no request was timed.
    pub(crate) fn mean(self) -> Option<f64> {
        if self.requests > 0.0 && self.microseconds > 0.0 {
            Some(self.microseconds / self.requests)
        } else {
            None
        }
    }

    /// Like [`Self::mean`], but `None` for a target that is almost idle.
    pub(crate) fn significant_mean(self) -> Option<f64> {
        if self.requests < SIGNIFICANT_REQUESTS && self.microseconds < SIGNIFICANT_MICROSECONDS {
            return None;
        }
        self.mean()
    }
}

/// The increase of a target's counters.
#[derive(Debug)]
pub(crate) struct Increase<'a> {
    /// The calls of each operation, and the bytes or microseconds if Lustre measures them.
    operations: BTreeMap<&'a str, (f64, Option<f64>)>,
    write_wait_microseconds: f64,
}

impl<'a> Increase<'a> {
    /// Returns `None` if a counter decreased or disappeared, which means that the target was remounted or its
    /// counters were cleared.
    pub(crate) fn between(before: &report::Target, now: &'a report::Target) -> Option<Self> {
        let old = before.operations.as_ref()?;
        let new = now.operations.as_ref()?;
        if old.keys().any(|name| !new.contains_key(name)) {
            return None;
        }

        let mut operations = BTreeMap::new();
        for (name, &[calls, sum]) in new {
            let [old_calls, old_sum] = old.get(name).copied().unwrap_or_default();
            let is_measured =
                is_transfer(name) || (is_duration(calls, sum) && is_duration(old_calls, old_sum));
            let added_sum = if is_measured { Some(sum.checked_sub(old_sum)? as f64) } else { None };
            operations.insert(name.as_str(), (calls.checked_sub(old_calls)? as f64, added_sum));
        }

        let write_wait = match (&before.bulk_io, &now.bulk_io) {
            (Some(before), Some(now)) => {
                now.write_wait_microseconds.saturating_sub(before.write_wait_microseconds)
            }
            _ => 0,
        };
        Some(Self { operations, write_wait_microseconds: write_wait as f64 })
    }

    pub(crate) fn calls(&self, is_selected: impl Fn(&str) -> bool) -> f64 {
        let selected = self.operations.iter().filter(|(name, _)| is_selected(name));
        selected.fold(0.0, |total, (_, (calls, _))| total + calls)
    }

    /// Returns the bytes of `read_bytes` or `write_bytes`. Lustre omits an operation that never occurred.
    pub(crate) fn bytes(&self, name: &str) -> f64 {
        self.operations.get(name).and_then(|(_, bytes)| *bytes).unwrap_or(0.0)
    }

    pub(crate) fn timing(&self, is_selected: impl Fn(&str) -> bool) -> Timing {
        let mut timing = Timing::default();
        for (&name, &(calls, sum)) in &self.operations {
            if !is_selected(name) {
                continue;
            }
            let Some(microseconds) = sum else { continue };
            timing.requests += calls;
            timing.microseconds += microseconds;
            // Lustre's time for a read includes the disk, but its time for a write does not (`ofd_commitrw`,
            // lustre/ofd/ofd_io.c).
            if name == "write" {
                timing.microseconds += self.write_wait_microseconds;
            }
        }
        timing
    }
}

/// Returns whether the sum of an operation is a duration. Lustre 2.12 only counts calls. The observer then
/// reports the sum 0, and older observers repeat the count.
fn is_duration(calls: u64, sum: u64) -> bool {
    calls == 0 || (sum != 0 && sum != calls)
}

/// Returns whether a counter measures bytes.
pub(crate) fn is_transfer(name: &str) -> bool {
    name.ends_with("_bytes")
}

/// Avoids double counting: Lustre counts transfers again by size, and renames again by type (`mdt_stats`,
/// lustre/mdt/mdt_lproc.c).
pub(crate) fn is_operation(name: &str) -> bool {
    !is_transfer(name) && (name == "rename" || !name.contains("rename"))
}

/// The input of the health checks from the `targets` source.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TargetInterval {
    pub period: Period,
    pub reads: Timing,
    pub writes: Timing,
    pub metadata: Timing,
    /// Accepted writes were uncommitted at both readings, and no data was transferred or committed.
    pub are_writes_stuck: bool,
    pub has_requests: bool,
    pub has_statfs: bool,
}

impl TargetInterval {
    pub(crate) fn new(
        period: Period,
        increase: &Increase<'_>,
        before: &report::Target,
        now: &report::Target,
    ) -> Self {
        let pending = before.pending_bytes.zip(now.pending_bytes);
        Self {
            period,
            reads: increase.timing(|name| name == "read"),
            writes: increase.timing(|name| name == "write"),
            // An idle MDT also receives `statfs`, and the other three are slow by nature.
            metadata: increase
                .timing(|name| is_operation(name) && !["statfs", "sync", "read", "write"].contains(&name)),
            are_writes_stuck: pending.is_some_and(|(before, now)| before > 0 && now >= before)
                && increase.calls(is_transfer) == 0.0,
            has_requests: increase.calls(|_| true) > 0.0,
            has_statfs: increase.calls(|name| name == "statfs") > 0.0,
        }
    }
}

/// The input of the health checks from the `disks` source.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskInterval {
    pub period: Period,
    pub timing: Timing,
    /// I/O was waiting at both readings, and none completed.
    pub is_stuck: bool,
}

impl DiskInterval {
    /// Returns `None` if a counter has decreased.
    fn between(before: &report::Disk, now: &report::Disk, period: Period) -> Option<Self> {
        let completed = now.completed.checked_sub(before.completed)?;
        let wait_ms = now.wait_ms.checked_sub(before.wait_ms)?;
        let timing = Timing { requests: completed as f64, microseconds: wait_ms as f64 * 1000.0 };
        let is_stuck = completed == 0 && has_waiting_io(before) && has_waiting_io(now);
        Some(Self { period, timing, is_stuck })
    }
}

fn has_waiting_io(disk: &report::Disk) -> bool {
    disk.in_flight > 0 || disk.journal_blocked == Some(true)
}

/// The last two readings of a server's `disks` source.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    pub latest: report::Disks,
    read_at: u64,
    /// By target name.
    pub intervals: BTreeMap<String, DiskInterval>,
}

impl Disks {
    /// `is_consecutive` is false if the previous reading is stale or from before a reboot.
    pub(crate) fn next(&self, latest: report::Disks, read_at: u64, is_consecutive: bool) -> Self {
        let period = Period { from: self.read_at, to: read_at };
        let mut intervals = BTreeMap::new();
        if is_consecutive {
            for (target, now) in &latest.disks {
                if let Some(before) = self.latest.disks.get(target)
                    && let Some(interval) = DiskInterval::between(before, now, period)
                {
                    intervals.insert(target.clone(), interval);
                }
            }
        }
        Self { intervals, latest, read_at }
    }
}
