//! Runs a few seeds of each simulator. `cargo xtask sim` runs many more.

mod ha;
mod hsm;
