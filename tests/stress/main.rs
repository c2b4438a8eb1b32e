//! Tests that keep all processors busy. They are the long job `stress`.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod hsm_failover;
mod hsm_kill;
mod mover_faults;
