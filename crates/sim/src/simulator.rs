//! Runs any of the simulators over a range of seeds, and adds up the results.

use std::fmt;

use crate::coverage::Coverage;
use crate::lustre_version::LustreVersion;
use crate::seeds::Seeds;
use crate::{archive, failover, ha, hsm, policy, purge};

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
    lustre: Option<LustreVersion>,
    run: fn(seed: u64, lustre: LustreVersion, trace: bool) -> Result<R, String>,
    take_coverage: fn() -> Coverage,
}

pub const HSM: Simulator<hsm::Report> = Simulator {
    name: "hsm",
    // Many seeds are needed, because some checks apply only to the few that have no faults and no operator
    // commands.
    long_run_seeds: 2000,
    lustre: Some(LustreVersion::V2_15),
    run: hsm::run_on,
    take_coverage: hsm::Check::take_coverage,
};

pub const FAILOVER: Simulator<failover::Report> = Simulator {
    name: "failover",
    // Many seeds are needed, because each is short and has few faults.
    long_run_seeds: 5000,
    lustre: Some(LustreVersion::V2_15),
    run: failover::run,
    take_coverage: failover::Check::take_coverage,
};

pub const HA: Simulator<ha::Report> = Simulator {
    name: "ha",
    long_run_seeds: 200,
    lustre: None,
    run: |seed, _, trace| ha::run(seed, trace),
    take_coverage: ha::Check::take_coverage,
};

pub const JOBS: Simulator<ha::jobs::Report> = Simulator {
    name: "jobs",
    // Many seeds are needed, because each kind of fault must hit each phase of a task.
    long_run_seeds: 2000,
    lustre: None,
    run: |seed, _, trace| ha::jobs::run(seed, trace),
    take_coverage: ha::jobs::Check::take_coverage,
};

pub const POLICY: Simulator<policy::Report> = Simulator {
    name: "policy",
    long_run_seeds: 2000,
    lustre: Some(LustreVersion::V2_15),
    run: policy::run,
    take_coverage: policy::Check::take_coverage,
};

pub const PURGE: Simulator<purge::Report> = Simulator {
    name: "purge",
    long_run_seeds: 2000,
    lustre: None,
    run: |seed, _, trace| purge::run(seed, trace),
    take_coverage: purge::Check::take_coverage,
};

pub const ARCHIVE: Simulator<archive::Report> = Simulator {
    name: "archive",
    long_run_seeds: 2000,
    lustre: Some(LustreVersion::V2_15),
    run: archive::run,
    take_coverage: archive::Check::take_coverage,
};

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
    /// The checks that were made in the seeds that passed.
    pub coverage: Coverage,
    /// The seeds that failed.
    pub failures: Vec<(u64, String)>,
}

impl<R: Counters> Simulator<R> {
    /// Selects the Lustre version to model.
    #[must_use]
    pub fn on(self, lustre: LustreVersion) -> Self {
        Self { lustre: Some(lustre), ..self }
    }

    /// Runs a range of seeds. `trace` prints every event.
    pub fn run_seeds(&self, seeds: Seeds, repeat: Repeat, trace: bool) -> Summary<R> {
        let results = seeds.run(|seed| self.run_seed(seed, repeat, trace));

        let mut summary = Summary::<R>::default();
        for (seed, result) in results {
            summary.seeds += 1;
            match result {
                Ok((report, coverage)) => {
                    summary.report.add(&report);
                    summary.coverage.add(&coverage);
                }
                Err(description) => summary.failures.push((seed, description)),
            }
        }
        summary
    }

    /// Runs one seed. `trace` prints every event.
    ///
    /// # Errors
    /// Returns the violated invariant, or an error if the seed is repeated and the two runs differ.
    pub fn run_seed(&self, seed: u64, repeat: Repeat, trace: bool) -> Result<(R, Coverage), String> {
        // Discard the counts that an earlier run has left in this thread.
        (self.take_coverage)();
        let report = self.run_catching_panics(seed, trace)?;
        let coverage = (self.take_coverage)();

        if repeat.includes(seed) {
            let first = report.fingerprint();
            let second = self.run_catching_panics(seed, false)?.fingerprint();
            if first != second {
                return Err(format!(
                    "the run is not deterministic: fingerprint {first:#x} in the first run, {second:#x} in the \
                     second"
                ));
            }
        }
        Ok((report, coverage))
    }

    fn run_catching_panics(&self, seed: u64, trace: bool) -> Result<R, String> {
        let run = self.run;
        let lustre = self.lustre.unwrap_or_default();
        std::panic::catch_unwind(|| run(seed, lustre, trace)).unwrap_or_else(|_| {
            Err("an assertion in a state machine failed; see the panic message above".to_owned())
        })
    }

    /// Returns the command that prints every event of a seed.
    pub fn trace_command(&self, seed: u64) -> String {
        let lustre = self.lustre.map(|version| format!(" --lustre {version}")).unwrap_or_default();
        format!("coordinatool-sim {}{lustre} --seeds 1 --seed {seed} --trace", self.name)
    }
}
