//! Tracks which threads have failed or hang.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coordinatool_policy_api::status::Problem;
use parking_lot::Mutex;

#[derive(Debug, Default)]
struct Entry {
    error: Option<String>,
    /// The start of the current step, and the duration after which it counts as a hang.
    step: Option<(Instant, Duration)>,
}

impl Entry {
    /// If the current step hangs, reports the hang instead of the error of an earlier step.
    fn problem(&self, worker: &str, now: Instant) -> Option<Problem> {
        if let Some((started, max_time)) = self.step
            && now - started > max_time
        {
            return Some(Problem::WorkerHung {
                worker: worker.to_owned(),
                seconds: (now - started).as_secs(),
            });
        }
        Some(Problem::WorkerFailed { worker: worker.to_owned(), error: self.error.clone()? })
    }
}

#[derive(Debug, Default)]
pub(super) struct Health(Mutex<BTreeMap<String, Entry>>);

impl Health {
    pub(super) fn watch<T>(&self, name: &str, max_time: Duration, step: impl FnOnce() -> T) -> T {
        self.0.lock().entry(name.to_owned()).or_default().step = Some((Instant::now(), max_time));
        let result = step();
        self.0.lock().entry(name.to_owned()).or_default().step = None;
        result
    }

    /// Logs an error unless it repeats the previous one.
    pub(super) fn set_error(&self, name: &str, error: Option<String>) {
        let mut entries = self.0.lock();
        let entry = entries.entry(name.to_owned()).or_default();
        if error != entry.error
            && let Some(text) = &error
        {
            tracing::error!("{name}: {text}");
        }
        entry.error = error;
    }

    pub(super) fn remove(&self, name: &str) {
        self.0.lock().remove(name);
    }

    pub(super) fn problems(&self, now: Instant) -> Vec<Problem> {
        self.0.lock().iter().filter_map(|(name, entry)| entry.problem(name, now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_unfinished_step_is_a_hang() {
        let health = Health::default();
        let limit = Duration::from_secs(600);
        let later = Instant::now() + 2 * limit;
        health.watch("indexer", limit, || {
            assert_eq!(health.problems(Instant::now()), []);
            assert!(matches!(health.problems(later)[..], [Problem::WorkerHung { .. }]));
        });
        assert_eq!(health.problems(later), []);
    }
}
