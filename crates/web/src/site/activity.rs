//! Computes the I/O rates of the busiest jobs or clients on one server.

use std::collections::HashMap;

use super::report::{Busiest, Counters};
use super::target::split_name;

/// The observer lists at most this many entries per target, so a list of this length may be truncated.
const OBSERVER_LIST_LIMIT: usize = 100;

/// Operations, bytes read and bytes written, each per second.
pub type Rates = [f32; 3];

#[derive(Debug, Default)]
pub struct Activity {
    reading: Busiest,
    /// Rates by file system and job id or NID.
    pub rates: HashMap<(String, String), Rates>,
}

impl Activity {
    /// Computes the rates from a new reading that was taken `seconds` after the previous one.
    pub fn next(&self, reading: Busiest, seconds: Option<f64>) -> Self {
        let counts = |of: &Counters| [of.operations, of.read_bytes, of.write_bytes];
        let mut rates = HashMap::<_, Rates>::new();
        for now in &reading.targets {
            let before = self.reading.targets.iter().find(|before| before.target == now.target);
            let (Some(before), Some(seconds), Some((_, file_system))) =
                (before, seconds, split_name(&now.target))
            else {
                continue;
            };
            let known: HashMap<_, _> = before.busiest.iter().map(|one| (&one.id, counts(one))).collect();
            // An id that was missing from a complete list is new, so its counters started at 0. An id that
            // was missing from a truncated list may have been active for days, so its rate is unknown.
            let unlisted = (known.len() < OBSERVER_LIST_LIMIT).then_some(&[0; 3]);
            for one in &now.busiest {
                let Some(before) =
                    known.get(&one.id).or(unlisted).filter(|before| before[0] < one.operations)
                else {
                    continue;
                };
                let sums = rates.entry((file_system.to_owned(), one.id.clone())).or_default();
                for (sum, (now, before)) in sums.iter_mut().zip(counts(one).into_iter().zip(before)) {
                    *sum += (now.saturating_sub(*before) as f64 / seconds) as f32;
                }
            }
        }
        Self { reading, rates }
    }

    /// Returns the number of clients that are connected to an MDT.
    pub fn connected(&self, target: &str) -> Option<f64> {
        self.reading.targets.iter().find(|one| one.target == target)?.clients
    }
}

/// Returns the uid from a job id that ends with `.%u`, as Lustre's default format does (`obd_jobid_name`,
/// lustre/obdclass/jobid.c).
pub fn user_of(job: &str) -> Option<&str> {
    job.rsplit_once('.').map(|(_, user)| user).filter(|user| user.parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::super::report::BusiestOfTarget;
    use super::*;

    fn reading(jobs: std::ops::Range<u32>, operations: u64) -> Busiest {
        let job = |id: u32| Counters { id: id.to_string(), operations, read_bytes: 0, write_bytes: 0 };
        Busiest {
            targets: vec![BusiestOfTarget {
                target: "a-OST0000".into(),
                clients: None,
                busiest: jobs.map(job).collect(),
            }],
        }
    }

    #[test]
    fn a_job_that_enters_a_truncated_list_causes_no_spike() {
        for (listed, newcomer) in [(2, Some(11.0)), (100, None)] {
            let activity = Activity::default()
                .next(reading(0..listed, 600), None)
                .next(reading(1..listed + 1, 660), Some(60.0));
            let rate = |job: u32| activity.rates.get(&("a".into(), job.to_string())).map(|rates| rates[0]);
            assert_eq!((rate(1), rate(listed)), (Some(1.0), newcomer));
        }
    }
}
