//! State and helpers that all HSM benchmarks share.

use std::time::Duration;

use harness::TestDirectory;

use crate::machine::ProcessStats;
use crate::server::{Redis, Server, Store};
use crate::table::Line;

/// The settings, the working directory and the results so far.
#[derive(Debug)]
pub struct Bench {
    /// Only check correctness, with a small workload.
    pub quick: bool,
    /// Number of runs per measurement.
    pub runs: usize,
    /// Number of requests in most benchmarks.
    pub requests: u32,
    pub directory: TestDirectory,
    stores: Vec<Store>,
    redis: Option<Redis>,
    lines: Vec<Line>,
}

impl Bench {
    /// Creates the shared state. `quick` overrides `runs` and `requests` with small values.
    pub fn new(quick: bool, runs: usize, requests: u32, stores: &[Store]) -> Self {
        let directory = TestDirectory::new("bench");
        let (runs, requests) = if quick { (1, 5000) } else { (runs, requests) };
        Self { quick, runs, requests, directory, stores: stores.to_vec(), redis: None, lines: Vec::new() }
    }

    /// Returns the stores to measure, fastest first.
    pub fn stores(&self) -> Vec<Store> {
        let wanted = |store: &Store| self.stores.is_empty() || self.stores.contains(store);
        [Store::None, Store::Embedded, Store::Redis].into_iter().filter(wanted).collect()
    }

    /// Returns an empty redis server, which is started on first use.
    pub fn redis(&mut self) -> &Redis {
        let redis = self.redis.get_or_insert_with(|| Redis::start(self.directory.path()));
        redis.flush();
        redis
    }

    /// Returns the redis server without flushing it.
    pub fn kept_redis(&self) -> &Redis {
        self.redis.as_ref().expect("redis has not been started")
    }

    /// Starts a daemon with an empty store of the given kind.
    pub fn server(&mut self, store: Store, config: &str) -> Server {
        if store == Store::Redis {
            self.redis();
        }
        Server::start(&self.directory, store, self.redis.as_ref(), config)
    }

    /// Records and prints a result.
    pub fn add(&mut self, line: Line) {
        println!("  {line}");
        self.lines.push(line);
    }

    /// Returns all results so far.
    pub fn lines(&self) -> &[Line] {
        &self.lines
    }
}

/// Measures the CPU time that a process uses over an interval.
#[derive(Debug)]
pub struct Cpu {
    process: ProcessStats,
    before: Duration,
}

impl Cpu {
    /// Starts the measurement.
    pub fn of(process: ProcessStats) -> Self {
        Self { process, before: process.cpu() }
    }

    /// Returns the CPU time since the start, in microseconds per item.
    pub fn each(&self, count: u32) -> f64 {
        (self.process.cpu() - self.before).as_secs_f64() * 1e6 / f64::from(count)
    }
}

/// Returns the number of items per second.
pub fn rate(count: u32, wall: Duration) -> f64 {
    f64::from(count) / wall.as_secs_f64()
}
