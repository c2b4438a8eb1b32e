//! Installs Python packages from PyPI into the build directory.

use std::fs;
use std::path::PathBuf;

use crate::Result;
use crate::conda::tools_directory;
use crate::debian::{self, Requirement};
use crate::process::{CommandExt, command};

/// Installs packages into the directory `name`, unless they are there already. Returns the directory, for
/// `PYTHONPATH`.
pub fn install(name: &str, requirements: &[&str]) -> Result<PathBuf> {
    let library = tools_directory().join(name);
    let record = library.join("requirements.txt");
    let wanted = requirements.join("\n");
    if fs::read_to_string(&record).is_ok_and(|installed| installed == wanted) {
        return Ok(library);
    }

    let pip_version = command("python3").args(["-m", "pip", "--version"]).output();
    if !pip_version.is_ok_and(|output| output.status.success()) {
        debian::install(&[Requirement::File("/usr/lib/python3/dist-packages/pip", "python3-pip")])?;
    }

    // pip does not replace the packages that are already in a target directory.
    if library.exists() {
        fs::remove_dir_all(&library)?;
    }
    command("python3")
        .args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--no-warn-conflicts",
            "--only-binary",
            ":all:",
            "--target",
        ])
        .arg(&library)
        .args(requirements)
        .env("PIP_ROOT_USER_ACTION", "ignore")
        .run()?;

    // Written last, so that an interrupted installation is repeated.
    fs::write(record, wanted)?;
    Ok(library)
}
