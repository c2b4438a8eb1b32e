//! The command line of `coordinatool-sim`.

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::coverage::Coverage;
use super::hsm::{self, Options, Report};
use super::seeds::Seeds;
use super::{failover, ha, policy};

/// With at least this many seeds, every kind of fault must have had an effect.
const MIN_SEEDS_FOR_COVERAGE: u64 = 200;
/// The same threshold for the jobs simulator, where each kind of fault must have hit each window of a task.
const MIN_JOBS_SEEDS_FOR_COVERAGE: u64 = 2000;
/// The same threshold for the failover simulator, whose runs are short.
const MIN_FAILOVER_SEEDS_FOR_COVERAGE: u64 = 5000;
/// The same threshold for the policy simulator.
const MIN_POLICY_SEEDS_FOR_COVERAGE: u64 = 2000;

/// Simulate whole systems on virtual time and check their invariants
#[derive(Debug, Parser)]
#[command(name = "coordinatool-sim", version = coordinatool_base::VERSION)]
struct Args {
    #[command(subcommand)]
    simulator: Simulator,
}

/// Selects the seeds and how they are run.
#[derive(Debug, clap::Args)]
struct SeedArgs {
    /// Number of seeds to run, starting at --seed
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print every event (use with a single seed)
    #[arg(long)]
    trace: bool,
    /// Run each seed only once and skip the determinism check
    #[arg(long)]
    once: bool,
    /// Run only every Nth seed twice to check determinism
    #[arg(long, default_value_t = 1)]
    twice: u64,
    /// Continue after a failure and list all failing seeds
    #[arg(long)]
    all: bool,
    /// Number of seeds to run in parallel
    #[arg(long, default_value_t = default_jobs())]
    jobs: u64,
}

impl SeedArgs {
    fn is_run_once(&self, seed: u64) -> bool {
        self.once || !seed.is_multiple_of(self.twice.max(1))
    }

    fn seeds(&self) -> Seeds {
        Seeds {
            first: self.seed,
            count: self.seeds,
            jobs: if self.trace { 1 } else { self.jobs },
            all: self.all,
        }
    }
}

#[derive(Debug, Subcommand)]
enum Simulator {
    /// Simulate the HSM coordinator: daemon, movers, MDTs and store
    Hsm(SeedArgs),
    /// Simulate HSM failover: several daemons, redis with Sentinel, movers and an MDT
    Failover(SeedArgs),
    /// Simulate high availability: manager, agents, hosts, fence devices and operators
    Ha(SeedArgs),
    /// Simulate high availability while file systems are formatted, extended, stopped and checked
    Jobs(SeedArgs),
    /// Simulate the policy engine: changelogs, scans, rules and undelete
    Policy(SeedArgs),
}

fn default_jobs() -> u64 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64)
}

