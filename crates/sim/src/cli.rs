//! The command line of `coordinatool-sim`.

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use coordinatool_sim_archive::ARCHIVE;
use coordinatool_sim_common::coverage::Coverage;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::seeds::Seeds;
use coordinatool_sim_common::simulator::{Counters, Repeat, Simulator, Summary};
use coordinatool_sim_common::violation::Violation;
use coordinatool_sim_ha::jobs::{self, JOBS};
use coordinatool_sim_ha::{self as ha, HA};
use coordinatool_sim_hsm::failover::FAILOVER;
use coordinatool_sim_hsm::hsm::{self, HSM};
use coordinatool_sim_policy::policy::POLICY;
use coordinatool_sim_policy::purge::PURGE;
use serde_json::{Value, json};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Simulate whole systems on virtual time and check their invariants
#[derive(Debug, Parser)]
#[command(name = "coordinatool-sim", version = coordinatool_base::VERSION)]
struct Args {
    #[command(subcommand)]
    command: Command,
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
    /// Continue after failures of other checks, and stop at the first seed that violates this one
    #[arg(long, value_name = "CHECK", conflicts_with = "all")]
    until: Option<String>,
    /// Print the failures, the counts of checks and exemptions, and the fingerprint as JSON
    #[arg(long, conflicts_with = "trace")]
    json: bool,
    /// Number of seeds to run in parallel
    #[arg(long, default_value_t = default_jobs())]
    jobs: u64,
    /// Fail unless the run has this fingerprint (hexadecimal)
    #[arg(long, value_parser = parse_fingerprint)]
    fingerprint: Option<u64>,
    /// Accept a long run in which a fault had no effect or a check was never made
    #[arg(long)]
    ignore_coverage: bool,
}

impl SeedArgs {
    fn repeat(&self) -> Repeat {
        if self.once { Repeat::Never } else { Repeat::Every(self.twice) }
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

/// The options of the simulators that model Lustre's HSM.
#[derive(Debug, clap::Args)]
struct LustreArgs {
    /// Lustre version to model
    #[arg(long, value_enum, default_value_t)]
    lustre: LustreVersion,
    #[command(flatten)]
    seeds: SeedArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Simulate the HSM coordinator: daemon, movers, MDTs and store
    Hsm(LustreArgs),
    /// Simulate HSM failover: several daemons, redis with Sentinel, movers and an MDT
    Failover(LustreArgs),
    /// Simulate high availability: manager, agents, hosts, fence devices and operators
    Ha(SeedArgs),
    /// Simulate high availability while file systems are formatted, extended, stopped and checked
    Jobs(SeedArgs),
    /// Simulate the policy engine: changelogs, scans, rules and undelete
    Policy(LustreArgs),
    /// Simulate purge rules: notices, the quarantine, and users who work on the listed files
    Purge(SeedArgs),
    /// Simulate the mover's archive: references, restores, the trash and rebinds
    Archive(LustreArgs),
}

fn default_jobs() -> u64 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64)
}

fn parse_fingerprint(text: &str) -> Result<u64, std::num::ParseIntError> {
    u64::from_str_radix(text.trim_start_matches("0x"), 16)
}

