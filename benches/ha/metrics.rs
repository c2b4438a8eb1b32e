//! Results of repeated measurements and their formatting.

use std::fmt;
use std::time::Duration;

use crate::statistics::{median, range};

/// The values of one metric over several runs.
#[derive(Debug, Clone)]
pub struct Metric {
    name: String,
    unit: &'static str,
    runs: Vec<f64>,
}

impl Metric {
    pub fn new(name: impl Into<String>, unit: &'static str, runs: Vec<f64>) -> Self {
        Self { name: name.into(), unit, runs }
    }

    pub fn seconds(name: impl Into<String>, runs: &[Duration]) -> Self {
        Self::new(name, "s", runs.iter().map(Duration::as_secs_f64).collect())
    }
}

/// Formats a value with about three significant digits.
fn number(value: f64) -> String {
    match value.abs() {
        large if large >= 100.0 => format!("{value:.0}"),
        medium if medium >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (min, max) = range(&self.runs);
        let runs: Vec<String> = self.runs.iter().copied().map(number).collect();
        let Self { name, unit, .. } = self;
        write!(f, "{name:<58} {:>7} {unit:<4}", number(median(&self.runs)))?;
        write!(f, " ({} to {}; {} runs: {})", number(min), number(max), runs.len(), runs.join(" "))
    }
}

/// A histogram of events over the parts of a cycle, which shows how evenly they are spread.
#[derive(Debug, Clone)]
pub struct Spread {
    parts: Vec<usize>,
    part: Duration,
}

impl Spread {
    /// Counts events over several cycles. `at` holds their times in microseconds since an arbitrary origin.
    pub fn new(at: &[u64], cycle: Duration, parts: usize) -> Self {
        let cycle_us = u64::try_from(cycle.as_micros()).unwrap_or(u64::MAX).max(1);
        let mut counts = vec![0; parts];
        for at in at {
            let part = (at % cycle_us) as usize * parts / cycle_us as usize;
            counts[part] += 1;
        }
        Self { parts: counts, part: cycle / u32::try_from(parts).unwrap_or(1) }
    }

    fn mean(&self) -> f64 {
        self.parts.iter().sum::<usize>() as f64 / self.parts.len().max(1) as f64
    }

    /// Returns the count of the busiest part divided by the mean.
    pub fn peak(&self) -> f64 {
        self.parts.iter().copied().max().unwrap_or(0) as f64 / self.mean()
    }

    /// Returns the count of the quietest part divided by the mean.
    pub fn trough(&self) -> f64 {
        self.parts.iter().copied().min().unwrap_or(0) as f64 / self.mean()
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let max = self.parts.iter().copied().max().unwrap_or(0).max(1);
        for (number, count) in (0u32..).zip(&self.parts) {
            let from = (self.part * number).as_millis();
            writeln!(f, "    {from:>6} ms {count:>7}  {}", "#".repeat(count * 60 / max))?;
        }
        write!(f, "    busiest part {:.2} x the mean, quietest {:.2}", self.peak(), self.trough())
    }
}
