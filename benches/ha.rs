//! HA benchmarks: `cargo bench --bench ha`.
//!
//! `-- --quick` only checks, in a few seconds, that the measured features work. No benchmark fails for being
//! slow. `docs/reference/ha-performance.md` explains the results.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "ha/black_hole.rs"]
mod black_hole;
#[path = "ha/failover.rs"]
mod failover;
#[path = "ha/fleet.rs"]
mod fleet;
#[path = "common/machine.rs"]
mod machine;
#[path = "ha/manager.rs"]
mod manager;
#[path = "ha/metrics.rs"]
mod metrics;
#[path = "ha/scale.rs"]
mod scale;
#[path = "ha/sockets.rs"]
mod sockets;
#[path = "common/statistics.rs"]
mod statistics;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use scale::Scale;

#[derive(Debug, Parser)]
#[command(about = "Measure HA failover time and scalability")]
struct Options {
    /// Only check that the benchmarks work
    #[arg(long)]
    quick: bool,
    /// Number of runs per measurement
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Number of agents in the scale benchmark
    #[arg(long, default_value_t = 1000)]
    agents: usize,
    /// Duration of each run of the scale benchmark, in seconds
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Additional cluster setting for the scale benchmark (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// Benchmarks to run: failover, grace, silent, starts, plain, tls, etcd, beats (default: all)
    names: Vec<String>,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn main() -> ExitCode {
    let options = Options::parse();
    raise_file_limit(options.agents);
    println!("{}\n", machine::describe());
    let wanted = |name: &str| options.names.is_empty() || options.names.iter().any(|one| one == name);
    let begun = Instant::now();
    let mut metrics = Vec::new();
    let mut errors = Vec::new();
    let mut part = |name: &str, measure: &dyn Fn() -> (Vec<metrics::Metric>, Vec<String>)| {
        if !wanted(name) {
            return;
        }
        println!("{name}:");
        let (more, bad) = measure();
        for metric in &more {
            println!("  {metric}");
        }
        println!();
        metrics.extend(more);
        errors.extend(bad);
    };
    let runs = if options.quick { 1 } else { options.runs };
    if options.quick {
        // These benchmarks mostly wait, so they can run in parallel.
        part("failover", &|| {
            std::thread::scope(|scope| {
                let silent = scope.spawn(|| failover::silent(1));
                let starts = scope.spawn(|| failover::parallel_starts(1, true));
                let (mut metrics, mut errors) = failover::declared_dead(1, true);
                for part in [silent, starts] {
                    let (more, bad) = part.join().expect("a benchmark thread panicked");
                    metrics.extend(more);
                    errors.extend(bad);
                }
                (metrics, errors)
            })
        });
    } else {
        part("failover", &|| failover::declared_dead(runs, false));
        part("grace", &|| failover::with_grace(runs));
        part("silent", &|| failover::silent(runs));
        part("starts", &|| failover::parallel_starts(runs, false));
    }
    let scale = Scale {
        agents: if options.quick { 100 } else { options.agents },
        tls: false,
        etcd: false,
        runs,
        time: Duration::from_secs(if options.quick { 2 } else { options.seconds }),
        cycle: Duration::from_secs(if options.quick { 1 } else { 5 }),
        heartbeat: Duration::from_secs(1),
        settings: &options.set,
    };
    part("plain", &|| scale::measure(scale));
    part("tls", &|| scale::measure(Scale { tls: true, ..scale }));
    part("etcd", &|| scale::measure(Scale { etcd: true, ..scale }));
    if !options.quick {
        // Measure the cost of heartbeats by repeating the run with a third as many.
        part("beats", &|| scale::measure(Scale { heartbeat: Duration::from_secs(3), runs: 1, ..scale }));
    }
    println!("all results (median, minimum to maximum):");
    metrics.iter().for_each(|metric| println!("  {metric}"));
    println!("took {:.0} s, load {}", begun.elapsed().as_secs_f64(), machine::load());
    errors.iter().for_each(|errors| eprintln!("FAILED: {errors}"));
    if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Raises the limit on open files, because each simulated agent needs two descriptors in this process.
fn raise_file_limit(agents: usize) {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    let enough = limit.maximum.is_none_or(|most| most > agents as u64 * 2 + 100);
    assert!(enough, "the limit on open files is too low for {agents} agents: {limit:?}");
}
