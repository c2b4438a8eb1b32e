//! Detects that the processors are overloaded, by the tests or by other programs.
//!
//! Heartbeats and polling go on at a fixed rate. On an overloaded machine, each further test would therefore delay
//! the others until they miss their deadlines.

use std::time::{Duration, Instant};

use crate::{Result, workspace};

pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The average covers about this many samples. The kernel's own load average reacts too slowly.
const SAMPLES_AVERAGED: f64 = 10.0;
/// With this many runnable threads, a processor is hardly ever idle.
const MAX_RUNNABLE_PER_PROCESSOR: f64 = 4.0;

/// A moving average of the number of threads that run or wait for a processor.
pub struct Congestion {
    processors: f64,
    runnable: f64,
    sampled: Instant,
}

impl Congestion {
    pub fn new(processors: usize) -> Self {
        Self { processors: processors as f64, runnable: 0.0, sampled: Instant::now() }
    }

    /// Takes a sample if one is due.
    pub fn update(&mut self) -> Result {
        if self.sampled.elapsed() < SAMPLE_INTERVAL {
            return Ok(());
        }
        self.sampled = Instant::now();

        let text = workspace::read("/proc/loadavg")?;
        let runnable = parse_runnable(&text).ok_or("unexpected content of /proc/loadavg")?;
        self.runnable += (runnable - self.runnable) / SAMPLES_AVERAGED;
        Ok(())
    }

    pub fn is_overloaded(&self) -> bool {
        self.runnable > MAX_RUNNABLE_PER_PROCESSOR * self.processors
    }
}

/// The fourth field is `RUNNABLE/ALL`; see proc_loadavg(5).
fn parse_runnable(loadavg: &str) -> Option<f64> {
    let (runnable, _all) = loadavg.split_whitespace().nth(3)?.split_once('/')?;
    runnable.parse().ok()
}
