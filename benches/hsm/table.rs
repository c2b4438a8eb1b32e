//! The result of one measurement over several runs.

use std::fmt;

/// One line of the output.
#[derive(Debug, Clone)]
pub struct Line {
    name: String,
    unit: &'static str,
    runs: Vec<f64>,
}

impl Line {
    /// A result with one value for each run.
    pub fn new(name: impl Into<String>, unit: &'static str, runs: Vec<f64>) -> Self {
        Self { name: name.into(), unit, runs }
    }

    /// The name by which the document selects it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The median with its unit, and the range of the runs.
    pub fn summary(&self) -> String {
        let least = self.runs.iter().copied().fold(f64::INFINITY, f64::min);
        let most = self.runs.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        format!("{} {} ({} to {})", number(median(&self.runs)), self.unit, number(least), number(most))
    }
}

/// The median, or NaN if there are no runs.
pub fn median(runs: &[f64]) -> f64 {
    let mut sorted = runs.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => sorted[odd / 2],
        even => (sorted[even / 2 - 1] + sorted[even / 2]) / 2.0,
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
