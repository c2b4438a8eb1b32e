//! `cargo xtask sysroot`: provides the C library of RHEL 8, for building and running programs that must work there.

use std::fs;
use std::os::unix::fs::symlink;

use crate::{Result, conda, workspace};

/// Installs the libraries, and links them as `target/rhel8/sysroot`.
pub fn run() -> Result {
    let architecture = std::env::consts::ARCH;
    let package = match architecture {
        "x86_64" => "sysroot_linux-64".to_owned(),
        other => format!("sysroot_linux-{other}"),
    };
    let sysroot =
        conda::install_libraries(&package, "2.28")?.join(format!("{architecture}-conda-linux-gnu/sysroot"));

    // The sysroot lacks libgcc, and the host's libgcc needs a newer glibc.
    let libgcc = conda::install_libraries("libgcc", "15.2.0")?.join("lib/libgcc_s.so.1");
    fs::copy(libgcc, sysroot.join("lib64/libgcc_s.so.1"))?;

    let directory = workspace::target_directory().join("rhel8");
    let link = directory.join("sysroot");
    fs::create_dir_all(directory)?;
    if link.symlink_metadata().is_ok() {
        fs::remove_file(&link)?;
    }
    Ok(symlink(sysroot.canonicalize()?, link)?)
}
