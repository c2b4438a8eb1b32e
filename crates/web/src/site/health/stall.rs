//! The rules for stalled targets. An idle target also completes nothing, so each rule needs evidence that
//! requests are waiting.

use super::episode::Episode;
use crate::site::interval::{DiskInterval, Period, TargetInterval};

/// `statfs` requests are expected once they have arrived in this many consecutive intervals.
const REGULAR_STATFS_INTERVALS: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stall {
    /// I/O requests are waiting for the block device, and the device completes none of them.
    Disk,
    /// The ZFS pool does not finish writing a transaction group.
    Commit,
    /// The target has accepted writes, but does not commit any of them.
    Writes,
    /// The OST handles no requests at all. Even an idle OST receives a `statfs` from each MDT every 5 s
    /// (`osp_statfs_interpret`, lustre/osp/osp_precreate.c).
    Silent,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StallCheck {
    disk: Episode,
    commit: Episode,
    writes: Episode,
    silence: Episode,
    /// The latest interval that was checked for this target.
    last_checked: Option<Period>,
    /// The number of consecutive intervals in which the target received `statfs`.
    statfs_intervals: u32,
}

impl StallCheck {
    /// Applies the rules of `Stall` to the latest intervals of a target and of its disk. Each rule has an
    /// `Episode`, which records for how long its condition has held.
    ///
    /// `mdts_send_statfs` is whether the target should get regular `statfs` requests from the MDTs. Only then
    /// is an interval without any request a sign of a stall.
    pub(crate) fn observe(
        &mut self,
        target: Option<&TargetInterval>,
        disk: Option<&DiskInterval>,
        mdts_send_statfs: bool,
        now: u64,
    ) {
        for episode in [&mut self.disk, &mut self.commit, &mut self.writes, &mut self.silence] {
            episode.expire(now);
        }

        if let Some(disk) = disk {
            self.disk.observe(disk.period, disk.is_stuck);
            self.commit.observe(disk.period, disk.is_commit_stuck);
        }

        // Assessments are more frequent than readings, and `statfs_intervals` must count each interval once.
        if let Some(target) = target
            && self.last_checked != Some(target.period)
        {
            self.last_checked = Some(target.period);
            self.writes.observe(target.period, target.are_writes_stuck);
            self.observe_silence(target, mdts_send_statfs);
        }
    }

    fn observe_silence(&mut self, target: &TargetInterval, mdts_send_statfs: bool) {
        let expects_statfs = mdts_send_statfs && self.statfs_intervals >= REGULAR_STATFS_INTERVALS;
        self.silence.observe(target.period, expects_statfs && !target.has_requests);
        // Once `statfs` is expected, an interval without `statfs` does not reset `statfs_intervals`, so that
        // a stall stays detected.
        if target.has_statfs {
            self.statfs_intervals = self.statfs_intervals.saturating_add(1);
        } else if !expects_statfs {
            self.statfs_intervals = 0;
        }
    }

    /// Returns the onset and the most specific evidence if the target is stalled.
    pub(crate) fn stalled(&self) -> Option<(u64, Stall)> {
        [
            (self.disk, Stall::Disk),
            (self.commit, Stall::Commit),
            (self.writes, Stall::Writes),
            (self.silence, Stall::Silent),
        ]
        .into_iter()
        .find_map(|(episode, stall)| Some((episode.since()?, stall)))
    }
}
