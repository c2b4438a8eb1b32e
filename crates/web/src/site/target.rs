//! The state of an MDT or OST, and the computation of its metrics from two readings.

use coordinatool_observer_api::targets;
use coordinatool_observer_api::targets::Recovery;

use super::interval::{Increase, Period, TargetInterval, is_operation, is_transfer};
use crate::events::{Event, Subsystem};
use crate::metrics::{Aggregation, ObjectKind};

/// The type of the event for a completed recovery.
pub(crate) const RECOVERED_EVENT: &str = "recovered";
/// The type of the event for evicted clients.
pub(crate) const EVICTED_EVENT: &str = "evicted";

/// A target, as last reported by a server.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub kind: ObjectKind,
    pub file_system: String,
    /// Empty if no server has reported the target since the web UI started.
    pub server: String,
    /// The time since which `server` has reported this mount in every reading. It is reset after a gap in the
    /// readings, because the target may have been elsewhere during the gap. `read_at` is the time of the
    /// latest reading.
    pub since: u64,
    pub read_at: u64,
    /// The time of the first reading of `server` that listed this target, if the reading before did not list
    /// it. It is `None` if all readings of `server` have listed the target. So neither a gap in the readings
    /// nor a restart of the web UI looks like a new mount.
    pub appeared_at: Option<u64>,
    pub state: MountState,
    pub facts: targets::Target,
    /// The current metric values, in the order of [`ObjectKind::values`].
    pub values: Vec<f32>,
    pub interval: Option<TargetInterval>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MountState {
    Mounted,
    /// The target's last server is responding and no longer reports it.
    Unmounted,
    /// There is no current data from the target's last server.
    Unknown,
}

/// The requests and bytes that a target handles per second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub requests: f64,
    pub bytes: f64,
}

/// Returns the kind and file system for a name such as `testfs0-OST0001`. In a name, Lustre allows letters,
/// digits, `_` and `-` (`parse_opts`, lustre/utils/mkfs_lustre.c).
pub(crate) fn split_name(name: &str) -> Option<(ObjectKind, &str)> {
    let is_plain =
        name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if !is_plain {
        return None;
    }
    let (file_system, suffix) = name.rsplit_once('-')?;
    let kind = [ObjectKind::Ost, ObjectKind::Mdt].into_iter().find(|kind| suffix.starts_with(kind.name()))?;
    Some((kind, file_system))
}

impl Target {
    /// Creates a target without a server or metric values. Returns `None` unless it is an MDT or OST.
    pub(crate) fn new(facts: targets::Target) -> Option<Self> {
        let (kind, file_system) = split_name(&facts.name)?;
        let file_system = file_system.to_owned();
        let values = kind.values(|_| None);
        Some(Self {
            kind,
            file_system,
            server: String::new(),
            since: 0,
            read_at: 0,
            appeared_at: None,
            state: MountState::Unknown,
            facts,
            values,
            interval: None,
        })
    }

    /// Computes the metric values. `before` is the previous reading from the same server and the seconds
    /// since then.
    pub(crate) fn measure(&mut self, before: Option<(&Self, f64)>, clients: Option<f64>) {
        let increase = before.and_then(|(before, _)| Increase::between(&before.facts, &self.facts));
        let increase = increase.as_ref();
        self.interval = before.zip(increase).map(|((before, _), increase)| {
            let period = Period { from: before.read_at, to: self.read_at };
            TargetInterval::new(period, increase, &before.facts, &self.facts)
        });
        let per_second = |amount: f64| before.map(|(_, seconds)| amount / seconds);
        self.values = self.kind.values(|metric| match metric {
            "read" => per_second(increase?.bytes("read_bytes")),
            "write" => per_second(increase?.bytes("write_bytes")),
            "requests" => per_second(increase?.calls(is_transfer)),
            "latency" => increase?.timing(|name| name == "read" || name == "write").mean(),
            "operations" => per_second(increase?.calls(is_operation)),
            "mdt_latency" => increase?.timing(is_operation).mean(),
            "used" => Some(self.used_kilobytes()? * 1024.0),
            "files" => Some(self.facts.inodes? as f64 - self.facts.free_inodes? as f64),
            "space" | "mdt_space" => space_used([&*self]),
            "objects" | "inodes" => self.exact_inodes_used(),
            "clients" => clients,
            operation => per_second(increase?.calls(|name| name == operation)),
        });
    }

