//! `cargo xtask actionlint`: checks the GitHub Actions workflows.

use std::path::Path;

use crate::conda::{self, Tool};
use crate::debian::{self, Requirement};
use crate::process::{CommandExt, command};
use crate::{Result, workspace};

const ACTIONLINT: Tool = Tool { program: "actionlint", package: "actionlint", version: "1.7.12" };

pub fn run() -> Result {
    // Without shellcheck, actionlint silently leaves the workflows' scripts unchecked.
    debian::install(&[Requirement::Program("shellcheck", "shellcheck")])?;
    conda::install(&[ACTIONLINT])?;

    let workflows = workspace::files_below(Path::new(".github/workflows"))?;
    command(ACTIONLINT.path()).args(&workflows).run()?;
    println!("workflow files checked: {}", workflows.len());
    Ok(())
}
