//! The rules that keep the build small without switching a check off. `cargo xtask architecture` checks them.

use std::collections::BTreeSet;

use crate::Result;
use crate::process::{CommandExt, cargo};
use crate::test::areas;
use crate::workspace::{self, Package};

pub fn violations(packages: &[Package]) -> Result<Vec<String>> {
    let mut violations = tests_without_area(packages);
    violations.extend(disabled_assertions(packages)?);
    violations.extend(features_that_the_demo_lacks(packages)?);
    Ok(violations)
}

/// A test program with `test = false` runs only as a part of an area.
fn tests_without_area(packages: &[Package]) -> Vec<String> {
    let optional_tests = packages.iter().flat_map(|package| &package.optional_tests);
    optional_tests
        .filter(|name| !areas::every().any(|area| area.named_tests().contains(&name.as_str())))
        .map(|name| format!("the test program {name} never runs; add it to xtask/src/test/areas.rs"))
        .collect()
}

/// The profile `dev` has debug assertions only for the packages that it lists.
fn disabled_assertions(packages: &[Package]) -> Result<Vec<String>> {
    // In two parts, so that this file does not match.
    let macros = ["!", "_eq!", "_ne!"].map(|ending| format!("debug_assert{ending}"));
    let manifest = workspace::read("Cargo.toml")?;

    let mut violations = Vec::new();
    for package in packages {
        let setting = format!("{}.debug-assertions = true", package.name);
        let sources = package.directory.join("src");
        if !sources.exists() || manifest.lines().any(|line| line == setting) {
            continue;
        }

        for path in workspace::files_below(&sources)? {
            let source = workspace::read(&path)?;
            if macros.iter().any(|name| source.contains(name)) {
                let fix = format!("use `assert!`, or add `{setting}` to Cargo.toml");
                violations
                    .push(format!("{} has a debug assertion that is never checked; {fix}", path.display()));
            }
        }
    }
    Ok(violations)
}

/// The demo builds the workspace without its tests and default features. If that changes the features of a crate
/// from a registry, the tests compile that crate again, and every crate that depends on it.
fn features_that_the_demo_lacks(packages: &[Package]) -> Result<Vec<String>> {
    let for_demo = crates_with_features("--no-default-features --edges normal,build")?;
    let for_tests = crates_with_features("--edges normal,build,dev")?;

    let mut violations = Vec::new();
    for line in for_demo.difference(&for_tests) {
        let name = line.split(' ').next().unwrap_or_default();
        if packages.iter().all(|package| package.name != name) {
            let fix = "enable the features of the tests in tests/features/Cargo.toml";
            violations.push(format!("only the demo builds {line}; {fix}"));
        }
    }
    Ok(violations)
}

/// Returns lines of the form `NAME VERSION FEATURES`.
fn crates_with_features(options: &str) -> Result<BTreeSet<String>> {
    let tree =
        cargo(&format!("tree --workspace --prefix none {options}")).args(["--format", "{p} {f}"]).read()?;
    Ok(tree.lines().map(|line| line.trim_end_matches("(*)").trim_end().to_owned()).collect())
}
