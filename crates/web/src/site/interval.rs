//! The work that a target or its disk did between two consecutive readings.

use std::collections::BTreeMap;

use coordinatool_observer_api::{disks, host, network, targets};

use super::storage::Components;

/// A mean over fewer requests is too noisy to compare, unless they took [`SIGNIFICANT_MICROSECONDS`] in
/// total.
const SIGNIFICANT_REQUESTS: f64 = 3.0;
const SIGNIFICANT_MICROSECONDS: f64 = 5e6;
/// Like `SIGNIFICANT_REQUESTS`, for a disk. It must be higher than the number of disk requests that one
/// synchronous write of a probe causes.
const SIGNIFICANT_DISK_REQUESTS: u64 = 20;
/// ZFS commits every 5 s by default (`zfs_txg_timeout`), and throttles writers so that it can keep up.
const MAX_COMMIT_SECONDS: u64 = 40;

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
    pub(crate) fn between(before: &targets::Target, now: &'a targets::Target) -> Option<Self> {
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

/// Returns whether `sum`, which the observer reports with the `calls` of an operation, is a duration. Lustre
/// 2.12 counts calls but does not time them. The observer then reports 0 as the sum, and an older observer
/// reports the number of calls as the sum.
fn is_duration(calls: u64, sum: u64) -> bool {
    calls == 0 || (sum != 0 && sum != calls)
}

/// Returns whether a counter measures bytes.
pub(crate) fn is_transfer(name: &str) -> bool {
    name.ends_with("_bytes")
}

/// Returns whether a counter belongs in the total of operations. Some counters would count the same calls
/// twice: Lustre has extra counters for the bytes of reads and writes, and for each type of rename
/// (`mdt_stats`, lustre/mdt/mdt_lproc.c).
pub(crate) fn is_operation(name: &str) -> bool {
    !is_transfer(name) && (name == "rename" || !name.contains("rename"))
}

/// What a target did between two readings of the observer's `targets` source. The health checks use this.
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
        before: &targets::Target,
        now: &targets::Target,
    ) -> Self {
        let pending = before.pending_bytes.zip(now.pending_bytes);
        Self {
            period,
            reads: increase.timing(|name| name == "read"),
            writes: increase.timing(|name| name == "write"),
            // Leave out `statfs`, which even an idle MDT receives, and `sync`, `read` and `write`, which are
            // slow by nature.
            metadata: increase
                .timing(|name| is_operation(name) && !["statfs", "sync", "read", "write"].contains(&name)),
            are_writes_stuck: pending.is_some_and(|(before, now)| before > 0 && now >= before)
                && increase.calls(is_transfer) == 0.0,
            has_requests: increase.calls(|_| true) > 0.0,
            has_statfs: increase.calls(|name| name == "statfs") > 0.0,
        }
    }
}

/// What a disk did between two readings of the observer's `disks` source. The health checks use this.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DiskInterval {
    pub period: Period,
    pub timing: Timing,
    /// I/O was waiting at both readings, and none completed.
    pub is_stuck: bool,
    /// A ZFS pool has been writing the same transaction group for [`MAX_COMMIT_SECONDS`].
    pub is_commit_stuck: bool,
}

impl DiskInterval {
    /// `time_ms` selects the counter that the latency is computed from. Returns `None` if a counter has
    /// decreased.
    fn between(
        before: &disks::Disk,
        now: &disks::Disk,
        period: Period,
        time_ms: fn(&disks::Disk) -> u64,
    ) -> Option<Self> {
        let completed = now.completed.checked_sub(before.completed)?;
        let microseconds = time_ms(now).checked_sub(time_ms(before))? as f64 * 1000.0;
        let mut timing = Timing { requests: completed as f64, microseconds };
        if completed < SIGNIFICANT_DISK_REQUESTS && microseconds < SIGNIFICANT_MICROSECONDS {
            timing = Timing::default();
        }

        let is_stuck = completed == 0 && has_waiting_io(before) && has_waiting_io(now);
        Some(Self { period, timing, is_stuck, is_commit_stuck: false })
    }
}

fn has_waiting_io(disk: &disks::Disk) -> bool {
    disk.in_flight > 0 || disk.journal_blocked == Some(true)
}

/// The last two readings of a server's `disks` source.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    pub latest: disks::Disks,
    read_at: u64,
    /// For each ZFS target, the first reading that had the pool's current `syncing_txg`.
    syncing_since: BTreeMap<String, u64>,
    /// By target name.
    pub intervals: BTreeMap<String, DiskInterval>,
}

