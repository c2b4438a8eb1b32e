//! `cargo xtask mutate`: puts deliberate bugs into a copy of the sources. The simulators must detect each one.

mod mutation;
mod switches;
mod tree;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use self::mutation::Mutation;
use self::switches::Switches;
use self::tree::Tree;
use crate::args::Args;
use crate::process::command;
use crate::{Result, workspace};

const DIRECTORY: &str = "tests/mutations";

/// The new content of changed source files.
type Sources = BTreeMap<PathBuf, String>;

#[derive(Clone, Copy, PartialEq)]
enum Pass {
    /// Runs the one seed that is known to detect the mutation, in an unoptimized build.
    KnownSeed,
    /// Runs up to thousands of seeds in an optimized build.
    Search,
}

pub fn run(mut args: Args) -> Result {
    let check_only = args.flag("--check");
    let search = args.flag("--search");
    let mutations = load(&args.positional()?)?;
    if check_only {
        println!("{} mutations apply to the current sources", mutations.len());
        return Ok(());
    }

    println!("{:<36} {:<7} finding", "mutation", "seed");
    let mut missed = run_pass(mutations.iter().collect(), Pass::KnownSeed)?;
    if search && !missed.is_empty() {
        println!("These mutations need a new `try` seed:");
        missed = run_pass(missed, Pass::Search)?;
    }
    for mutation in &missed {
        println!("{:<36} {:<7} NOT DETECTED: {}", mutation.name, "-", mutation.description);
    }
    match missed.len() {
        0 => Ok(()),
        count if search => Err(format!("{count} mutations were not detected").into()),
        count => Err(format!(
            "{count} mutations were not detected by their `try` seed; use --search to find new seeds"
        )
        .into()),
    }
}

/// Loads the selected mutations, and reports all that no longer apply.
fn load(patterns: &[String]) -> Result<Vec<Mutation>> {
    let matches = |pattern: &str, path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix))
    };
    let mut paths = workspace::files_below(Path::new(DIRECTORY))?;
    if let Some(pattern) = patterns.iter().find(|pattern| !paths.iter().any(|path| matches(pattern, path))) {
        return Err(format!("{DIRECTORY} has no mutation `{pattern}`").into());
    }
    paths.retain(|path| patterns.is_empty() || patterns.iter().any(|pattern| matches(pattern, path)));

    let mut mutations = Vec::new();
    let mut errors = Vec::new();
    for path in paths {
        match Mutation::load(&path) {
            Ok(mutation) => mutations.push(mutation),
            Err(error) => errors.push(format!("{}: {error}", path.display())),
        }
    }
    if !errors.is_empty() {
        return Err(format!("mutations do not apply:\n  {}", errors.join("\n  ")).into());
    }
    Ok(mutations)
}

/// Builds and runs the mutations. Returns those that the simulators did not detect.
fn run_pass(mutations: Vec<&Mutation>, pass: Pass) -> Result<Vec<&Mutation>> {
    let tree = Tree::open(pass)?;
    let mut switches = Switches::default();
    let mut switched = Vec::new();
    let mut separate = Vec::new();
    for mutation in mutations {
        if switches.add(mutation)? {
            switched.push(mutation);
        } else {
            separate.push(mutation);
        }
    }

    let mut missed = Vec::new();
    let mut shared_sources = switches.into_sources();
    if !switched.is_empty() {
        // If this build fails, do not fall back to one build for each mutation: each would report the same
        // error.
        let simulator = tree.build(&shared_sources)?;
        for mutation in switched {
            if !is_detected(mutation, &simulator, pass)? {
                missed.push(mutation);
            }
        }
    }
    // A mutation with its own build may change a function's signature, which would break the switchable
    // copies of that function's callers. So keep the switches only in the crates that no such mutation
    // touches. They are inactive there, and removing them would compile those crates again.
    shared_sources.retain(|path, _| {
        !separate.iter().flat_map(|mutation| mutation.sources.keys()).any(|other| in_same_crate(path, other))
    });
    for mutation in separate {
        let mut sources = shared_sources.clone();
        sources.extend(mutation.sources.clone());
        let simulator = tree.build(&sources).map_err(|error| format!("{}: {error}", mutation.name))?;
        if !is_detected(mutation, &simulator, pass)? {
            missed.push(mutation);
        }
    }
    Ok(missed)
}

/// Returns true if two paths start with the same `crates/NAME`.
fn in_same_crate(one: &Path, other: &Path) -> bool {
    one.components().take(2).eq(other.components().take(2))
}

/// Runs the simulator with a mutation switched on, and prints the first finding.
fn is_detected(mutation: &Mutation, simulator: &Path, pass: Pass) -> Result<bool> {
    let (first_seed, seeds) = match pass {
        Pass::KnownSeed => (mutation.known_seed, 1),
        Pass::Search => (1, mutation.max_seeds),
    };
    let output = command(simulator)
        .args([
            &mutation.simulator,
            "--once",
            "--seed",
            &first_seed.to_string(),
            "--seeds",
            &seeds.to_string(),
        ])
        .args(mutation.lustre.iter().flat_map(|version| ["--lustre", version]))
        .env(switches::VARIABLE, &mutation.name)
        .output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    match errors.lines().find_map(|line| line.strip_prefix("seed ")?.split_once(": ")) {
        Some((seed, finding)) if !output.status.success() => {
            println!("{:<36} {seed:<7} {finding:.110}", mutation.name);
            Ok(true)
        }
        _ => Ok(false),
    }
}
