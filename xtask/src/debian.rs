//! Installs the Debian packages that tests and checks need.

use std::collections::BTreeSet;
use std::path::Path;

use crate::Result;
use crate::process::{CommandExt, command, is_installed, is_root};

/// A required program, file or library, and the Debian package that provides it.
pub enum Requirement {
    Program(&'static str, &'static str),
    File(&'static str, &'static str),
    /// A shared library, given by its name up to the version number.
    Library(&'static str, &'static str),
}

impl Requirement {
    fn missing_package(&self) -> Option<&'static str> {
        let (present, package) = match *self {
            Self::Program(name, package) => (is_installed(name), package),
            Self::File(path, package) => (Path::new(path).exists(), package),
            Self::Library(name, package) => {
                let list = command("/sbin/ldconfig").arg("-p").read().unwrap_or_default();
                // Without the version, `libclang-` would also match the unrelated `libclang-cpp`.
                let has_version = |rest: &str| rest.starts_with(|next: char| next.is_ascii_digit());
                (list.split(name).skip(1).any(has_version), package)
            }
        };
        (!present).then_some(package)
    }
}

/// Returns the missing packages. Fails if some are missing and cannot be installed, which requires root on
/// Debian.
pub fn check_installable<'a>(
    requirements: impl IntoIterator<Item = &'a Requirement>,
) -> Result<Vec<&'static str>> {
    let missing: BTreeSet<&str> = requirements.into_iter().filter_map(Requirement::missing_package).collect();
    let missing = Vec::from_iter(missing);

    let can_install = is_root() && is_installed("apt-get");
    if !missing.is_empty() && !can_install {
        let names = missing.join(" ");
        return Err(format!("packages are missing; install them as root: apt-get install {names}").into());
    }
    Ok(missing)
}

/// Installs the missing packages when run as root on Debian. Otherwise, returns an error that lists them.
pub fn install<'a>(requirements: impl IntoIterator<Item = &'a Requirement>) -> Result {
    let missing = check_installable(requirements)?;
    if missing.is_empty() {
        return Ok(());
    }

    println!("Installing {} ...", missing.join(" "));
    command("apt-get").args(["-qq", "update"]).run()?;
    command("apt-get")
        .args(["-qq", "-y", "install", "--no-install-recommends"])
        .args(missing)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .read()
        .map(drop)
}
