//! Installs the programs that Debian 12 lacks from conda-forge, into `target/tools`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{CommandExt, command, is_installed};
use crate::{Result, pip, workspace};

const CHANNEL: &str = "conda-forge";
/// These programs accept the same arguments. The fastest comes first.
const INSTALLERS: [&str; 3] = ["micromamba", "mamba", "conda"];
/// The version of `py-rattler`, the conda project's installer library. It is used if no installer is in `PATH`.
const RATTLER_VERSION: &str = "0.30.2";

/// A program, and the conda-forge package that provides it.
pub struct Tool {
    pub program: &'static str,
    pub package: &'static str,
    pub version: &'static str,
}

impl Tool {
    /// Returns the path with which to run the program after [`install`]. A program in `PATH` is preferred,
    /// whatever its version.
    pub fn path(&self) -> PathBuf {
        if is_installed(self.program) { PathBuf::from(self.program) } else { self.link() }
    }

    /// Returns the path of the link to the program. The test harness searches its directory.
    fn link(&self) -> PathBuf {
        tools_directory().join("bin").join(self.program)
    }

    fn link_target(&self) -> PathBuf {
        Path::new("..").join(prefix_of(self.package, self.version)).join("bin").join(self.program)
    }

    fn is_available(&self) -> bool {
        let link = self.link();
        let has_this_version = fs::read_link(&link).is_ok_and(|target| target == self.link_target());
        is_installed(self.program) || (has_this_version && link.exists())
    }
}

/// Installs the tools that are neither in `PATH` nor installed already.
pub fn install(tools: &[Tool]) -> Result {
    for tool in tools {
        if tool.is_available() {
            continue;
        }

        let Tool { program, package, version } = tool;
        println!("Installing {package} {version} ...");
        install_package(tool).map_err(|error| {
            format!(
                "cannot install {package} {version} from {CHANNEL}: {error}\n\
                 Put `{program}` in PATH, or install micromamba and make sure that it can reach {CHANNEL}."
            )
        })?;
    }
    Ok(())
}

pub fn tools_directory() -> PathBuf {
    workspace::target_directory().join("tools")
}

/// Installs a package that provides libraries, unless it is installed already, and returns its directory.
pub fn install_libraries(package: &str, version: &str) -> Result<PathBuf> {
    let directory = tools_directory().join(prefix_of(package, version));
    let completion_mark = directory.join(".complete");
    if !completion_mark.exists() {
        unpack(package, version)
            .map_err(|error| format!("cannot install {package} {version} from {CHANNEL}: {error}"))?;
        fs::write(completion_mark, "")?;
    }
    Ok(directory)
}

/// Returns a package's directory, relative to the tools directory. Packages do not share one, because the installers
/// remove other packages from the directory that they create.
fn prefix_of(package: &str, version: &str) -> PathBuf {
    Path::new("packages").join(format!("{package}-{version}"))
}

fn unpack(package: &str, version: &str) -> Result {
    // An interrupted installation may have left an incomplete directory.
    let prefix = tools_directory().join(prefix_of(package, version));
    if prefix.exists() {
        fs::remove_dir_all(&prefix)?;
    }
    installer_command()?.arg(&prefix).arg(format!("{package}=={version}")).read().map(drop)
}

fn install_package(tool: &Tool) -> Result {
    unpack(tool.package, tool.version)?;

    // Create the link last, because it marks the installation as complete.
    let link = tool.link();
    fs::create_dir_all(tools_directory().join("bin"))?;
    if link.symlink_metadata().is_ok() {
        fs::remove_file(&link)?;
    }
    std::os::unix::fs::symlink(tool.link_target(), &link)?;
    Ok(())
}

/// Returns a command that needs two more arguments: the directory to create, and the package to install there.
fn installer_command() -> Result<Command> {
    let Some(name) = INSTALLERS.into_iter().find(|name| is_installed(name)) else {
        return rattler_command();
    };
    let mut installer = command(name);
    installer.args(["create", "--yes", "--quiet", "--override-channels", "--channel", CHANNEL, "--prefix"]);
    Ok(installer)
}

/// Installs `py-rattler` with pip, and returns a command that uses it. Debian 12 has no conda installer.
fn rattler_command() -> Result<Command> {
    let library = pip::install("py-rattler", &[&format!("py-rattler=={RATTLER_VERSION}")])?;

    let mut python = command("python3");
    python.args(["xtask/conda_install.py", CHANNEL]).env("PYTHONPATH", library);
    Ok(python)
}
