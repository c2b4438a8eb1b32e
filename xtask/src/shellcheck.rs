//! `cargo xtask shellcheck`: runs shellcheck on all shell scripts.

use std::path::Path;

use crate::debian::{self, Requirement};
use crate::process::{CommandExt, command};
use crate::{Result, workspace};

pub fn run() -> Result {
    debian::install(&[Requirement::Program("shellcheck", "shellcheck")])?;
    let mut scripts = Vec::new();
    for path in workspace::source_files()? {
        if is_shell_script(&path)? {
            scripts.push(path);
        }
    }
    command("shellcheck").arg("--external-sources").args(&scripts).run()?;
    println!("{} shell scripts checked", scripts.len());
    Ok(())
}

fn is_shell_script(path: &Path) -> Result<bool> {
    if path.starts_with("fuzz/corpus") {
        return Ok(false);
    }
    let text = workspace::read(path)?;
    let interpreter = text.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
    let has_shell_interpreter = interpreter.split(['/', ' ']).any(|word| word == "sh" || word == "bash");
    Ok(has_shell_interpreter || path.extension().is_some_and(|extension| extension == "sh"))
}
