//! `cargo xtask fuzz`: runs the fuzz targets under libFuzzer.
//!
//! Fuzzing starts from `fuzz/corpus`. New inputs go to the build directory, and failing ones to `fuzz/artifacts`.

use std::process::Command;
use std::time::Duration;

use crate::args::Args;
use crate::process::{CommandExt, cargo, is_installed};
use crate::{Result, workspace};

const DEFAULT_DURATION: Duration = Duration::from_secs(60);
/// libFuzzer's limits on input size, time per input and memory. Longer inputs are slow and find no more bugs.
const LIMITS: [&str; 3] = ["-max_len=8192", "-timeout=10", "-rss_limit_mb=1024"];
const FAILURE_LOG_LINES: usize = 60;

pub fn run(mut args: Args) -> Result {
    let seconds = args.seconds("--seconds")?.unwrap_or(DEFAULT_DURATION).as_secs();
    let mut targets = args.positional()?;
    if cargo("fuzz --version").read().is_err() || !is_installed("c++") {
        return Err(
            "fuzzing needs cargo-fuzz (cargo install --locked cargo-fuzz) and a C++ compiler (g++)".into()
        );
    }
    if targets.is_empty() {
        targets = cargo("fuzz list").read()?.lines().map(str::to_owned).collect();
    }
    let logs = workspace::empty_directory("fuzz-logs")?;
    let mut failed = Vec::new();
    for target in targets {
        cargo_fuzz("build", &target).run()?;
        let new_inputs = workspace::target_directory().join("fuzz-corpus").join(&target);
        std::fs::create_dir_all(&new_inputs)?;
        let log = logs.join(format!("{target}.log"));
        let status = cargo_fuzz("run", &target)
            .arg(new_inputs)
            .arg(format!("fuzz/corpus/{target}"))
            .args(["--", &format!("-max_total_time={seconds}")])
            .args(LIMITS)
            .log_to(&log)?
            .status()?;
        let output = workspace::read(log)?;
        let lines: Vec<&str> = output.lines().collect();
        if status.success() {
            println!("ok      {target}: {}", lines.last().unwrap_or(&""));
        } else {
            let tail = &lines[lines.len().saturating_sub(FAILURE_LOG_LINES)..];
            println!("FAILED  {target}\n{}", tail.join("\n"));
            failed.push(target);
        }
    }
    if !failed.is_empty() {
        return Err(
            format!("fuzz targets failed: {}; the inputs are in fuzz/artifacts", failed.join(", ")).into()
        );
    }
    Ok(())
}

/// Creates a cargo-fuzz command. A stable toolchain is enough: libFuzzer needs LLVM's coverage
/// instrumentation, but no sanitizer.
fn cargo_fuzz(subcommand: &str, target: &str) -> Command {
    let mut command = cargo(&format!("fuzz {subcommand} --sanitizer none"));
    command.arg(target).env("RUSTC_BOOTSTRAP", "1").env_remove("MALLOC_CONF");
    command
}
