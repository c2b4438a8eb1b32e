//! The observer: its metrics, its storage inventory and the process.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod figures;
#[path = "../printed/mod.rs"]
mod printed;
mod process;
mod storage;