    pub(crate) fn name(&self) -> &str {
        &self.facts.name
    }

    /// Returns the current value of a metric, or NaN if it is unknown.
    pub(crate) fn metric(&self, name: &str) -> f32 {
        self.kind.column(name).map_or(f32::NAN, |column| self.values[column])
    }

    pub(crate) fn known_metric(&self, name: &str) -> Option<f64> {
        Some(f64::from(self.metric(name))).filter(|value| !value.is_nan())
    }

    /// Returns the I/O requests of an OST, or the operations of an MDT, per second.
    pub(crate) fn request_rate(&self) -> Option<f64> {
        self.known_metric(if self.kind == ObjectKind::Ost { "requests" } else { "operations" })
    }

    pub(crate) fn load(&self) -> Option<Load> {
        let bytes = ["read", "write"].into_iter().filter_map(|metric| self.known_metric(metric)).sum();
        Some(Load { requests: self.request_rate()?, bytes })
    }

    pub(crate) fn is_on_zfs(&self) -> bool {
        self.facts.backend.as_deref() == Some("zfs")
    }

    pub(crate) fn latency_metric(&self) -> &'static str {
        if self.kind == ObjectKind::Ost { "latency" } else { "mdt_latency" }
    }

    /// Returns the space that clients see as available, which excludes data that is on its way to the disk
    /// (`ofd_statfs`, lustre/ofd/ofd_obd.c).
    fn available_kilobytes(&self) -> Option<f64> {
        let unwritten = [self.facts.dirty_bytes, self.facts.pending_bytes];
        let unwritten_bytes: f64 = unwritten.into_iter().flatten().map(|bytes| bytes as f64).sum();
        Some((self.facts.available_kilobytes? as f64 - unwritten_bytes / 1024.0).max(0.0))
    }

    /// Returns the used space. It excludes the space reserved for root, unless the observer is too old to
    /// report the free space.
    fn used_kilobytes(&self) -> Option<f64> {
        let free = self.facts.free_kilobytes.or(self.facts.available_kilobytes)?;
        Some(self.facts.size_kilobytes? as f64 - free as f64)
    }

    /// Returns the `Use%` of `lfs df`, from 0 to 1.
    pub(crate) fn space_used(&self) -> Option<f64> {
        space_used([self]).map(round_like_df)
    }

    /// Returns the `IUse%` of `lfs df -i`, from 0 to 1.
    pub(crate) fn inodes_used(&self) -> Option<f64> {
        self.exact_inodes_used().map(round_like_df)
    }

    fn exact_inodes_used(&self) -> Option<f64> {
        Some(1.0 - self.facts.free_inodes? as f64 / self.facts.inodes.filter(|inodes| *inodes > 0)? as f64)
    }

    /// Returns when the recovery of the current mount completed.
    pub(crate) fn recovered_at(&self) -> Option<u64> {
        let recovery = self.facts.recovery.as_ref().filter(|recovery| recovery.status == "COMPLETE")?;
        let reported =
            recovery.started_at.zip(recovery.duration).and_then(|(start, length)| start.checked_add(length));
        // Older observers report no start time, and the server's clock can be ahead of ours.
        Some(reported.map_or(self.read_at, |at| at.min(self.read_at)))
    }

    /// Returns since when a mounted target has been serving clients, or `None` during its recovery. The
    /// result is 0 if neither a mount nor a recovery is known. If the readings do not show when the target
    /// was mounted, only the end of its recovery counts.
    pub(crate) fn serving_since(&self) -> Option<u64> {
        if self.recovery().is_some() {
            return None;
        }
        // Without a start time, `recovered_at` would advance with every reading.
        let recovered_at = self.recovery_start().and(self.recovered_at());
        Some(self.appeared_at.max(recovered_at).unwrap_or(0))
    }

    /// Returns an event if a recovery has completed since the reading `before`.
    pub(crate) fn recovery_event(&self, before: &Self) -> Option<Event> {
        // Without an earlier reading, the recovery may have completed long ago.
        if before.server.is_empty() {
            return None;
        }
        let at = self.recovered_at()?;

        // Lustre computes the start time of a recovery from two clocks at each read, so two readings of the
        // same start time can differ by a second.
        let starts = self.recovery_start().zip(before.recovery_start());
        let has_other_start = starts.is_some_and(|(new, old)| new.abs_diff(old) > 1);
        if before.recovered_at().is_some() && before.server == self.server && !has_other_start {
            return None;
        }
        Some(Event::new(at, Subsystem::Lustre, self.name(), RECOVERED_EVENT, format!("on {}", self.server)))
    }

    fn recovery_start(&self) -> Option<u64> {
        self.facts.recovery.as_ref()?.started_at
    }

    /// Returns an event if the target has evicted clients since the reading `before` of the same server.
    pub(crate) fn eviction_event(&self, before: &Self, now: u64) -> Option<Event> {
        let evicted = self.facts.evictions?.saturating_sub(before.facts.evictions?);
        if evicted == 0 {
            return None;
        }
        let text =
            format!("clients evicted: {evicted}; see the kernel log on {} for their NIDs", self.server);
        Some(Event::new(now, Subsystem::Lustre, self.name(), EVICTED_EVENT, text))
    }

    /// Returns the recovery status while a recovery is in progress.
    pub(crate) fn recovery(&self) -> Option<&Recovery> {
        if self.state != MountState::Mounted {
            return None;
        }
        self.facts
            .recovery
            .as_ref()
            .filter(|recovery| !["COMPLETE", "INACTIVE", ""].contains(&&*recovery.status))
    }
}

