//! `cargo xtask ci`: runs all checks, continues after a failure, and prints the time of each step.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::args::Args;
use crate::debian::{self, Requirement};
use crate::long_jobs::{self, LONG_JOBS};
use crate::process::{BUILT_VARIABLE, CommandExt};
use crate::supervisor::{self, Exit, Times};
use crate::test::areas::AREAS;
use crate::{Result, workspace};

const BUILD_STEP: &str = "build";
const TIME_LIMIT: Duration = Duration::from_secs(45 * 60);
/// On two slow processors, the job `site` alone takes more than an hour.
const LONG_JOB_TIME_LIMIT: Duration = Duration::from_secs(2 * 60 * 60);

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// Quick checks and the build. They finish before the other stages start.
    Prepare,
    /// Steps that run real processes and spend much of their time waiting.
    Foreground,
    /// Steps that only compute. They run beside the foreground at the lowest priority, so they use its idle time.
    Background,
    /// The long jobs. They run last, one at a time, and each builds what it needs.
    Long,
}

struct Step {
    name: String,
    stage: Stage,
    /// A bash script that runs in the root of the workspace.
    script: String,
    requirements: &'static [Requirement],
}

impl Step {
    fn new(name: &str, stage: Stage, script: &str) -> Self {
        Self { name: name.to_owned(), stage, script: script.to_owned(), requirements: &[] }
    }

    fn needs_build(&self) -> bool {
        self.stage == Stage::Foreground
    }

    /// Returns true if the selector is the step's name or its prefix: `readme` selects all steps named
    /// `readme:...`.
    fn is_selected_by(&self, selector: &str) -> bool {
        self.name == selector || self.name.split(':').next() == Some(selector)
    }

    fn is_in(&self, selectors: &[String]) -> bool {
        selectors.iter().any(|selector| self.is_selected_by(selector))
    }
}

/// Returns the CI steps. Background steps compile in `target/lints`, because cargo locks its build directory.
fn all_steps(full: bool) -> Result<Vec<Step>> {
    use Stage::{Background, Foreground, Long, Prepare};

    let mut steps = vec![
        Step::new("fmt", Prepare, "cargo fmt --all --check"),
        Step::new("shellcheck", Prepare, "cargo xtask shellcheck"),
        Step::new("actionlint", Prepare, "cargo xtask actionlint"),
        Step::new("deny", Prepare, "cargo xtask deny"),
        Step::new("architecture", Prepare, "cargo xtask architecture"),
        Step::new("mutation-texts", Prepare, "cargo xtask mutate --check"),
        Step::new(BUILD_STEP, Prepare, "cargo xtask test all --no-run; cargo xtask build"),
    ];
    // Each `sh ci` block of the README is a step. One of those blocks runs the quick tests.
    for block in readme_blocks(&workspace::read("README.md")?)? {
        let program = block.split_whitespace().next().unwrap_or_default();
        steps.push(Step::new(&format!("readme:{program}"), Foreground, &block));
    }
    // Without Lustre's own headers in LUSTRE_INCLUDE, this tests only the generator.
    let bindgen = "LUSTRE_INCLUDE=${LUSTRE_INCLUDE:-$PWD/crates/lustreapi-sys/tests/include} \
        cargo test --target-dir target/lints -p lustreapi-sys --features bindgen --test generated --test system_headers";
    let areas: Vec<&str> = AREAS.iter().map(|area| area.name).collect();
    steps.extend([
        // In one run, the tests of one area use the processors while those of another wait for timers.
        Step::new("areas", Foreground, &format!("tests/run.sh {}", areas.join(" "))),
        Step::new("power-cut", Foreground, "tests/demo_site.sh"),
        // Unoptimized: this only checks that the benchmark still works.
        Step::new("benchmark", Foreground, "cargo test --workspace --bench hsm --bench mover -- --quick"),
        Step::new("clippy", Background, "cargo xtask clippy"),
        Step {
            requirements: &[Requirement::Library("libclang-", "libclang-dev")],
            ..Step::new("bindgen", Background, bindgen)
        },
    ]);
    if full {
        steps.extend(LONG_JOBS.iter().map(|job| Step::new(job.name, Long, job.script)));
    }
    Ok(steps)
}

