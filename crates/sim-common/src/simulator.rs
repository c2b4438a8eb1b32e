//! Runs any of the simulators over a range of seeds, and adds up the results.

use std::fmt;

use crate::coverage::Coverage;
use crate::lustre_version::LustreVersion;
use crate::seeds::Seeds;
use crate::violation::{GeneralCheck, Result, Violation};

/// The operations that the `Report` types of all simulators have in common.
pub trait Counters: Default + fmt::Display + Send {
    /// Adds the counts of another run.
    fn add(&mut self, other: &Self);

    /// Returns the hash of all events.
    fn fingerprint(&self) -> u64;

    /// Returns the labels of the counters that are zero although many runs should have incremented them.
    fn faults_without_effect(&self) -> Vec<&'static str>;
}

/// One simulator. `R` is its report.
#[derive(Debug)]
pub struct Simulator<R> {
    /// The subcommand of `coordinatool-sim`.
    pub name: &'static str,
    /// In a run of at least this many seeds, every fault must have had an effect and every check must be made.
    pub long_run_seeds: u64,
    /// `None` for a simulator without a model of Lustre's HSM.
    pub lustre: Option<LustreVersion>,
    pub run: fn(seed: u64, lustre: LustreVersion, trace: bool) -> Result<R>,
    pub take_coverage: fn() -> Coverage,
}

/// Selects the seeds that run twice, to check that the simulator is deterministic.
#[derive(Debug, Clone, Copy)]
pub enum Repeat {
    Never,
    /// The seeds that are a multiple of this number.
    Every(u64),
}

impl Repeat {
    fn includes(self, seed: u64) -> bool {
        match self {
            Self::Never => false,
            Self::Every(interval) => seed.is_multiple_of(interval.max(1)),
        }
    }
}

/// The result of a range of seeds.
#[derive(Debug, Default)]
pub struct Summary<R> {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The sum over the seeds that passed.
    pub report: R,
    /// The checks and exemptions in the seeds that passed.
    pub coverage: Coverage,
    /// The seeds that failed.
    pub failures: Vec<(u64, Violation)>,
}

impl<R: Counters> Simulator<R> {
    /// Selects the Lustre version to model.
    #[must_use]
    pub fn on(self, lustre: LustreVersion) -> Self {
        Self { lustre: Some(lustre), ..self }
    }

    /// Runs a range of seeds. `trace` prints every event.
    pub fn run_seeds(&self, seeds: Seeds, repeat: Repeat, trace: bool) -> Summary<R> {
        self.run_seeds_until(seeds, repeat, trace, &|_| !seeds.all)
    }

    /// Runs a range of seeds until one has a violation for which `is_last` returns true.
    pub fn run_seeds_until(
        &self,
        seeds: Seeds,
        repeat: Repeat,
        trace: bool,
        is_last: &(dyn Fn(&Violation) -> bool + Sync),
    ) -> Summary<R> {
        let run_seed = |seed| self.run_seed(seed, repeat, trace);
        let results = seeds.run_until(run_seed, |result| result.as_ref().is_err_and(is_last));

        let mut summary = Summary::<R>::default();
        for (seed, result) in results {
            summary.seeds += 1;
            match result {
                Ok((report, coverage)) => {
                    summary.report.add(&report);
                    summary.coverage.add(&coverage);
                }
                Err(violation) => summary.failures.push((seed, violation)),
            }
        }
        summary
    }

    /// Runs seeds 1 to `count` in a unit test, and returns their report.
    ///
    /// # Panics
    /// Panics if a seed fails, or if no seed makes one of the common checks.
    pub fn short_run(&self, count: u64) -> R {
        let seeds = Seeds { first: 1, count, jobs: 1, all: false };
        let summary = self.run_seeds(seeds, Repeat::Every(10), false);
        println!("{}{}", summary.coverage, summary.report);

        let failures = &summary.failures;
        assert!(failures.is_empty(), "{failures:?}\nto reproduce: {}", self.trace_command(failures[0].0));

        let unreached = summary.coverage.unreached_common();
        assert!(unreached.is_empty(), "these checks were never made: {unreached:?}");
        summary.report
    }

    /// Runs one seed. `trace` prints every event.
    ///
    /// # Errors
    /// Returns the violated invariant, or an error if the seed is repeated and the two runs differ.
    pub fn run_seed(&self, seed: u64, repeat: Repeat, trace: bool) -> Result<(R, Coverage)> {
        // Discard the counts that an earlier run has left in this thread.
        (self.take_coverage)();
        let report = self.run_catching_panics(seed, trace)?;
        let coverage = (self.take_coverage)();

        if repeat.includes(seed) {
            let first = report.fingerprint();
            let second = self.run_catching_panics(seed, false)?.fingerprint();
            if first != second {
                return Err(GeneralCheck::RunIsDeterministic.violated(format!(
                    "the first run has the fingerprint {first:#x}, and the second {second:#x}"
                )));
            }
        }
        Ok((report, coverage))
    }

    fn run_catching_panics(&self, seed: u64, trace: bool) -> Result<R> {
        let run = self.run;
        let lustre = self.lustre.unwrap_or_default();
        std::panic::catch_unwind(|| run(seed, lustre, trace)).unwrap_or_else(|_| {
            Err(GeneralCheck::NoAssertionFails
                .violated("an assertion in a state machine failed; see the panic message above"))
        })
    }

    /// Returns the command that prints every event of a seed.
    pub fn trace_command(&self, seed: u64) -> String {
        let lustre = self.lustre.map(|version| format!(" --lustre {version}")).unwrap_or_default();
        format!("coordinatool-sim {}{lustre} --seeds 1 --seed {seed} --trace", self.name)
    }
}
