//! What the user sees while the demo runs: one line for each step. On a terminal it says before what is being done,
//! with a bar where that has parts.

use std::io::{IsTerminal, Write};
use std::time::Instant;

/// Width of the bar.
const WIDTH: usize = 24;

/// One step: begun, moved, and told when it is done.
#[derive(Debug)]
pub struct Step {
    doing: &'static str,
    total: usize,
    shown: Option<usize>,
    terminal: bool,
    begun: Instant,
}

impl Step {
    /// Begins a step with so many parts. `doing` must fit beside the bar into a narrow terminal.
    pub fn begin(doing: &'static str, total: usize) -> Self {
        let terminal = std::io::stdout().is_terminal();
        let mut step = Self { doing, total, shown: None, terminal, begun: Instant::now() };
        step.show(0);
        step
    }

    /// How many parts it has.
    pub fn total(&self) -> usize {
        self.total
    }

    /// So many parts are done.
    pub fn show(&mut self, done: usize) {
        if self.terminal && self.shown != Some(done) {
            self.shown = Some(done);
            let filled = "#".repeat((done * WIDTH / self.total.max(1)).min(WIDTH));
            let bar = format!("[{filled:<WIDTH$}] {done}/{} ", self.total);
            print!("\r\x1b[K         {}{} ...", if self.total > 1 { &bar } else { "" }, self.doing);
            let _ = std::io::stdout().flush();
        }
    }

    /// It is done: what happened, and what it is good for.
    pub fn end(self, told: &str) {
        let clear = if self.terminal { "\r\x1b[K" } else { "" };
        println!("{clear}{:>5.1} s  {told}", self.begun.elapsed().as_secs_f64());
    }
}
