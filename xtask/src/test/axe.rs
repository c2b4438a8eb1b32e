//! Installs axe-core, the accessibility checker that the browser tests run on every page.

use serde_json::Value;

use crate::debian::{self, Requirement};
use crate::process::{CommandExt, command};
use crate::{Result, workspace};

/// The version is pinned, because a new version can add rules.
const VERSION: &str = "4.14.2";

/// Installs axe-core in the build directory, where `crates/web/tests/support/browser.rs` reads it.
pub fn install() -> Result {
    let directory = workspace::target_directory().join("axe-core");
    let manifest = workspace::read(directory.join("node_modules/axe-core/package.json")).unwrap_or_default();
    if serde_json::from_str::<Value>(&manifest).is_ok_and(|manifest| manifest["version"] == VERSION) {
        return Ok(());
    }
    debian::install(&[Requirement::Program("npm", "npm")])?;
    command("npm")
        .args(["install", "--no-save", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"])
        .arg(directory)
        .arg(format!("axe-core@{VERSION}"))
        .run()
}
