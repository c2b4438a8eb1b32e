//! Prints one line for each step of a demo. On a terminal, it also shows the current activity, with a
//! progress bar if the step has several parts.

use std::io::{IsTerminal, Write};
use std::time::Instant;

/// Width of the progress bar, in characters.
const WIDTH: usize = 24;

/// A demo step in progress.
#[derive(Debug)]
pub struct Step {
    doing: &'static str,
    total: usize,
    shown: Option<usize>,
    terminal: bool,
    begun: Instant,
}

impl Step {
    /// Begins a step with `total` parts. `doing` must fit next to the bar on a narrow terminal.
    pub fn begin(doing: &'static str, total: usize) -> Self {
        let terminal = std::io::stdout().is_terminal();
        let mut step = Self { doing, total, shown: None, terminal, begun: Instant::now() };
        step.show(0);
        step
    }

    /// Returns the number of parts.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Updates the progress bar to `done` parts.
    pub fn show(&mut self, done: usize) {
        if self.terminal && self.shown != Some(done) {
            self.shown = Some(done);
            let filled = "#".repeat((done * WIDTH / self.total.max(1)).min(WIDTH));
            let bar = format!("[{filled:<WIDTH$}] {done}/{} ", self.total);
            print!("\r\x1b[K         {}{} ...", if self.total > 1 { &bar } else { "" }, self.doing);
            let _ = std::io::stdout().flush();
        }
    }

    /// Finishes the step, and prints its duration and `summary`.
    pub fn end(self, summary: &str) {
        let clear = if self.terminal { "\r\x1b[K" } else { "" };
        println!("{clear}{:>5.1} s  {summary}", self.begun.elapsed().as_secs_f64());
    }
}
