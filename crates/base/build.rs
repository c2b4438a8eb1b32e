//! Finds the commit that is being built, for `--version`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "only the library must be pure")]

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=COORDINATOOL_COMMIT");
    let commit = std::env::var("COORDINATOOL_COMMIT").ok().or_else(of_crate).or_else(of_git);
    let commit = commit.filter(|commit| !commit.is_empty()).map(|commit| format!(" ({commit})"));
    println!("cargo::rustc-env=COORDINATOOL_COMMIT_SHOWN={}", commit.unwrap_or_default());
}

/// Of a crate from a registry: Cargo notes there what it packed.
fn of_crate() -> Option<String> {
    let info = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, behind) = info.split_once("\"sha1\": \"")?;
    behind.get(..12).map(str::to_owned)
}

/// Of a clone.
fn of_git() -> Option<String> {
    // Each commit would have everything compiled again, which nobody wants who is changing it.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return None;
    }
    let git = |arguments: &[&str]| {
        let output =
            Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    // Sources without git may lie in a repository of something else.
    if git(&["rev-parse", "--show-prefix"])? != "crates/base/" {
        return None;
    }
    // These change when HEAD moves. What is not there would have this run every time.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}
