//! Searches a simulator's seeds for one that detects a mutation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::mutation::Search;
use super::switches;
use super::tree::Tree;
use crate::Result;

/// A mutation is rare if it needs more than its simulator's `mutation_seeds`, divided by this number. Any change of
/// the simulator gives each seed another scenario, and the search may then miss a rare mutation.
const RARE_DIVISOR: u64 = 5;

/// A seed that has violated a check.
struct Failure {
    seed: u64,
    check: String,
    message: String,
}

/// Searches for each mutation, and then makes the control runs. Returns a description of each problem.
pub fn run(tree: &Tree, searches: &[(&str, &Search)]) -> Result<Vec<String>> {
    if searches.is_empty() {
        return Ok(Vec::new());
    }
    let program = tree.build_simulator()?;

    let mut problems = Vec::new();
    let mut last_seeds: BTreeMap<Vec<&str>, u64> = BTreeMap::new();
    for &(name, search) in searches {
        let check = search.check.as_str();
        let bound = search.simulator.mutation_seeds;
        let arguments = [search.arguments(), vec!["--until", check]].concat();
        let failures = simulate(&program, &arguments, bound, Some(name))?;

        let Some(Failure { seed, message, .. }) = failures.iter().find(|failure| failure.check == check)
        else {
            let others: BTreeSet<_> = failures.iter().map(|failure| &failure.check).collect();
            println!("{name:<44} NOT DETECTED");
            problems
                .push(format!("{name}: none of {bound} seeds violates {check}; violated checks: {others:?}"));
            continue;
        };
        println!("{name:<44} seed {seed:<6} {check}: {:.80}", message.lines().next().unwrap_or_default());
        if *seed > bound / RARE_DIVISOR {
            println!("warning: few seeds detect {name}; let the simulator aim at it, or name a unit test");
        }

        let last_seed = last_seeds.entry(search.arguments()).or_default();
        *last_seed = (*last_seed).max(*seed);
    }

    // All searches start at seed 1, so one control run for each simulator has the seeds of all its mutations.
    for (arguments, last_seed) in last_seeds {
        let simulator = arguments.join(" ");
        match simulate(&program, &arguments, last_seed, None)?.first() {
            None => println!("control run: seeds 1 to {last_seed} of {simulator} pass without a mutation"),
            Some(Failure { seed, check, message }) => {
                problems
                    .push(format!("seed {seed} of {simulator} fails without a mutation: {check}: {message}"));
            }
        }
    }
    Ok(problems)
}

/// Runs the first `seeds` seeds with or without a mutation, and returns the failures in the order of their seeds.
fn simulate(program: &Path, arguments: &[&str], seeds: u64, mutation: Option<&str>) -> Result<Vec<Failure>> {
    let output = switches::command_with(program, mutation)
        .args(arguments)
        .args(["--json", "--once", "--ignore-coverage", "--seeds", &seeds.to_string()])
        .output()?;

    parse_failures(&output.stdout).ok_or_else(|| {
        let (run, errors) = (mutation.unwrap_or("a control run"), String::from_utf8_lossy(&output.stderr));
        format!("the simulator has printed no result for {run} ({}):\n{errors}", output.status).into()
    })
}

fn parse_failures(json: &[u8]) -> Option<Vec<Failure>> {
    let parse_failure = |failure: &Value| {
        Some(Failure {
            seed: failure["seed"].as_u64()?,
            check: failure["check"].as_str()?.to_owned(),
            message: failure["message"].as_str()?.to_owned(),
        })
    };
    let summary: Value = serde_json::from_slice(json).ok()?;
    summary["failures"].as_array()?.iter().map(parse_failure).collect()
}