/// Returns the code blocks that are marked `sh ci`.
fn readme_blocks(readme: &str) -> Result<Vec<String>> {
    let mut blocks = Vec::new();
    let mut lines = readme.lines();
    while lines.any(|line| line == "```sh ci") {
        blocks.push(lines.by_ref().take_while(|line| *line != "```").collect::<Vec<_>>().join("\n"));
    }
    if !blocks.iter().any(|block| block.lines().any(|line| line.starts_with("tests/run.sh"))) {
        return Err("no `sh ci` block of README.md runs tests/run.sh, so CI would not run the tests".into());
    }
    Ok(blocks)
}

fn select(mut steps: Vec<Step>, only: &[String], skip: &[String]) -> Result<Vec<Step>> {
    if let Some(name) =
        only.iter().chain(skip).find(|name| !steps.iter().any(|step| step.is_selected_by(name)))
    {
        return Err(format!("unknown step `{name}`; see `cargo xtask ci --full --list`").into());
    }
    if !only.is_empty() {
        let needs_build = steps.iter().any(|step| step.needs_build() && step.is_in(only));
        steps.retain(|step| step.is_in(only) || (needs_build && step.name == BUILD_STEP));
    }
    steps.retain(|step| !step.is_in(skip));
    if steps.is_empty() {
        return Err("`--skip` leaves no step to run".into());
    }
    Ok(steps)
}

pub fn run(mut args: Args) -> Result {
    let only = args.list("--only")?;
    let skip = args.list("--skip")?;
    let full = args.flag("--full");
    let list = args.flag("--list");
    args.finish()?;
    let steps = select(all_steps(full || !only.is_empty())?, &only, &skip)?;
    if list {
        for step in &steps {
            println!("{:<26} {}", step.name, step.script);
        }
        return Ok(());
    }

    let start = Instant::now();
    // Install all packages up front, because apt cannot run in a foreground and a background step at the same
    // time.
    debian::install(steps.iter().flat_map(|step| step.requirements))?;
    let logs = workspace::empty_directory("ci-logs")?;
    let run_stage = |stage| -> Result<Vec<Outcome>> {
        steps.iter().filter(|step| step.stage == stage).map(|step| run_step(step, &logs)).collect()
    };
    let mut outcomes = run_stage(Stage::Prepare)?;
    std::thread::scope(|scope| -> Result {
        let background = scope.spawn(|| run_stage(Stage::Background));
        outcomes.extend(run_stage(Stage::Foreground)?);
        outcomes.extend(background.join().map_err(|_| "the background thread panicked")??);
        Ok(())
    })?;
    outcomes.extend(run_stage(Stage::Long)?);
    report(&outcomes, start.elapsed())
}

struct Outcome {
    name: String,
    passed: bool,
    times: Times,
    /// The output of a background step. The output of other steps is not captured.
    output: Option<String>,
}

fn run_step(step: &Step, logs: &Path) -> Result<Outcome> {
    let in_background = step.stage == Stage::Background;
    let log = logs.join(format!("{}.log", step.name));
    let mut shell = shell_command(step);
    if in_background {
        shell.log_to(&log)?;
    } else {
        println!("\n== {}", step.name);
    }
    let (exit, times) = if step.stage == Stage::Long {
        run_long_job(&step.name, &mut shell)?
    } else {
        supervisor::run(&mut shell)?
    };
    let passed = exit == Exit::Success;

    let mut output = None;
    if in_background {
        let result = if passed { "passed" } else { "FAILED" };
        println!("== background step {} {result}: {}", step.name, log.display());
        output = Some(workspace::read(log)?);
    }
    Ok(Outcome { name: step.name.clone(), passed, times, output })
}