/// Parses the command line and runs the selected simulator.
pub fn main() -> ExitCode {
    match Args::parse().simulator {
        Simulator::Hsm(args) => {
            let trace = args.trace;
            if trace {
                show_logs();
            }
            let run = args.seeds();
            let results = run.run(|seed| {
                with_coverage(hsm::Check::take_coverage, || check_seed(seed, trace, args.is_run_once(seed)))
            });
            print_results("hsm", MIN_SEEDS_FOR_COVERAGE, &run, &results, |results| {
                let mut total = Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
        Simulator::Failover(args) => {
            if args.trace {
                show_logs();
            }
            let run = args.seeds();
            let results = run.run(|seed| {
                with_coverage(failover::Check::take_coverage, || {
                    check_failover_seed(seed, args.trace, args.is_run_once(seed))
                })
            });
            print_results("failover", MIN_FAILOVER_SEEDS_FOR_COVERAGE, &run, &results, |results| {
                let mut total = failover::Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
        Simulator::Ha(args) => {
            let trace = args.trace;
            let run = args.seeds();
            let results = run.run(|seed| {
                with_coverage(ha::Check::take_coverage, || check_ha_seed(seed, trace, args.is_run_once(seed)))
            });
            print_results("ha", MIN_SEEDS_FOR_COVERAGE, &run, &results, |results| {
                let mut total = ha::Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
        Simulator::Jobs(args) => {
            let run = args.seeds();
            let results = run.run(|seed| {
                with_coverage(ha::jobs::Check::take_coverage, || {
                    check_jobs_seed(seed, args.trace, args.is_run_once(seed))
                })
            });
            print_results("jobs", MIN_JOBS_SEEDS_FOR_COVERAGE, &run, &results, |results| {
                let mut total = ha::jobs::Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
        Simulator::Policy(args) => {
            if args.trace {
                show_logs();
            }
            let run = args.seeds();
            let results = run.run(|seed| {
                with_coverage(policy::Check::take_coverage, || {
                    check_policy_seed(seed, args.trace, args.is_run_once(seed))
                })
            });
            print_results("policy", MIN_POLICY_SEEDS_FOR_COVERAGE, &run, &results, |results| {
                let mut total = policy::Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
    }
}

/// Adds the log messages of the state machines to the trace.
fn show_logs() {
    let ours = Targets::new().with_target("coordinatool", tracing::Level::DEBUG);
    let logs = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_target(false);
    // If a subscriber is already installed, the logs go to that subscriber.
    let _ =
        tracing_subscriber::registry().with(logs.with_writer(std::io::stdout).with_filter(ours)).try_init();
}

/// A seed and the result of its run.
type Outcome<R> = (u64, Result<(R, Coverage), String>);

/// Runs one seed, and adds the counts of its checks to the result.
fn with_coverage<R>(
    take_coverage: fn() -> Coverage,
    run: impl FnOnce() -> Result<R, String>,
) -> Result<(R, Coverage), String> {
    let result = run();
    let coverage = take_coverage();
    Ok((result?, coverage))
}

/// Prints the failures and the combined report, and returns the exit code.
///
/// `sum` returns the text of the report and the faults that had no effect. Such a fault is an error if at
/// least `min_seeds` seeds were run.
fn print_results<R>(
    name: &str,
    min_seeds: u64,
    run: &Seeds,
    results: &[Outcome<R>],
    sum: impl FnOnce(&mut dyn Iterator<Item = &R>) -> (String, Vec<&'static str>),
) -> ExitCode {
    let mut failed = false;
    for (seed, result) in results {
        if let Err(reason) = result {
            failed = true;
            eprintln!("seed {seed}: {reason}");
            eprintln!("to reproduce: coordinatool-sim {name} --seeds 1 --seed {seed} --trace");
        }
    }

    let passed = results.iter().filter_map(|(_, result)| result.as_ref().ok());
    let (text, unexercised) = sum(&mut passed.clone().map(|(report, _)| report));
    let mut coverage = Coverage::default();
    passed.for_each(|(_, counts)| coverage.add(counts));
    let _ = write!(std::io::stdout().lock(), "{} seeds\n{coverage}{text}", results.len());

    let unreached = coverage.unreached();
    if run.count >= min_seeds && !failed && !unreached.is_empty() {
        eprintln!("the checker is broken, because these checks were never made: {}", unreached.join(", "));
        failed = true;
    }
    if run.count >= min_seeds && !failed && !unexercised.is_empty() {
        eprintln!(
            "the simulator is broken, because these faults never had an effect: {}",
            unexercised.join(", ")
        );
        failed = true;
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs one seed of the failover simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_failover_seed(seed: u64, trace: bool, once: bool) -> Result<failover::Report, String> {
    check(trace, once, |trace| failover::run(seed, trace), |report| report.fingerprint)
}

/// Runs one seed of the HA simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_ha_seed(seed: u64, trace: bool, once: bool) -> Result<ha::Report, String> {
    check(trace, once, |trace| ha::run(seed, trace), |report| report.fingerprint)
}

/// Runs one seed of the jobs simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_jobs_seed(seed: u64, trace: bool, once: bool) -> Result<ha::jobs::Report, String> {
    check(trace, once, |trace| ha::jobs::run(seed, trace), |report| report.fingerprint)
}

/// Runs one seed of the policy simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_policy_seed(seed: u64, trace: bool, once: bool) -> Result<policy::Report, String> {
    check(trace, once, |trace| policy::run(seed, trace), |report| report.fingerprint)
}

/// Runs one seed of the HSM simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_seed(seed: u64, trace: bool, once: bool) -> Result<Report, String> {
    check(trace, once, |trace| hsm::run(seed, Options { trace }), |report| report.fingerprint)
}

fn check<R>(
    trace: bool,
    once: bool,
    run: impl Fn(bool) -> Result<R, String> + std::panic::RefUnwindSafe,
    fingerprint: fn(&R) -> u64,
) -> Result<R, String> {
    // A panic in a state machine also fails the seed.
    let failed = |_| "an assertion in a state machine failed; see the panic message above".to_owned();
    let run = |trace| std::panic::catch_unwind(|| run(trace)).map_err(failed)?;
    let report = run(trace)?;
    let first = fingerprint(&report);
    let second = if once { first } else { fingerprint(&run(false)?) };
    if first != second {
        return Err(format!(
            "the run is not deterministic: fingerprint {first:#x} in the first run, {second:#x} in the \
             second"
        ));
    }
    Ok(report)
}
