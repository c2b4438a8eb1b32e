//! Runs the unit test that must detect a mutation.

use std::collections::BTreeSet;

use super::mutation::UnitTest;
use super::switches;
use super::tree::{TestProgram, Tree};
use crate::Result;
use crate::process::{CommandExt, command};

/// Runs each test without and with its mutation. Returns a description of each problem.
pub fn run(tree: &Tree, tests: &[(&str, &UnitTest)]) -> Result<Vec<String>> {
    if tests.is_empty() {
        return Ok(Vec::new());
    }
    let crates: BTreeSet<_> = tests.iter().map(|(_, test)| test.crate_name.as_str()).collect();
    let programs = tree.build_unit_tests(&crates)?;

    let mut problems = Vec::new();
    for &(name, UnitTest { crate_name, path }) in tests {
        let program = &programs[crate_name];
        let problem = if !has_test(program, path)? {
            "does not exist"
        } else if !passes(program, path, None)? {
            "fails without the mutation"
        } else if passes(program, path, Some(name))? {
            "passes with the mutation"
        } else {
            println!("{name:<44} test {path}");
            continue;
        };
        println!("{name:<44} NOT DETECTED");
        problems.push(format!("{name}: the test {path} of {crate_name} {problem}"));
    }
    Ok(problems)
}

fn has_test(program: &TestProgram, path: &str) -> Result<bool> {
    let list = command(&program.executable).args(["--list", "--format=terse", "--exact", path]).read()?;
    Ok(!list.is_empty())
}

fn passes(program: &TestProgram, path: &str, mutation: Option<&str>) -> Result<bool> {
    let mut test = switches::command_with(&program.executable, mutation);
    Ok(test.args(["--exact", path]).current_dir(&program.directory).output()?.status.success())
}