impl Disks {
    /// Returns the state after the first reading, or after the first reading that follows a gap or a reboot.
    pub(crate) fn first(latest: disks::Disks, read_at: u64) -> Self {
        Self { latest, read_at, ..Self::default() }
    }

    /// Returns the state after the next reading. `components` has the devices of the ZFS pools.
    pub(crate) fn next(&self, latest: disks::Disks, read_at: u64, components: Option<&Components>) -> Self {
        let period = Period { from: self.read_at, to: read_at };
        let mut intervals = BTreeMap::new();
        for (target, now) in &latest.disks {
            if let Some(before) = self.latest.disks.get(target)
                && let Some(interval) = DiskInterval::between(before, now, period, |disk| disk.wait_ms)
            {
                intervals.insert(target.clone(), interval);
            }
        }

        // A target on ZFS has a pool instead of one disk. Its commit is stuck if the pool has been writing
        // the same transaction group (txg) for too long.
        let mut syncing_since = BTreeMap::new();
        for (target, pool) in &latest.pools {
            let devices = components.map(|all| all.devices_of_pool(&pool.name)).unwrap_or_default();
            let mut interval = self.worst_of_devices(&latest, &devices, period);

            let previous_txg = self.latest.pools.get(target).and_then(|before| before.syncing_txg);
            if pool.syncing_txg.is_some() && pool.syncing_txg == previous_txg {
                let since = self.syncing_since.get(target).copied().unwrap_or(self.read_at);
                interval.is_commit_stuck = read_at.saturating_sub(since) >= MAX_COMMIT_SECONDS;
                syncing_since.insert(target.clone(), since);
            }
            intervals.insert(target.clone(), interval);
        }
        Self { latest, read_at, syncing_since, intervals }
    }

    /// A commit waits for every device of a pool, so the worst device stands for the pool.
    fn worst_of_devices(&self, latest: &disks::Disks, devices: &[&str], period: Period) -> DiskInterval {
        let mut worst =
            DiskInterval { period, timing: Timing::default(), is_stuck: false, is_commit_stuck: false };
        for device in devices {
            // Use the busy time per request, which does not depend on the load. The wait time does depend on
            // it, because ZFS queues many writes at once.
            if let Some((before, now)) = self.latest.devices.get(*device).zip(latest.devices.get(*device))
                && let Some(interval) = DiskInterval::between(before, now, period, |disk| disk.busy_ms)
            {
                worst.is_stuck |= interval.is_stuck;
                if interval.timing.mean() > worst.timing.mean() {
                    worst.timing = interval.timing;
                }
            }
        }
        worst
    }
}

/// The time for which the requests of an RPC service have waited for a thread.
#[derive(Debug)]
pub(crate) struct QueueWait {
    /// Such as `ost_io`.
    pub service: String,
    pub period: Period,
    pub mean_microseconds: f64,
    /// An NRS policy was holding requests back at the end of the period.
    pub is_rate_limited: bool,
}

impl QueueWait {
    /// Returns the waits of the services that were busy between two readings.
    pub(crate) fn between(before: &host::Host, now: &host::Host, period: Period) -> Vec<Self> {
        let waits = now.queue_waits.iter().filter_map(|(service, [requests, microseconds])| {
            let [old_requests, old_microseconds] = before.queue_waits.get(service)?;
            let timing = Timing {
                requests: requests.checked_sub(*old_requests)? as f64,
                microseconds: microseconds.checked_sub(*old_microseconds)? as f64,
            };
            Some(Self {
                service: service.clone(),
                period,
                mean_microseconds: timing.significant_mean()?,
                is_rate_limited: now.rate_limited.contains(service),
            })
        });
        waits.collect()
    }
}

/// The TCP segments that a host has sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TcpSegments {
    pub period: Period,
    pub sent: u64,
    pub repeated: u64,
}

impl TcpSegments {
    pub(crate) fn between(before: &network::Network, now: &network::Network, period: Period) -> Option<Self> {
        let [old_sent, old_repeated] = before.tcp_segments?;
        let [sent, repeated] = now.tcp_segments?;
        Some(Self {
            period,
            sent: sent.checked_sub(old_sent)?,
            repeated: repeated.checked_sub(old_repeated)?,
        })
    }
}
