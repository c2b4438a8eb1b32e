//! One test with real processes for each guarantee, and for each connection between two programs.
//!
//! `tests/run.sh` and `cargo test --workspace` run these tests, so they must pass for an ordinary user who has only
//! Rust and a C compiler. Any other test with real processes belongs to an area.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod c_protocol;
mod copytool;
mod daemon;
mod ha;
mod mover;
mod policy;
mod tls;
mod web;
