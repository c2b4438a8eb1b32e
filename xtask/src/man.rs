//! Regenerates the sections of the man pages that come from the programs' clap definitions.
//!
//! The generator is the test that checks those sections (`tests/docs/manuals.rs`), so that xtask itself does not
//! depend on the programs.

use crate::Result;
use crate::process::{CommandExt, cargo};

pub fn run() -> Result {
    // `--workspace` selects the same features as `cargo xtask test`, so both reuse the same build.
    cargo("test --workspace --test docs manuals::generated_sections")
        .env("COORDINATOOL_UPDATE_MAN", "1")
        .run()
}
