//! The state of an MDT or OST, and the computation of its metrics from two readings.

use std::collections::BTreeMap;

use super::report::{self, Recovery};
use crate::events::{Event, Subsystem};
use crate::metrics::{Aggregation, Kind};

/// The type of the event for a completed recovery.
pub const RECOVERED_EVENT: &str = "recovered";

/// A target, as last reported by a server.
#[derive(Debug, Clone)]
pub struct Target {
    pub kind: Kind,
    pub file_system: String,
    /// Empty if no server has reported the target since the web UI started.
    pub server: String,
    /// The time of the first reading of this mount on `server`. `read_at` is the time of the latest one.
    pub since: u64,
    pub read_at: u64,
    pub state: State,
    pub facts: report::Target,
    /// The current metric values, in the order of [`Kind::values`].
    pub values: Vec<f32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    Mounted,
    /// The target's last server is responding and no longer reports it.
    Unmounted,
    /// There is no current data from the target's last server.
    Unknown,
}

/// Returns the kind and file system for a name such as `testfs0-OST0001`. Lustre allows letters, digits, `_`
/// and `-` (`parse_opts`, lustre/utils/mkfs_lustre.c).
pub fn split_name(name: &str) -> Option<(Kind, &str)> {
    let is_plain =
        name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    let (file_system, last) = name.rsplit_once('-').filter(|_| is_plain)?;
    Some(([Kind::Ost, Kind::Mdt].into_iter().find(|kind| last.starts_with(kind.name()))?, file_system))
}

impl Target {
    /// Creates a target without a server or metric values. Returns `None` unless it is an MDT or OST.
    pub fn new(facts: report::Target) -> Option<Self> {
        let (kind, file_system) = split_name(&facts.name)?;
        let file_system = file_system.to_owned();
        let values = kind.values(|_| None);
        Some(Self {
            kind,
            file_system,
            server: String::new(),
            since: 0,
            read_at: 0,
            state: State::Unknown,
            facts,
            values,
        })
    }

    /// Computes the metric values. `before` is the previous reading from the same server and the seconds
    /// since then.
    pub fn measure(&mut self, before: Option<(&Self, f64)>, clients: Option<f64>) {
        let rates = before.and_then(|(before, seconds)| rates(&before.facts, &self.facts, seconds));
        let sum = |is_selected: &dyn Fn(&str) -> bool, part: usize| {
            let selected = rates.as_ref()?.iter().filter(|(name, _)| is_selected(name));
            Some(selected.fold(0.0, |sum, (_, rate)| sum + rate[part]))
        };
        let mean_time =
            |is_selected: &dyn Fn(&str) -> bool| Some(sum(is_selected, 1)? / sum(is_selected, 0)?);
        // Avoid double counting: Lustre counts transfers again by size, and renames again by type
        // (`mdt_stats`, lustre/mdt/mdt_lproc.c).
        let is_operation =
            |name: &str| !name.ends_with("_bytes") && (name == "rename" || !name.contains("rename"));
        self.values = self.kind.values(|metric| match metric {
            "read" => sum(&|name| name == "read_bytes", 1),
            "write" => sum(&|name| name == "write_bytes", 1),
            "requests" => sum(&|name| name.ends_with("_bytes"), 0),
            "latency" => mean_time(&|name| name == "read" || name == "write"),
            "operations" => sum(&is_operation, 0),
            "mdt_latency" => mean_time(&is_operation).filter(|time| *time > 0.0),
            "used" => Some(self.used_kilobytes()? * 1024.0),
            "files" => Some(self.facts.inodes? - self.facts.free_inodes?),
            "space" | "mdt_space" => self.space_used(),
            "objects" | "inodes" => self.inodes_used(),
            "clients" => clients,
            operation => sum(&|name| name == operation, 0),
        });
    }

    pub fn name(&self) -> &str {
        &self.facts.name
    }

