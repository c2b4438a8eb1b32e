//! Runs a few seeds of each simulator. `cargo xtask sim --full` runs many more.

mod hsm;
mod short_runs;
