//! Benchmarks of the policy engine: `cargo bench -p policy-bench -- --help`.
//! docs/reference/policy-performance.md has the method and the results.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod catalog;
mod changelog;
mod engine;
#[allow(dead_code)]
#[path = "../common/machine.rs"]
mod machine;
mod measure;
mod peers;
mod reports;
mod synthetic;
mod tree;
mod workloads;

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use self::engine::Engine;
use self::measure::measure;
use self::synthetic::Synthetic;
use self::tree::PosixTree;

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    /// List the directory tree with `find -printf`
    Find,
    /// Scan the directory tree into a new index
    Scan,
    /// Scan the directory tree with robinhood
    Robinhood,
    /// Select the candidates of several rules
    Select,
    /// Survey the index, and load the report and a year of history
    Reports,
    /// Write a full catalog, and read it. If this is the only part, the archived files have references
    Catalog,
    /// Refresh changed files, with and without the index in the page cache
    Refresh,
    /// Drain a changelog
    Changelog,
    /// Run the indexer, 8 changelog readers and 100 rules at once
    Crowd,
}

/// Benchmarks of the policy engine. The databases are created in TMPDIR, which must be on a disk.
#[derive(Debug, Parser)]
struct Options {
    /// The parts to run [default: all]
    parts: Vec<Part>,
    /// The number of files, in millions
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4000))]
    millions: u32,
    /// The number of synthetic files in each directory
    #[arg(long, default_value_t = synthetic::FAN_OUT, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    per_directory: u32,
    /// Keep the directory trees here, and reuse them [default: a temporary directory]
    #[arg(long)]
    trees: Option<PathBuf>,
    /// Start a PostgreSQL server, and use it instead of SQLite
    #[arg(long)]
    postgresql: bool,
    /// The program `robinhood`, built with --disable-lustre. It needs MariaDB's server and client
    #[arg(long, required_if_eq("parts", "robinhood"))]
    robinhood: Option<PathBuf>,
    /// How often to repeat each measurement other than `crowd`
    #[arg(long, default_value_t = 3)]
    runs: u32,
    /// Cargo passes this option.
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    fn includes(&self, part: Part) -> bool {
        self.parts.is_empty() || self.parts.contains(&part)
    }

    fn repeat(&self, part: Part, mut run: impl FnMut()) {
        if self.includes(part) {
            (0..self.runs).for_each(|_| run());
        }
    }

    fn files(&self) -> u32 {
        self.millions * 1_000_000
    }
}

fn main() {
    let options = Options::parse();
    let database = if options.postgresql { "PostgreSQL" } else { "SQLite" };
    println!("{}\n\n{} files, {database}", machine::describe(), options.files());
    if [Part::Find, Part::Scan, Part::Robinhood].into_iter().any(|part| options.includes(part)) {
        with_directory_tree(&options);
    }
    if [Part::Select, Part::Reports, Part::Catalog, Part::Refresh, Part::Changelog, Part::Crowd]
        .into_iter()
        .any(|part| options.includes(part))
    {
        with_synthetic_files(&options);
    }
}

fn with_directory_tree(options: &Options) {
    let temporary = tempfile::tempdir().unwrap();
    let root = tree::create(options.trees.as_deref().unwrap_or(temporary.path()), options.files());
    // This also loads the tree into the kernel's caches, as far as it fits.
    let entries = peers::find(&root);
    options.repeat(Part::Find, || measure("find -printf", "entries", || peers::find(&root)));
    options.repeat(Part::Scan, || {
        assert_eq!(Engine::new(options.postgresql).scan("scan of the tree", &PosixTree::new(&root)), entries);
    });
    match &options.robinhood {
        Some(program) => options.repeat(Part::Robinhood, || peers::robinhood(program, &root, entries)),
        None if options.includes(Part::Robinhood) => println!("SKIPPED: robinhood, which needs --robinhood"),
        None => {}
    }
}

fn with_synthetic_files(options: &Options) {
    synthetic::FILES_PER_DIRECTORY.set(options.per_directory).unwrap();
    let engine = Engine::new(options.postgresql);
    let files =
        Synthetic { has_references: options.parts == [Part::Catalog], ..Synthetic::new(options.files()) };
    let rows = engine.scan("scan of synthetic Lustre files", &files);
    let mut random = harness::Random::new(1);
    options.repeat(Part::Select, || workloads::select(&engine, rows));
    options.repeat(Part::Reports, || reports::survey_and_load(&engine, rows));
    options.repeat(Part::Catalog, || catalog::write_and_read(&engine, rows));
    options.repeat(Part::Refresh, || workloads::refresh(&engine, &files, &mut random));
    options.repeat(Part::Changelog, || workloads::drain(&engine, &files));
    if options.includes(Part::Crowd) {
        workloads::crowd(&engine, &files, rows);
    }
}
