//! Runs a few seeds of each simulator. `cargo xtask sim --full` runs many more.

mod archive;
mod hsm;
mod short_runs;
