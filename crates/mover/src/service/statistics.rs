//! Counts copied bytes and derives the throughput. Pure: no I/O.

use std::collections::VecDeque;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Action;

const THROUGHPUT_WINDOW: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CopiedBytes {
    pub archived: u64,
    pub restored: u64,
}

impl CopiedBytes {
    pub(super) fn add(&mut self, action: Action, bytes: u64) {
        *(if action == Action::Archive { &mut self.archived } else { &mut self.restored }) += bytes;
    }
}

#[derive(Debug, Default)]
pub(super) struct Throughput {
    samples: VecDeque<(Mono, u64)>,
}

impl Throughput {
    /// Adds a sample of the byte counter, and returns the recent bytes per second.
    pub(super) fn sample(&mut self, now: Mono, total_bytes: u64) -> u64 {
        self.samples.retain(|(time, _)| now.since(*time) <= THROUGHPUT_WINDOW);
        self.samples.push_back((now, total_bytes));
        let (start, start_bytes) = self.samples[0];
        ((total_bytes - start_bytes) as f64 / now.since(start).as_secs_f64().max(1.0)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_throughput_covers_only_the_window() {
        let mut throughput = Throughput::default();
        for (second, total_bytes, rate) in [(0, 0, 0), (2, 200, 100), (10, 200, 20), (12, 200, 0)] {
            assert_eq!(throughput.sample(Mono(0) + Duration::from_secs(second), total_bytes), rate);
        }
    }
}