    /// Returns the current value of a metric, or NaN if it is unknown.
    pub fn metric(&self, name: &str) -> f32 {
        self.kind.column(name).map_or(f32::NAN, |column| self.values[column])
    }

    /// Returns the used space. It excludes the space reserved for root, unless the observer is too old to
    /// report the free space.
    fn used_kilobytes(&self) -> Option<f64> {
        Some(self.facts.size_kilobytes? - self.facts.free_kilobytes.or(self.facts.available_kilobytes)?)
    }

    /// See [`space_used`].
    pub fn space_used(&self) -> Option<f64> {
        space_used([self])
    }

    /// Returns the used fraction of the inodes, from 0 to 1.
    pub fn inodes_used(&self) -> Option<f64> {
        Some(1.0 - self.facts.free_inodes? / self.facts.inodes.filter(|inodes| *inodes > 0.0)?)
    }

    /// Returns when the recovery of the current mount completed.
    pub fn recovered_at(&self) -> Option<u64> {
        let recovery = self.facts.recovery.as_ref().filter(|recovery| recovery.status == "COMPLETE")?;
        let reported =
            recovery.started_at.zip(recovery.duration).and_then(|(start, length)| start.checked_add(length));
        // Older observers report no start time, and the server's clock can be ahead of ours.
        Some(reported.map_or(self.read_at, |at| at.min(self.read_at)))
    }

    /// Returns an event if a recovery has completed since the reading `before`.
    pub fn recovery_event(&self, before: &Self) -> Option<Event> {
        let at = self.recovered_at().filter(|_| !before.server.is_empty())?;
        let start = |target: &Self| target.facts.recovery.as_ref()?.started_at;
        // Lustre derives the start from two clocks at each read, so it can differ by a second.
        let is_other_recovery =
            start(self).zip(start(before)).is_some_and(|(new, old)| new.abs_diff(old) > 1);
        (before.recovered_at().is_none() || before.server != self.server || is_other_recovery).then(|| {
            Event::new(at, Subsystem::Lustre, self.name(), RECOVERED_EVENT, format!("on {}", self.server))
        })
    }

    /// Returns the recovery status while a recovery is in progress.
    pub fn recovery(&self) -> Option<&Recovery> {
        let recovery = self.facts.recovery.as_ref().filter(|_| self.state == State::Mounted);
        recovery.filter(|recovery| !["COMPLETE", "INACTIVE", ""].contains(&&*recovery.status))
    }
}

/// Returns the used fraction of the targets' space, from 0 to 1. As in `lfs df`, it is used / (used +
/// available), so reserved space counts as neither (`obd_statfs_ratio` in lustre/utils/lfs.c).
pub fn space_used<'a>(targets: impl IntoIterator<Item = &'a Target>) -> Option<f64> {
    let mut used = 0.0;
    let mut usable = 0.0;
    for target in targets {
        if let Some((own, available)) = target.used_kilobytes().zip(target.facts.available_kilobytes) {
            used += own;
            usable += own + available;
        }
    }
    (usable > 0.0).then(|| used / usable)
}

/// Returns the sum of a metric over several targets.
pub fn total(targets: &[&Target], metric: &str) -> f32 {
    Aggregation::Sum.of(targets.iter().map(|target| target.metric(metric)))
}

/// Returns the increase of each counter per second. Returns `None` if a counter decreased, which means that
/// the target was remounted or its counters were cleared.
fn rates<'a>(
    before: &report::Target,
    now: &'a report::Target,
    seconds: f64,
) -> Option<BTreeMap<&'a str, [f64; 2]>> {
    let before = before.operations.as_ref()?;
    let rate = |(name, now): (&'a String, &[u64; 2])| {
        let before = before.get(name).unwrap_or(&[0; 2]);
        let grown = [now[0].checked_sub(before[0])?, now[1].checked_sub(before[1])?];
        Some((name.as_str(), grown.map(|grown| grown as f64 / seconds)))
    };
    now.operations.as_ref()?.iter().map(rate).collect()
}
