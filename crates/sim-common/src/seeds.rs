//! Runs a range of seeds in parallel.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A range of seeds and the options for running them.
#[derive(Debug, Clone, Copy)]
pub struct Seeds {
    pub first: u64,
    /// Number of seeds.
    pub count: u64,
    /// Number of threads, at least 1.
    pub jobs: u64,
    /// Continue after a failure.
    pub all: bool,
}

impl Seeds {
    /// Runs `check` for each seed and returns the results in seed order. After a failure, later seeds may be
    /// missing unless `all` is set.
    ///
    /// # Panics
    /// Panics if `check` panics, because the results would be incomplete.
    pub fn run<R: Send>(
        &self,
        check: impl Fn(u64) -> Result<R, String> + Sync,
    ) -> Vec<(u64, Result<R, String>)> {
        self.run_until(check, |result| result.is_err() && !self.all)
    }

    /// Like [`Self::run`], but starts no further seed once `is_last` has returned true for a result. All lower
    /// seeds still run to their end.
    pub(crate) fn run_until<T: Send>(
        &self,
        check: impl Fn(u64) -> T + Sync,
        is_last: impl Fn(&T) -> bool + Sync,
    ) -> Vec<(u64, T)> {
        let next = AtomicU64::new(self.first);
        let stop = AtomicBool::new(false);
        let end = self.first.saturating_add(self.count);
        let part = || {
            let mut results = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= end {
                    break;
                }
                let result = check(seed);
                if is_last(&result) {
                    stop.store(true, Ordering::Relaxed);
                }
                results.push((seed, result));
            }
            results
        };
        let mut results: Vec<_> = std::thread::scope(|scope| {
            let jobs: Vec<_> = (0..self.jobs.max(1)).map(|_| scope.spawn(part)).collect();
            jobs.into_iter().flat_map(|job| job.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
        });
        results.sort_by_key(|(seed, _)| *seed);
        results
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_seed_runs_once_and_the_first_failure_is_reported() {
        let seeds = Seeds { first: 5, count: 40, jobs: 3, all: true };
        let odd = |seed: u64| if seed % 2 == 1 { Ok(seed) } else { Err(format!("{seed}")) };
        let results = seeds.run(odd);
        assert!(results.iter().map(|(seed, _)| *seed).eq(5..45));
        assert_eq!(results.iter().filter(|(_, r)| r.is_err()).count(), 20);
        let results = Seeds { all: false, ..seeds }.run(odd);
        assert!(results.iter().any(|(seed, r)| *seed <= 8 && r.is_err()), "{results:?}");
    }

    #[test]
    #[should_panic(expected = "a bug in the simulator")]
    fn a_panic_in_one_thread_is_not_taken_for_success() {
        let seeds = Seeds { first: 1, count: 10, jobs: 2, all: false };
        seeds.run(|seed| if seed == 4 { panic!("a bug in the simulator") } else { Ok(()) });
    }
}
