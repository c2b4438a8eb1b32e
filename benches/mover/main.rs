//! Measures the mover through the daemon, next to `lhsmtool_posix`, rclone and plain copies.
//! `docs/reference/mover-performance.md` has the commands, the method and the results.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod files;
mod library;
#[allow(dead_code)]
#[path = "../common/machine.rs"]
mod machine;
mod slow_fs;
#[path = "../common/statistics.rs"]
mod statistics;
mod tools;

use std::path::PathBuf;

use clap::{Parser, ValueEnum};
use files::{Files, MIB};
use tools::{Phase, Tool};

#[derive(Debug, Parser)]
#[command(about = "Measure the mover. The embedded Lustre is created in TMPDIR")]
struct Options {
    /// Only check that the benchmarks work
    #[arg(long)]
    quick: bool,
    /// Number of runs per measurement
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Create the archives and the S3 server's data in this directory
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    archives: PathBuf,
    /// Compare with this lhsmtool_posix
    #[arg(long, value_name = "PATH")]
    lhsmtool_posix: Option<PathBuf>,
    /// Compare with this rclone
    #[arg(long, value_name = "PATH")]
    rclone: Option<PathBuf>,
    /// Do not measure plain copies
    #[arg(long)]
    no_plain: bool,
    /// Size of the large file
    #[arg(long, default_value_t = 1024)]
    large_mib: u64,
    /// Number of small files
    #[arg(long, default_value_t = 20_000)]
    small_files: usize,
    /// Number of files that each tool copies at a time
    #[arg(long, default_value_t = 64)]
    concurrency: usize,
    /// Pass an option to the mover (repeatable)
    #[arg(long, allow_hyphen_values = true)]
    mover_option: Vec<String>,
    /// Workloads to run (default: all)
    workloads: Vec<Workload>,
    /// Passed by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    Large,
    Latency,
    Small,
    /// Small files with 1 ms of latency on every call to the archive. Needs root and libfuse3-dev
    SmallLatency,
    Sparse,
    /// Enough large files at once to exhaust the memory budget
    Memory,
    S3Large,
    S3Small,
    S3Memory,
}

impl Workload {
    fn files(self, options: &Options) -> Files {
        let scale = if options.quick { 64 } else { 1 };
        let dense = |count, size| Files { count, size, stride: MIB };
        match self {
            Self::Large | Self::Latency | Self::S3Large => dense(1, options.large_mib.div_ceil(scale) * MIB),
            Self::Small | Self::SmallLatency | Self::S3Small => {
                dense(options.small_files.div_ceil((scale * scale) as usize), 16 << 10)
            }
            Self::Sparse => Files { count: 1, size: (100 << 30) / scale, stride: 100 * MIB },
            Self::Memory | Self::S3Memory => dense(64 / scale as usize, 32 * MIB),
        }
    }

    fn uses_s3(self) -> bool {
        matches!(self, Self::S3Large | Self::S3Small | Self::S3Memory)
    }

    fn tools(self, options: &Options) -> Vec<Tool> {
        let mut tools = vec![Tool::Mover];
        if matches!(self, Self::Small | Self::SmallLatency | Self::S3Small) {
            tools.push(Tool::Library);
        }
        match self {
            // `lhsmtool_posix` would write 100 GiB for the sparse file.
            Self::Sparse | Self::Memory | Self::S3Memory => {}
            Self::S3Large | Self::S3Small => tools.extend(options.rclone.clone().map(Tool::Rclone)),
            _ => tools.extend(options.lhsmtool_posix.clone().map(Tool::LhsmtoolPosix)),
        }
        match self {
            _ if options.no_plain => {}
            Self::Large => tools.extend([Tool::Cp, Tool::Dd { direct: false }, Tool::Dd { direct: true }]),
            Self::Latency | Self::Small | Self::Sparse => tools.push(Tool::Cp),
            _ => {}
        }
        tools
    }
}

fn main() {
    let options = Options::parse();
    println!("{}", machine::describe());
    println!("lustre    {}\narchives  {}", std::env::temp_dir().display(), options.archives.display());
    let workloads =
        if options.workloads.is_empty() { Workload::value_variants() } else { &options.workloads };
    for &workload in workloads {
        let files = workload.files(&options);
        let tools = workload.tools(&options);
        let mut results = vec![Vec::new(); tools.len()];
        // The tools take turns, so that a change in the machine's load affects all of them.
        for _ in 0..if options.quick { 1 } else { options.runs } {
            for (tool, runs) in tools.iter().zip(&mut results) {
                runs.extend(tools::round_trip(tool, workload, &options));
            }
        }
        println!("\n{workload:?}: {} x {} KiB, load {}", files.count, files.size >> 10, machine::load());
        for (index, action) in ["archive", "restore"].into_iter().enumerate() {
            for (tool, runs) in tools.iter().zip(&results) {
                let phases: Vec<_> = runs.iter().map(|run| run[index]).collect();
                println!("  {action} {:<15}{}", tool.name(), summary(&phases, files));
            }
        }
    }
}

fn summary(runs: &[Phase], files: Files) -> String {
    let Some(first) = runs.first() else { return "not measured".to_owned() };
    let (amount, unit) =
        if files.size < MIB { (files.count as f64, "files/s") } else { (files.data_mib() as f64, "MiB/s") };
    let rates: Vec<_> = runs.iter().map(|run| amount / run.seconds).collect();
    let (min, max) = statistics::range(&rates);
    let mut text = format!("{:>6.0} {unit} ({min:.0} to {max:.0})", statistics::median(&rates));
    let (cpu, memory): (Vec<_>, Vec<_>) =
        runs.iter().filter_map(|run| run.cpu_seconds.zip(run.peak_mib)).unzip();
    if !cpu.is_empty() {
        text += &format!(
            ", CPU {:.2} s, peak memory {:.0} MiB",
            statistics::median(&cpu),
            statistics::range(&memory).1
        );
    }
    if let Some(counts) = first.counts {
        let per_file = |count: u64| count as f64 / files.count as f64;
        text += &format!(
            ", {:.1} calls and {:.2} syncs per file",
            per_file(counts.calls),
            per_file(counts.syncs)
        );
    }
    text + &format!(", space {} MiB", first.allocated_mib)
}