fn run_long_job(name: &str, shell: &mut Command) -> Result<(Exit, Times)> {
    let commit = long_jobs::unchanged_commit()?;
    let (exit, times) = supervisor::run(shell)?;
    if exit == Exit::Success {
        long_jobs::save_pass(name, commit, times.wall)?;
    }
    Ok((exit, times))
}

fn shell_command(step: &Step) -> Command {
    let niceness = if step.stage == Stage::Background { "19" } else { "0" };
    let time_limit = match step.stage {
        Stage::Prepare | Stage::Foreground => TIME_LIMIT,
        // On a slow machine, these steps get little processor time until the foreground has finished.
        Stage::Background => 2 * TIME_LIMIT,
        Stage::Long => LONG_JOB_TIME_LIMIT,
    };
    let mut shell = supervisor::supervised(time_limit);
    shell.args(["nice", "-n", niceness, "bash", "-euo", "pipefail", "-c", &step.script]);

    // With this variable, a skipped test is an error.
    shell.env("CI", "true");
    if step.needs_build() {
        shell.env(BUILT_VARIABLE, "1");
    }
    shell
}

fn report(outcomes: &[Outcome], wall_time: Duration) -> Result {
    let failed: Vec<&Outcome> = outcomes.iter().filter(|outcome| !outcome.passed).collect();
    for outcome in &failed {
        if let Some(output) = &outcome.output {
            println!("\n== {}\n{output}", outcome.name);
        }
    }
    let print_row = |result: &str, wall_time: Duration, cpu_time: Duration, name: &str| {
        println!("{result:<6} {:>5} s {:>5} s  {name}", wall_time.as_secs(), cpu_time.as_secs());
    };
    println!("\n{:<6} {:>7} {:>7}  step", "result", "wall", "CPU");
    for outcome in outcomes {
        print_row(
            if outcome.passed { "ok" } else { "FAILED" },
            outcome.times.wall,
            outcome.times.cpu(),
            &outcome.name,
        );
    }
    print_row("", wall_time, outcomes.iter().map(|outcome| outcome.times.cpu()).sum(), "total");
    if failed.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = failed.iter().map(|outcome| outcome.name.as_str()).collect();
    Err(format!("CI failed; repeat the failed steps with `.ci/run --only {}`", names.join(",")).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(only: &[&str], skip: &[&str]) -> Result<Vec<String>> {
        let steps = vec![
            Step::new("fmt", Stage::Prepare, ""),
            Step::new(BUILD_STEP, Stage::Prepare, ""),
            Step::new("readme:a", Stage::Foreground, ""),
            Step::new("readme:b", Stage::Foreground, ""),
        ];
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        Ok(select(steps, &owned(only), &owned(skip))?.into_iter().map(|step| step.name).collect())
    }

    #[test]
    fn the_build_is_added_only_for_steps_that_need_it() {
        assert_eq!(selected(&["fmt"], &[]).unwrap(), ["fmt"]);
        assert_eq!(selected(&["readme"], &[]).unwrap(), ["build", "readme:a", "readme:b"]);
        assert_eq!(selected(&["readme:b"], &["build"]).unwrap(), ["readme:b"]);
    }

    #[test]
    fn a_run_without_steps_is_rejected() {
        assert!(selected(&["fmt"], &["fmt"]).is_err());
    }

    #[test]
    fn a_misspelled_step_is_rejected() {
        assert!(selected(&["fnt"], &[]).is_err());
        assert!(selected(&[], &["fnt"]).is_err());
    }

    #[test]
    fn the_readme_must_run_the_tests() {
        let readme = "```sh ci\na\nb\n```\n```sh\nc\n```\n```sh ci\ntests/run.sh\n```\n";
        assert_eq!(readme_blocks(readme).unwrap(), ["a\nb", "tests/run.sh"]);
        assert!(readme_blocks("```sh\ntests/run.sh\n```\n").is_err());
    }
}
