//! `coordinatool-sim`.

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::ha;
use super::hsm::{self, Options, Report};
use super::seeds::Seeds;

/// From how many seeds on every fault must have hit something.
const ENOUGH: u64 = 200;
/// The same for jobs, where each kind of fault must have hit each window.
const ENOUGH_FOR_JOBS: u64 = 2000;

/// Runs whole systems on virtual time, and judges them.
#[derive(Debug, Parser)]
#[command(name = "coordinatool-sim", version = coordinatool_base::VERSION)]
struct Args {
    #[command(subcommand)]
    what: What,
}

/// Which seeds, and how.
#[derive(Debug, clap::Args)]
struct Which {
    /// How many seeds to run, from --seed on.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print what happens (with one seed).
    #[arg(long)]
    trace: bool,
    /// Run each seed once only, without checking that it repeats.
    #[arg(long)]
    once: bool,
    /// Check only of every Nth seed that it repeats.
    #[arg(long, default_value_t = 1)]
    twice: u64,
    /// Go on after a failure, and list all seeds that fail.
    #[arg(long)]
    all: bool,
    /// How many seeds to run at the same time.
    #[arg(long, default_value_t = default_jobs())]
    jobs: u64,
}

impl Which {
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
enum What {
    /// The HSM coordinator: daemon, movers, MDTs, store.
    Hsm(Which),
    /// High availability: manager, agents, hosts, fence devices, operators.
    Ha(Which),
    /// The same with file systems that are formatted, extended, stopped and checked.
    Jobs(Which),
}

fn default_jobs() -> u64 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64)
}

/// Runs the program.
pub fn main() -> ExitCode {
    match Args::parse().what {
        What::Hsm(which) => {
            let trace = which.trace;
            if trace {
                show_logs();
            }
            let run = which.seeds();
            let results = run.run(|seed| check_seed(seed, trace, which.is_run_once(seed)));
            conclude("hsm", ENOUGH, &run, &results, |results| {
                let mut total = Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
        What::Ha(which) => {
            let trace = which.trace;
            let run = which.seeds();
            let results = run.run(|seed| check_ha_seed(seed, trace, which.is_run_once(seed)));
            conclude("ha", ENOUGH, &run, &results, |results| {
                let mut total = ha::Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
        What::Jobs(which) => {
            let run = which.seeds();
            let results = run.run(|seed| check_jobs_seed(seed, which.trace, which.is_run_once(seed)));
            conclude("jobs", ENOUGH_FOR_JOBS, &run, &results, |results| {
                let mut total = ha::jobs::Report::default();
                results.for_each(|report| total.add(report));
                (total.to_string(), total.faults_without_effect())
            })
        }
    }
}

/// Prints what the machines log among what happens.
fn show_logs() {
    let ours = Targets::new().with_target("coordinatool", tracing::Level::DEBUG);
    let logs = tracing_subscriber::fmt::layer().without_time().with_ansi(false).with_target(false);
    // Somebody else may have set one up before: then it is there that they are seen.
    let _ =
        tracing_subscriber::registry().with(logs.with_writer(std::io::stdout).with_filter(ours)).try_init();
}

/// What came of one seed.
type Outcome<R> = (u64, Result<R, String>);

/// Prints what came of all seeds: `sum` says in sum what the runs did, and which faults hit nothing, which
/// none may with `enough` seeds.
fn conclude<R>(
    name: &str,
    enough: u64,
    run: &Seeds,
    results: &[Outcome<R>],
    sum: impl FnOnce(&mut dyn Iterator<Item = &R>) -> (String, Vec<&'static str>),
) -> ExitCode {
    let mut failed = false;
    for (seed, result) in results {
        if let Err(reason) = result {
            failed = true;
            eprintln!("seed {seed}: {reason}");
            eprintln!("to see it: coordinatool-sim {name} --seeds 1 --seed {seed} --trace");
        }
    }
    let (text, idle) = sum(&mut results.iter().filter_map(|(_, result)| result.as_ref().ok()));
    let _ = write!(std::io::stdout().lock(), "{} seeds\n{text}", results.len());
    if run.count >= enough && !failed && !idle.is_empty() {
        eprintln!("these faults never hit anything, so the simulator is broken: {}", idle.join(", "));
        failed = true;
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs one seed of the HA simulator, twice unless told otherwise.
///
/// # Errors
/// What the judge found, or that the second run differed from the first.
pub fn check_ha_seed(seed: u64, trace: bool, once: bool) -> Result<ha::Report, String> {
    check(trace, once, |trace| ha::run(seed, trace), |report| report.fingerprint)
}

/// Runs one seed of the simulator of jobs, twice unless told otherwise.
///
/// # Errors
/// What the judges found, or that the second run differed from the first.
pub fn check_jobs_seed(seed: u64, trace: bool, once: bool) -> Result<ha::jobs::Report, String> {
    check(trace, once, |trace| ha::jobs::run(seed, trace), |report| report.fingerprint)
}

/// Runs one seed, twice unless told otherwise.
///
/// # Errors
/// What the oracle found, or that the second run differed from the first.
pub fn check_seed(seed: u64, trace: bool, once: bool) -> Result<Report, String> {
    check(trace, once, |trace| hsm::run(seed, Options { trace }), |report| report.fingerprint)
}

fn check<R>(
    trace: bool,
    once: bool,
    run: impl Fn(bool) -> Result<R, String> + std::panic::RefUnwindSafe,
    fingerprint: fn(&R) -> u64,
) -> Result<R, String> {
    // A machine's own assertion counts as a finding as well.
    let failed = |_| "a machine's assertion failed: see above".to_owned();
    let run = |trace| std::panic::catch_unwind(|| run(trace)).map_err(failed)?;
    let report = run(trace)?;
    let first = fingerprint(&report);
    let second = if once { first } else { fingerprint(&run(false)?) };
    if first != second {
        return Err(format!("not deterministic: {first:#x} the first time, {second:#x} the second"));
    }
    Ok(report)
}
