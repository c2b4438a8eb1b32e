//! The end of a watermark run. OSTs destroy objects in the background, so the run waits for their usage to
//! fall before it reports a result.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_policy_api::rule::RunEnd;

use super::space_to_free::SpaceToFree;
use crate::layout::Ost;

/// The wait ends when the usage has not reached a new low for this long. An object's space is freed only
/// after the MDT and then the OST have committed. Each commit takes about five seconds.
const QUIET_TIME: Duration = Duration::from_secs(60);
/// The limit on the whole wait. It is needed because other OSTs can become full meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(300);
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct FreedSpaceWait {
    pub space_to_free: SpaceToFree,
    /// How the run ends if it had an effect, but an OST is still too full.
    end_if_full: RunEnd,
    started: Mono,
    last_progress: Mono,
    pub next_measurement: Mono,
}

impl FreedSpaceWait {
    pub(super) fn new(space_to_free: SpaceToFree, end_if_full: RunEnd, now: Mono) -> Self {
        Self { space_to_free, end_if_full, started: now, last_progress: now, next_measurement: now }
    }

    /// Takes a measurement. Returns `None` if the run must wait longer.
    pub(super) fn update(&mut self, osts: &[Ost], now: Mono) -> Option<RunEnd> {
        let reported_before = self.space_to_free.reported_bytes();
        self.space_to_free.update(osts);
        self.next_measurement = now + MEASURE_INTERVAL;
        if self.space_to_free.reported_bytes() > reported_before {
            self.last_progress = now;
        }

        let is_overdue = now.since(self.last_progress) >= QUIET_TIME || now.since(self.started) >= MAX_WAIT;
        if !self.space_to_free.has_reported_freed_space() && !is_overdue {
            return None;
        }

        Some(if self.space_to_free.full_osts().is_empty() {
            RunEnd::BelowWatermark
        } else if self.space_to_free.is_stuck() {
            RunEnd::SpaceNotFreed
        } else {
            self.end_if_full
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use coordinatool_policy_api::file::OstIndex;
    use coordinatool_policy_api::time::Timestamp;

    use super::*;
    use crate::file::{Attributes, Details};
    use crate::layout::{Layout, Mirror};
    use crate::policy::Watermark;

    const DAY: i64 = 86_400;

    /// Returns OSTs of 1000 bytes.
    fn osts(used: &[u64]) -> Vec<Ost> {
        let ost = |(index, used): (u32, &u64)| Ost {
            index: OstIndex(index),
            used_bytes: *used,
            available_bytes: 1000 - used,
            ..Ost::default()
        };
        (0..).zip(used).map(ost).collect()
    }

    fn measure(used: &[u64]) -> SpaceToFree {
        let watermark = Watermark { pool: None, per_ost: true, high_percent: 85.0, low_percent: 70.0 };
        SpaceToFree::measure(&watermark, &osts(used), &BTreeSet::new()).unwrap()
    }

    fn file_on(ost: u32, size: u64) -> Details {
        let mirrors = vec![Mirror { osts: vec![OstIndex(ost)], ..Mirror::default() }];
        let attributes = Attributes { size, layout: Some(Layout { mirrors }), ..Attributes::default() };
        Details { attributes, ..Details::default() }
    }

    /// Releases 200 bytes from an OST that uses 900. `usage` returns its usage in each following second.
    fn settle(usage: fn(u64) -> u64) -> (RunEnd, u64, SpaceToFree) {
        let mut space_to_free = measure(&[900]);
        space_to_free.count_allocation_as_freed(&file_on(0, 200));
        assert!(space_to_free.needs_no_more_files());

        let mut wait = FreedSpaceWait::new(space_to_free, RunEnd::AboveWatermark, Mono::default());
        for second in 0..1000 {
            let now = Mono::default() + Duration::from_secs(second);
            if let Some(end) = wait.update(&osts(&[usage(second)]), now) {
                return (end, second, wait.space_to_free);
            }
        }
        panic!("the run never ends");
    }

    #[test]
    fn the_measured_usage_decides_how_a_run_ends() {
        type Usage = fn(u64) -> u64;
        let cases: [(&str, Usage, RunEnd, u64); 7] = [
            ("freed at once", |_| 700, RunEnd::BelowWatermark, 0),
            ("freed late", |second| if second < 40 { 900 } else { 700 }, RunEnd::BelowWatermark, 40),
            ("freed slowly", |second| 900 - second / 30 * 50, RunEnd::BelowWatermark, 120),
            ("freed very slowly", |second| 900 - second / 10, RunEnd::AboveWatermark, 300),
            ("half freed", |_| 800, RunEnd::AboveWatermark, 60),
            ("users write faster", |second| 900 + second, RunEnd::AboveWatermark, 60),
            ("snapshot", |second| 900 + second / 30, RunEnd::SpaceNotFreed, 60),
        ];
        for (case, usage, expected_end, expected_second) in cases {
            let (end, second, space_to_free) = settle(usage);
            assert_eq!((end, second), (expected_end, expected_second), "{case}");
            assert_eq!(space_to_free.full_osts().is_empty(), end == RunEnd::BelowWatermark, "{case}");
            assert_eq!(
                space_to_free.groups_that_freed_nothing(Timestamp(0)).is_empty(),
                end != RunEnd::SpaceNotFreed,
                "{case}"
            );
        }
    }

    #[test]
    fn a_compressed_file_counts_with_its_allocated_space() {
        let mut space_to_free = measure(&[900]);
        space_to_free.count_allocation_as_freed(&Details { allocated_bytes: Some(199), ..file_on(0, 5000) });
        assert!(!space_to_free.needs_no_more_files());
    }

    #[test]
    fn an_ost_that_frees_nothing_is_left_alone_until_its_usage_falls_or_for_a_day() {
        let (_, _, stuck) = settle(|_| 900);
        for (case, measurements, is_skipped) in [
            ("unchanged", vec![(900, 60)], true),
            ("growing", vec![(950, 60), (990, 120)], true),
            ("falling from a peak", vec![(990, 60), (950, 120)], false),
            ("no longer full", vec![(100, 60)], false),
            ("a day later", vec![(900, DAY)], false),
            ("the clock was set back", vec![(900, -1)], false),
        ] {
            let mut unfreed = stuck.groups_that_freed_nothing(Timestamp(0));
            let mut space_to_free = SpaceToFree::default();
            for (used, time) in &measurements {
                space_to_free = measure(&[*used, 900]);
                space_to_free.skip_unfreed_groups(&mut unfreed, Timestamp(*time));
            }

            assert_eq!(!unfreed.is_empty(), is_skipped, "{case}");
            let takes_files = space_to_free.needs_space_of(&file_on(0, 1).attributes);
            assert_eq!(takes_files, !is_skipped && case != "no longer full", "{case}");
            assert!(space_to_free.needs_space_of(&file_on(1, 1).attributes), "{case}: the other OST");
        }
    }
}
