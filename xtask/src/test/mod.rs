//! `cargo xtask test`: builds the selected tests, and runs each in a process of its own.

pub mod areas;
mod axe;
mod catalog;
mod congestion;
mod report;
mod runner;
mod schedule;
mod selection;
mod temporary;
mod tools;

use std::collections::BTreeSet;
use std::time::Duration;

use self::catalog::Test;
use self::report::Skips;
use self::runner::Runner;
use self::selection::Selection;
use self::tools::Tool;
use crate::args::Args;
use crate::process::{CommandExt, cargo};
use crate::{Result, debian};

/// Several times as long as the slowest test takes on a busy machine.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(600);

pub fn run(mut args: Args) -> Result {
    let programs = args.list("--test")?;
    let time_limit = args.seconds("--time-limit")?.unwrap_or(DEFAULT_TIME_LIMIT);
    let build_only = args.flag("--no-run");
    let list_only = args.flag("--list");
    // Accept and ignore this option, because scripts may still pass it. No test is ever retried.
    args.flag("--no-retry");
    let selection = Selection::new(args.positional()?, &programs)?;

    // Only the built programs know their tests, so a mistyped area can be shown now, but not yet rejected.
    for filter in selection.filters.iter().filter(|filter| !filter.contains("::")) {
        eprintln!("`{filter}` is not an area. It selects the tests whose name contains it.");
    }

    if build_only {
        return install_and_build(&selection).map(drop);
    }
    if list_only {
        for test in selected(catalog::build(&selection)?, &selection)? {
            println!("{}", test.full_name);
        }
        return Ok(());
    }

    // The runner checks its variables, which should not have to wait for the build.
    let runner = Runner::new(time_limit)?;
    let tests = selected(install_and_build(&selection)?, &selection)?;
    runner.print_settings();
    let outcomes = schedule::run_all(&runner, &tests)?;
    let mut doc_tests = Ok(());
    if selection.has_quick_tests() && selection.filters.is_empty() {
        doc_tests = cargo("test --quiet --workspace --doc").run();
    }

    report::print_times(&outcomes, &runner.logs.join("times.tsv"))?;
    report::conclude(&outcomes, skips(&selection)).and(doc_tests)
}

/// Applies the filters. Each must match a test.
fn selected(mut tests: Vec<Test>, selection: &Selection) -> Result<Vec<Test>> {
    for filter in &selection.filters {
        if !tests.iter().any(|test| test.full_name.contains(filter)) {
            let hint = "name its area too, or find it with `tests/run.sh all --list`";
            return Err(format!("no selected test matches `{filter}`; {hint}").into());
        }
    }

    tests.retain(|test| selection.includes(&test.full_name));
    Ok(tests)
}

/// The quick tests need nothing that a machine can lack, and CI provides everything that the others need.
fn skips(selection: &Selection) -> Skips {
    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true" || value == "1");
    if is_ci || selection.has_only_quick_tests() { Skips::Forbidden } else { Skips::Allowed }
}

/// Installs the programs that tests use while the tests compile. The installation mostly waits for downloads.
fn install_and_build(selection: &Selection) -> Result<Vec<Test>> {
    let packages = || selection.areas.iter().flat_map(|area| area.packages);
    let tools: BTreeSet<Tool> = selection.areas.iter().flat_map(|area| area.tools).copied().collect();

    // Without the right to install, report the missing packages before the long build.
    debian::check_installable(packages())?;

    std::thread::scope(|scope| {
        let installation = scope.spawn(|| {
            debian::install(packages())?;
            tools.into_iter().try_for_each(Tool::install)
        });
        let tests = catalog::build(selection);
        installation.join().map_err(|_| "the installation panicked")??;
        tests
    })
}
