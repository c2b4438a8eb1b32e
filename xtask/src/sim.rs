//! `cargo xtask sim`: runs the simulators.
//!
//! Without `--full`, it runs the tests of the crates `sim-*`. With `--full`, each simulator runs two ranges of
//! seeds in an optimized build:
//!
//! - The fixed seeds show that the behavior has not changed, that each fault has an effect and that each check is
//!   made.
//! - The new seeds start at a random number, so that every run looks for bugs in scenarios that nobody has seen.
//!   They are divided among the Lustre versions. The fixed seeds run on the default one, 2.15.
//!
//! A fingerprint is a hash of all events and effects of a run. A refactoring leaves it unchanged. After an intended
//! change of behavior, copy the new fingerprint from the failure message into the table below.

use std::hash::{BuildHasher, RandomState};

use crate::args::Args;
use crate::process::{CommandExt, cargo, command};
use crate::{Result, workspace};

struct FullRun {
    simulator: &'static str,
    /// The simulator has the option `--lustre`.
    models_hsm: bool,
    /// The fixed seeds are 1 to this number. It must be at least `long_run_seeds`.
    fixed_seeds: u64,
    fingerprint: &'static str,
    new_seeds: u64,
}

/// Each Lustre version, with its percentage of the new seeds.
const LUSTRE_SHARES: [(&str, u64); 3] = [("2.15", 50), ("2.17.0", 20), ("2.17.57", 30)];

const FULL_RUNS: [FullRun; 7] = [
    FullRun {
        simulator: "hsm",
        models_hsm: true,
        fixed_seeds: 2_000,
        fingerprint: "0x5f2b54aff6f66568",
        new_seeds: 10_000,
    },
    FullRun {
        simulator: "failover",
        models_hsm: true,
        fixed_seeds: 10_000,
        fingerprint: "0x6e781072c33ce03f",
        new_seeds: 20_000,
    },
    FullRun {
        simulator: "ha",
        models_hsm: false,
        fixed_seeds: 1_000,
        fingerprint: "0x54ff06e6a825db80",
        new_seeds: 6_000,
    },
    FullRun {
        simulator: "jobs",
        models_hsm: false,
        fixed_seeds: 3_000,
        fingerprint: "0x6fe24d5cdeb32041",
        new_seeds: 5_000,
    },
    FullRun {
        simulator: "policy",
        models_hsm: true,
        fixed_seeds: 10_000,
        fingerprint: "0x4328c0e3b5d99468",
        new_seeds: 20_000,
    },
    FullRun {
        simulator: "purge",
        models_hsm: false,
        fixed_seeds: 3_000,
        fingerprint: "0x2c17020695b9a215",
        new_seeds: 20_000,
    },
    FullRun {
        simulator: "archive",
        models_hsm: true,
        fixed_seeds: 20_000,
        fingerprint: "0xcec7b1419c3f01",
        new_seeds: 80_000,
    },
];

pub fn run(mut args: Args) -> Result {
    let full = args.flag("--full");
    let names = args.positional()?;
    if let Some(name) = names.iter().find(|name| !FULL_RUNS.iter().any(|run| run.simulator == *name)) {
        return Err(format!(
            "unknown simulator `{name}`; choose hsm, failover, ha, jobs, policy, purge or archive"
        )
        .into());
    }

    if full { run_full(&names) } else { run_tests(&names) }
}

fn run_tests(names: &[String]) -> Result {
    // The name of each test starts with the name of its simulator.
    let filters = names.iter().map(|name| format!("::{name}_"));
    cargo("test --package coordinatool-sim-* --lib --").args(filters).run()
}

fn run_full(names: &[String]) -> Result {
    cargo("build --package coordinatool-sim --profile sim").run()?;

    let mut failures = Vec::new();
    for run in &FULL_RUNS {
        if !names.is_empty() && !names.iter().any(|name| name == run.simulator) {
            continue;
        }

        let mut results = vec![run_fixed_seeds(run)];
        if run.models_hsm {
            for (version, percent) in LUSTRE_SHARES {
                let simulator = format!("{} --lustre {version}", run.simulator);
                results.push(run_new_seeds(&simulator, run.new_seeds * percent / 100));
            }
        } else {
            results.push(run_new_seeds(run.simulator, run.new_seeds));
        }
        failures.extend(results.into_iter().filter_map(Result::err).map(|error| error.to_string()));
    }
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n").into()) }
}

fn run_fixed_seeds(run: &FullRun) -> Result {
    let FullRun { simulator, fixed_seeds, fingerprint, .. } = run;
    println!("{simulator}: fixed seeds 1 to {fixed_seeds}, with the fingerprint from {}", file!());
    simulate(&format!("{simulator} --seeds {fixed_seeds} --fingerprint {fingerprint}"))
}

fn run_new_seeds(simulator: &str, new_seeds: u64) -> Result {
    let first = random_first_seed();
    println!("{simulator}: new seeds {first} to {}", first + new_seeds - 1);
    // A random range may miss a rare fault by chance, so only the fixed seeds have to cover everything.
    simulate(&format!("{simulator} --seed {first} --seeds {new_seeds} --ignore-coverage"))
}

/// Returns a seed far above the fixed ones.
fn random_first_seed() -> u64 {
    // The standard library takes the keys of a `RandomState` from the operating system.
    let random = RandomState::new().hash_one(());
    1_000_000 + random % 1_000_000_000_000
}

/// Prints the command first, so that a run that hangs or is killed can be repeated too.
fn simulate(arguments: &str) -> Result {
    // Every tenth seed runs twice, to check that the simulator is deterministic.
    let arguments = format!("{arguments} --twice 10");
    println!("to repeat: cargo run --package coordinatool-sim --profile sim -- {arguments}");

    let program = workspace::target_directory().join("sim/coordinatool-sim");
    command(program).args(arguments.split_whitespace()).run()
}