/// Returns the used fraction of the targets' space, from 0 to 1. As in `lfs df`, it is used / (used +
/// available), so reserved space counts as neither (`obd_statfs_ratio` in lustre/utils/lfs.c).
pub(crate) fn space_used<'a>(targets: impl IntoIterator<Item = &'a Target>) -> Option<f64> {
    let mut used = 0.0;
    let mut usable = 0.0;
    for target in targets {
        if let Some((own, available)) = target.used_kilobytes().zip(target.available_kilobytes()) {
            used += own;
            usable += own + available;
        }
    }
    if usable > 0.0 { Some(used / usable) } else { None }
}

/// Returns the sum of a metric over several targets.
pub(crate) fn total(targets: &[&Target], metric: &str) -> f32 {
    Aggregation::Sum.of(targets.iter().map(|target| target.metric(metric)))
}

/// Returns the used and the total inodes of a file system. As in the summary of `lfs df -i`, the free objects
/// of the OSTs limit the free inodes (`mntdf`, lustre/utils/lfs.c).
pub(crate) fn inodes(targets: &[&Target]) -> Option<(f64, f64)> {
    let used =
        targets.iter().filter_map(|target| target.known_metric("files")).reduce(|sum, used| sum + used)?;
    let free_on_mdts = free_inodes(targets, ObjectKind::Mdt)?;
    let free_on_osts = free_inodes(targets, ObjectKind::Ost).unwrap_or(f64::INFINITY);
    Some((used, used + free_on_mdts.min(free_on_osts)))
}

fn free_inodes(targets: &[&Target], kind: ObjectKind) -> Option<f64> {
    let of_kind = targets.iter().filter(|target| target.kind == kind);
    of_kind.filter_map(|target| Some(target.facts.free_inodes? as f64)).reduce(|sum, free| sum + free)
}

/// Rounds a fraction up to a whole percentage (`obd_statfs_ratio`, lustre/utils/lfs.c).
pub(crate) fn round_like_df(fraction: f64) -> f64 {
    /// Keeps a floating-point error from turning exactly 7 % into 8 %.
    const TOLERANCE: f64 = 1e-12;
    (fraction * 100.0 * (1.0 - TOLERANCE)).ceil() / 100.0
}
