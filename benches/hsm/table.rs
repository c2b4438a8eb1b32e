//! The result of one measurement over several runs.

use std::fmt;

use crate::statistics::{median, range};

/// One line of the output.
#[derive(Debug, Clone)]
pub struct Line {
    name: String,
    unit: &'static str,
    runs: Vec<f64>,
}

impl Line {
    /// Creates a result with one value per run.
    pub fn new(name: impl Into<String>, unit: &'static str, runs: Vec<f64>) -> Self {
        Self { name: name.into(), unit, runs }
    }

    /// Returns the name by which the document selects this line.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the median with its unit, and the range of the runs.
    pub fn summary(&self) -> String {
        let (min, max) = range(&self.runs);
        format!("{} {} ({} to {})", number(median(&self.runs)), self.unit, number(min), number(max))
    }
}

/// Formats a value with about three significant digits.
fn number(value: f64) -> String {
    match value.abs() {
        large if large >= 1e4 => format!("{:.0}k", value / 1000.0),
        large if large >= 100.0 => format!("{value:.0}"),
        medium if medium >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs: Vec<String> = self.runs.iter().copied().map(number).collect();
        write!(f, "{:<64} {}; runs: {}", self.name, self.summary(), runs.join(" "))
    }
}
