//! `cargo xtask features`: each feature must build without the others.
//!
//! A build of the whole workspace enables all features at once, which hides a missing `cfg` or dependency.

use crate::process::{CommandExt, cargo};
use crate::{Result, workspace};

/// This package's only feature needs libclang and Lustre's headers. The CI step `bindgen` builds it.
const EXEMPT_PACKAGE: &str = "lustreapi-sys";

pub fn run() -> Result {
    let mut failed = Vec::new();
    for package in workspace::packages()? {
        if package.features.is_empty() || package.name == EXEMPT_PACKAGE {
            continue;
        }
        let features = package.features.iter().map(String::as_str).filter(|feature| *feature != "default");
        for feature in std::iter::once("").chain(features) {
            let selection = format!("--package {} --no-default-features --features={feature}", package.name);
            println!("cargo check {selection}");
            if cargo(&format!("check --quiet {selection}")).run().is_err() {
                failed.push(selection);
            }
        }
    }
    if !failed.is_empty() {
        return Err(format!("these feature selections do not build:\n  {}", failed.join("\n  ")).into());
    }
    Ok(())
}
