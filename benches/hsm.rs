//! HSM coordinator benchmarks: `cargo bench --bench hsm`.
//!
//! `-- --quick` only checks, with few requests, that the measured features work and that each request is
//! dispatched once. No benchmark fails for being slow. `docs/reference/performance.md` explains the results.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "hsm/baselines.rs"]
mod baselines;
#[path = "hsm/bench.rs"]
mod bench;
#[path = "hsm/bulk.rs"]
mod bulk;
#[path = "hsm/document.rs"]
mod document;
#[path = "hsm/drain.rs"]
mod drain;
#[path = "hsm/events.rs"]
mod events;
#[path = "hsm/failover.rs"]
mod failover;
#[path = "hsm/features.rs"]
mod features;
#[path = "hsm/latency.rs"]
mod latency;
#[path = "hsm/load.rs"]
mod load;
#[allow(dead_code)]
#[path = "common/machine.rs"]
mod machine;
#[path = "hsm/messages.rs"]
mod messages;
#[path = "hsm/queue.rs"]
mod queue;
#[path = "hsm/restart.rs"]
mod restart;
#[path = "hsm/scale.rs"]
mod scale;
#[path = "hsm/server.rs"]
mod server;
#[path = "hsm/site.rs"]
mod site;
#[path = "common/statistics.rs"]
mod statistics;
#[path = "hsm/table.rs"]
mod table;

use std::process::ExitCode;
use std::time::Instant;

use bench::Bench;
use clap::Parser;

#[derive(Debug, Parser)]
#[command(about = "Measure the performance of the HSM coordinator")]
struct Options {
    /// Only check that the benchmarks work
    #[arg(long)]
    quick: bool,
    /// Number of runs per measurement
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Number of requests in most benchmarks
    #[arg(long, default_value_t = 1_000_000)]
    requests: u32,
    /// Directory for temporary files; its disk affects the embedded store and fdatasync results
    #[arg(long, value_name = "DIR")]
    directory: Option<std::path::PathBuf>,
    /// Measure only this store (repeatable)
    #[arg(long = "store")]
    stores: Vec<server::Store>,
    /// Write the main results into this document, between its marker lines
    #[arg(long, value_name = "FILE")]
    document: Option<std::path::PathBuf>,
    /// Benchmarks to run (default: all except failover)
    names: Vec<String>,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
    /// Run as the baseline server; the value is PORT:REQUEST_BYTES:REPLY_BYTES
    #[arg(long, hide = true)]
    serve: Option<String>,
    /// Run as a no-op copytool on this mount
    #[arg(long, hide = true, value_name = "MOUNT")]
    copytool: Option<std::path::PathBuf>,
}

/// The name of a benchmark and the function that runs it.
type Row = (&'static str, fn(&mut Bench) -> Result<(), String>);

const ROWS: &[Row] = &[
    ("queue", queue::measure),
    ("drain", drain::single),
    ("drain-many", drain::many),
    ("drain-one", drain::one_mover),
    ("latency", latency::measure),
    ("events", events::latency),
    ("restart", restart::measure),
    ("batching", features::batching),
    ("mappings", features::mappings),
    ("status", bulk::status),
    ("list", bulk::list),
    ("requests", scale::requests),
    ("movers", scale::movers),
    ("mdts", events::mdts),
    ("failover", failover::measure),
];

/// These benchmarks need root and wait for timeouts, so they run only when they are named.
const ONLY_BY_NAME: &[&str] = &["failover"];

/// Raises the limit on open files, because each simulated mover needs a descriptor in this process.
fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
}

fn main() -> ExitCode {
    let options = Options::parse();
    if let Some(what) = &options.serve {
        baselines::serve(what);
        return ExitCode::SUCCESS;
    }
    if let Some(mount) = &options.copytool {
        return match site::run_noop_copytool(mount) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{}: {error}", mount.display());
                ExitCode::FAILURE
            }
        };
    }
    if let Some(name) = options.names.iter().find(|name| ROWS.iter().all(|(row, _)| row != name)) {
        let known: Vec<&str> = ROWS.iter().map(|(row, _)| *row).collect();
        eprintln!("unknown benchmark {name}; choose from {}", known.join(", "));
        return ExitCode::FAILURE;
    }
    if let Some(directory) = &options.directory {
        // Set the directory before any temporary file is created.
        tempfile::env::override_temp_dir(directory).expect("the temporary directory is set only once");
    }
    let machine = machine::describe();
    println!("{machine}\n");
    server::pin_to_load_core();
    raise_file_limit();
    let begun = Instant::now();
    let mut bench = Bench::new(options.quick, options.runs, options.requests, &options.stores);
    let mut errors = Vec::new();
    for (name, measure) in ROWS {
        let is_default = options.names.is_empty() && !ONLY_BY_NAME.contains(name);
        if !is_default && !options.names.iter().any(|one| one == name) {
            continue;
        }
        println!("{name}:");
        if let Err(error) = measure(&mut bench) {
            println!("  FAILED: {error}");
            errors.push(format!("{name}: {error}"));
        }
        println!();
    }
    if let Some(document) = &options.document
        && let Err(error) = document::write_table(document, &machine, bench.lines())
    {
        errors.push(error);
    }
    println!("\ntook {:.0} s, load {}", begun.elapsed().as_secs_f64(), machine::load());
    errors.iter().for_each(|errors| eprintln!("FAILED: {errors}"));
    if errors.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
