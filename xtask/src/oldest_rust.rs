//! `cargo xtask oldest-rust`: the workspace must compile with the `rust-version` of its manifest.

use crate::process::{CommandExt, command};
use crate::test::areas;
use crate::{Result, conda, workspace};

/// The `rust-version` of the workspace, with the patch level that conda-forge's package needs.
const VERSION: &str = concat!(env!("CARGO_PKG_RUST_VERSION"), ".0");

pub fn run() -> Result {
    // This toolchain stays in the build directory, and works on a machine without rustup.
    let programs = conda::install_libraries("rust", VERSION)?.join("bin");
    let rustc = programs.join("rustc");
    command(&rustc).arg("--version").run()?;

    for targets in areas::every_target() {
        command(programs.join("cargo"))
            .args(["check", "--locked", "--workspace"])
            .args(targets)
            .env("RUSTC", &rustc)
            .env("CARGO_TARGET_DIR", workspace::target_directory().join("oldest-rust"))
            .run()?;
    }
    Ok(())
}
