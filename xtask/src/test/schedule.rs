//! Decides which tests run at the same time.
//!
//! Most tests with real processes spend their time waiting, so many of them run at once, beside a few tests that
//! keep the processors busy. Fewer tests run while the machine is overloaded.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::catalog::Test;
use super::congestion::{Congestion, SAMPLE_INTERVAL};
use super::runner::{Outcome, Runner};
use crate::Result;

const LIGHT_TESTS_PER_PROCESSOR: usize = 4;
const JOBS_VARIABLE: &str = "COORDINATOOL_TEST_JOBS";
/// If no test finishes for this long, the running tests are printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// How much CPU time a test needs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Load {
    /// It only computes.
    Computing,
    /// It runs processes that mostly wait for timers.
    Light,
    /// Its processes keep a processor busy.
    Heavy,
}

/// Name prefixes of the integration tests that are not [`Load::Light`].
const LOADS: &[(&str, Load)] = &[
    ("client::command_tree::", Load::Computing),
    ("docs::commands::", Load::Computing),
    ("embedded::", Load::Computing),
    ("fuzz::", Load::Computing),
    ("lustre_sim::mdt_", Load::Computing),
    ("page::false_alarms::", Load::Computing),
    ("properties::", Load::Computing),
    ("ha::init::", Load::Heavy),
    ("hsm::hostile::", Load::Heavy),
    ("ha::managers::etcd_faults::a_standby_detaches", Load::Heavy),
    ("page::accessibility::", Load::Heavy),
    ("page::actions::", Load::Heavy),
    ("page::configure::", Load::Heavy),
    ("page::navigation::", Load::Heavy),
    ("page::workflows::", Load::Heavy),
    ("preload::stress::", Load::Heavy),
    ("stress::", Load::Heavy),
];

/// Name prefixes of the tests that take about a minute or more, the longest first. They start first, so that the run
/// does not end with one of them and idle processors.
const LONG_TESTS: &[&str] = &[
    "page::accessibility::",
    "page::incidents::",
    "page::configure::",
    "page::workflows::",
    "page::data::",
    "page::notifications::",
    "preload::stress::",
    "coordinatool_ha_model::config::load::tests::very_long_chains",
    "coordinatool_ha_core::engine::tests::failures::",
    "coordinatool_sim_",
    "properties::",
    "ha::file_systems::hsm::",
];

impl Load {
    pub fn of_integration_test(full_name: &str) -> Self {
        let entry = LOADS.iter().find(|(prefix, _)| full_name.starts_with(prefix));
        entry.map_or(Self::Light, |(_, load)| *load)
    }

    /// Returns the most tests with this load that run at a time.
    fn jobs(self, processors: usize) -> Result<usize> {
        if self != Self::Light {
            return Ok(processors);
        }

        let Ok(text) = std::env::var(JOBS_VARIABLE) else {
            return Ok(LIGHT_TESTS_PER_PROCESSOR * processors);
        };
        match text.parse() {
            Ok(jobs @ 1..) => Ok(jobs),
            _ => Err(format!("{JOBS_VARIABLE} must be a positive number, not `{text}`").into()),
        }
    }
}

/// The tests with one kind of load.
struct Queue<'a> {
    load: Load,
    jobs: usize,
    waiting: VecDeque<&'a Test>,
    running: Vec<&'a Test>,
}

impl<'a> Queue<'a> {
    fn new(load: Load, all_tests: &'a [Test], processors: usize) -> Result<Self> {
        let mut tests: Vec<&Test> = all_tests.iter().filter(|test| test.load == load).collect();

        tests.sort_by_cached_key(|test| start_order(&test.full_name));
        Ok(Self { load, jobs: load.jobs(processors)?, waiting: tests.into(), running: Vec::new() })
    }

    /// `is_shared` means that both heavy and computing tests are waiting. Each kind then gets half of the
    /// processors. Otherwise both kinds would finish long before the light tests, which cannot keep the
    /// processors busy.
    fn start_next(&mut self, congestion: &Congestion, is_shared: bool) -> Option<&'a Test> {
        let jobs = if congestion.is_overloaded() {
            1
        } else if is_shared && self.load != Load::Light {
            self.jobs.div_ceil(2)
        } else {
            self.jobs
        };
        if self.running.len() >= jobs {
            return None;
        }

        let test = self.waiting.pop_front()?;
        self.running.push(test);
        Some(test)
    }

    fn finish(&mut self, finished: &Test) {
        self.running.retain(|test| !std::ptr::eq(*test, finished));
    }
}

/// Runs each test once.
pub fn run_all<'a>(runner: &Runner, tests: &'a [Test]) -> Result<Vec<Outcome<'a>>> {
    let processors = std::thread::available_parallelism()?.get();
    let mut congestion = Congestion::new(processors);
    let mut queues = Vec::new();
    for load in [Load::Heavy, Load::Light, Load::Computing] {
        queues.push(Queue::new(load, tests, processors)?);
    }

    let (sender, receiver) = mpsc::channel();
    let mut outcomes = Vec::new();
    let mut last_output = Instant::now();
    std::thread::scope(|scope| {
        while outcomes.len() < tests.len() {
            congestion.update()?;
            let is_shared = queues.iter().all(|queue| queue.load == Load::Light || !queue.waiting.is_empty());
            for queue in &mut queues {
                while let Some(test) = queue.start_next(&congestion, is_shared) {
                    let sender = sender.clone();
                    scope.spawn(move || sender.send(runner.run(test)).is_ok());
                }
            }

            if let Ok(outcome) = receiver.recv_timeout(SAMPLE_INTERVAL) {
                let outcome = outcome?;
                for queue in &mut queues {
                    queue.finish(outcome.test);
                }
                outcomes.push(outcome);
                last_output = Instant::now();
            } else if last_output.elapsed() > PROGRESS_INTERVAL {
                print_running(&queues);
                last_output = Instant::now();
            }
        }
        Ok(outcomes)
    })
}

fn print_running(queues: &[Queue]) {
    let running = queues.iter().flat_map(|queue| &queue.running);
    let names: Vec<&str> = running.map(|test| test.full_name.as_str()).collect();
    println!("still running: {}", names.join(", "));
}

/// Returns the key by which the tests of a queue are sorted. The order is the same in every run.
fn start_order(full_name: &str) -> (usize, u64) {
    let rank = LONG_TESTS.iter().position(|prefix| full_name.starts_with(prefix));

    // Similar tests would all be busy at the same time, so mix them.
    (rank.unwrap_or(LONG_TESTS.len()), hash(full_name))
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}