/// Parses the command line and runs the selected simulator.
pub fn main() -> ExitCode {
    let command = Args::parse().command;
    if let Command::Hsm(args) | Command::Failover(args) | Command::Policy(args) = &command
        && args.seeds.trace
    {
        show_logs();
    }

    match command {
        Command::Hsm(args) => run(&HSM.on(args.lustre), &args.seeds),
        Command::Failover(args) => run(&FAILOVER.on(args.lustre), &args.seeds),
        Command::Ha(args) => run(&HA, &args),
        Command::Jobs(args) => run(&JOBS, &args),
        Command::Policy(args) => run(&POLICY.on(args.lustre), &args.seeds),
        Command::Purge(args) => run(&PURGE, &args),
        Command::Archive(args) => run(&ARCHIVE.on(args.lustre), &args.seeds),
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

fn run<R: Counters>(simulator: &Simulator<R>, args: &SeedArgs) -> ExitCode {
    let is_last = |violation: &Violation| match &args.until {
        Some(check) => violation.check.name == check,
        None => !args.all,
    };
    let summary = simulator.run_seeds_until(args.seeds(), args.repeat(), args.trace, &is_last);

    // The reader of a pipe may have exited. The exit code is valid all the same.
    let _ = if args.json { print_json(&summary) } else { print_summary(&summary) };

    let errors = find_errors(simulator, args, &summary);
    for error in &errors {
        eprintln!("{error}");
    }
    if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_summary<R: Counters>(summary: &Summary<R>) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    write!(out, "{} seeds\n{}{}", summary.seeds, summary.coverage, summary.report)
}

fn print_json<R: Counters>(summary: &Summary<R>) -> std::io::Result<()> {
    let failures = summary.failures.iter().map(|(seed, Violation { check, message })| json!({ "seed": seed, "check": check.name, "message": message }));
    let Coverage { checks, exemptions } = &summary.coverage;
    let object = json!({
        "seeds": summary.seeds,
        "failures": Value::from_iter(failures),
        "checks": Value::from_iter(checks.iter().map(|check| (check.name, check.count))),
        "exemptions": Value::from_iter(exemptions.iter().map(|exemption| (exemption.name, exemption.count))),
        "fingerprint": format!("{:#x}", summary.report.fingerprint()),
    });
    writeln!(std::io::stdout(), "{object}")
}

/// Returns a message for each reason why the run has failed.
fn find_errors<R: Counters>(simulator: &Simulator<R>, args: &SeedArgs, summary: &Summary<R>) -> Vec<String> {
    let mut errors = Vec::new();
    for (seed, violation) in &summary.failures {
        errors.push(format!("seed {seed}: {violation}\nto reproduce: {}", simulator.trace_command(*seed)));
    }
    // The totals lack the seeds that failed or were not run, so there is no point in checking them.
    if !errors.is_empty() {
        return errors;
    }

    if summary.seeds >= simulator.long_run_seeds && !args.ignore_coverage {
        let faults = summary.report.faults_without_effect().join(", ");
        if !faults.is_empty() {
            errors
                .push(format!("the simulator is broken, because these faults never had an effect: {faults}"));
        }
        let checks = summary.coverage.unreached().join(", ");
        if !checks.is_empty() {
            errors.push(format!("the checker is broken, because these checks were never made: {checks}"));
        }
    }

    let found = summary.report.fingerprint();
    if let Some(expected) = args.fingerprint
        && found != expected
    {
        errors.push(format!("the behavior has changed: the fingerprint is {found:#x}, not {expected:#x}"));
    }
    errors
}

/// Runs one seed of the HA simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_ha_seed(seed: u64, trace: bool, once: bool) -> Result<ha::Report, String> {
    check(&HA, seed, trace, once)
}

/// Runs one seed of the jobs simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_jobs_seed(seed: u64, trace: bool, once: bool) -> Result<jobs::Report, String> {
    check(&JOBS, seed, trace, once)
}

/// Runs one seed of the HSM simulator, and repeats it unless `once` is set.
///
/// # Errors
/// Returns the violated invariant, or an error if the two runs differ.
pub fn check_seed(seed: u64, trace: bool, once: bool) -> Result<hsm::Report, String> {
    check(&HSM, seed, trace, once)
}

fn check<R: Counters>(simulator: &Simulator<R>, seed: u64, trace: bool, once: bool) -> Result<R, String> {
    let repeat = if once { Repeat::Never } else { Repeat::Every(1) };
    simulator
        .run_seed(seed, repeat, trace)
        .map(|(report, _)| report)
        .map_err(|violation| violation.to_string())
}
