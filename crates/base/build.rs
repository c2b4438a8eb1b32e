//! Finds the commit that is being built, for `--version`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "only the library must be pure")]

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=COORDINATOOL_COMMIT");
    let commit = std::env::var("COORDINATOOL_COMMIT")
        .ok()
        .or_else(commit_of_packaged_crate)
        .or_else(commit_of_git_clone);
    let commit = commit.filter(|commit| !commit.is_empty()).map(|commit| format!(" ({commit})"));
    println!("cargo::rustc-env=COORDINATOOL_COMMIT_SHOWN={}", commit.unwrap_or_default());
}

/// Returns the commit of a crate that came from a registry. Cargo records it when it packages the crate.
fn commit_of_packaged_crate() -> Option<String> {
    let info = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, behind) = info.split_once("\"sha1\": \"")?;
    behind.get(..12).map(str::to_owned)
}

/// Returns the commit that is checked out in a git clone.
fn commit_of_git_clone() -> Option<String> {
    // Debug builds omit the commit, because otherwise every new commit would recompile the whole workspace.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return None;
    }
    let git = |arguments: &[&str]| {
        let output =
            Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    // An unpacked source archive may be inside an unrelated git repository.
    if git(&["rev-parse", "--show-prefix"])? != "crates/base/" {
        return None;
    }
    // These files change when HEAD moves. Skip missing ones: Cargo would rerun this script on every build.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}
