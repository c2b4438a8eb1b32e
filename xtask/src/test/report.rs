//! Summarizes a test run, and decides whether it has passed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use super::runner::{Outcome, Verdict};
use crate::Result;

const COSTLIEST_TESTS_SHOWN: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Skips {
    /// A skipped test does not fail the run, because a developer may lack root access or a server.
    Allowed,
    Forbidden,
}

/// Prints where the time went, and writes the times of all tests to a file.
pub fn print_times(outcomes: &[Outcome], path: &Path) -> Result {
    let mut outcomes: Vec<&Outcome> = outcomes.iter().collect();
    outcomes.sort_by_key(|outcome| Reverse(outcome.times.cpu()));

    let mut table = String::from("wall\tuser\tkernel\ttest\n");
    for Outcome { test, times, .. } in &outcomes {
        let [wall, user, kernel] = [times.wall, times.user, times.kernel].map(|time| time.as_secs_f64());
        writeln!(table, "{wall:.2}\t{user:.2}\t{kernel:.2}\t{}", test.full_name)?;
    }
    std::fs::write(path, table)?;

    let mut programs: BTreeMap<&str, Duration> = BTreeMap::new();
    for outcome in &outcomes {
        *programs.entry(&outcome.test.program).or_default() += outcome.times.cpu();
    }
    let mut programs = Vec::from_iter(programs);
    programs.sort_by_key(|(_, cpu_time)| Reverse(*cpu_time));

    println!("\nThe test programs and tests that used the most CPU time (all times: {}):", path.display());
    for (program, cpu_time) in programs.iter().take(COSTLIEST_TESTS_SHOWN) {
        println!("{:>5} s  {program}", cpu_time.as_secs());
    }
    println!();
    for outcome in outcomes.iter().take(COSTLIEST_TESTS_SHOWN) {
        println!("{:>5} s  {}", outcome.times.cpu().as_secs(), outcome.test.full_name);
    }
    Ok(())
}

/// Lists the tests that did not pass, and prints the totals. Returns an error if the run has failed.
pub fn conclude(outcomes: &[Outcome], skips: Skips) -> Result {
    println!();
    let mut totals = Totals::default();
    for outcome in outcomes {
        let name = &outcome.test.full_name;
        match &outcome.verdict {
            Verdict::Passed => {}
            Verdict::Skipped { reason } => println!("test {name} ... skipped: {reason}"),
            Verdict::NeedsRoot => println!("test {name} ... not run: needs root"),
            Verdict::Failed => println!("test {name} ... FAILED"),
            Verdict::EndedEarly => println!("test {name} ... FAILED: its process ended before the test did"),
            Verdict::TimedOut => println!("test {name} ... FAILED: timed out"),
        }
        totals.add(&outcome.verdict);
    }

    let Totals { passed, failed, skipped, need_root } = totals;
    let for_root = if need_root > 0 { format!(", {need_root} left for root") } else { String::new() };
    println!("{passed} passed, {failed} failed, {skipped} skipped{for_root}");
    totals.result(skips)
}

#[derive(Default)]
struct Totals {
    passed: usize,
    failed: usize,
    skipped: usize,
    need_root: usize,
}

impl Totals {
    fn add(&mut self, verdict: &Verdict) {
        match verdict {
            Verdict::Passed => self.passed += 1,
            Verdict::Skipped { .. } => self.skipped += 1,
            Verdict::NeedsRoot => self.need_root += 1,
            Verdict::Failed | Verdict::EndedEarly | Verdict::TimedOut => self.failed += 1,
        }
    }

    fn result(&self, skips: Skips) -> Result {
        if self.failed > 0 {
            return Err("tests have failed; their output is above and in target/test-logs".into());
        }
        if self.skipped > 0 && skips == Skips::Forbidden {
            return Err("tests were skipped, but all of them must run here; the reasons are above".into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_fails_the_run_and_a_skip_fails_ci() {
        let skipped = Verdict::Skipped { reason: "needs root".to_owned() };
        let cases = [
            (&Verdict::Passed, Skips::Forbidden, true),
            (&Verdict::Failed, Skips::Allowed, false),
            (&Verdict::TimedOut, Skips::Allowed, false),
            (&Verdict::NeedsRoot, Skips::Forbidden, true),
            (&skipped, Skips::Allowed, true),
            (&skipped, Skips::Forbidden, false),
        ];
        for (verdict, skips, passes) in cases {
            let mut totals = Totals::default();
            totals.add(&Verdict::Passed);
            totals.add(verdict);

            assert_eq!(totals.result(skips).is_ok(), passes, "{verdict:?}, {skips:?}");
            assert_eq!(totals.passed == 2, *verdict == Verdict::Passed);
        }
    }
}
