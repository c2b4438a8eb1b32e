//! Tests that keep all processors busy. `cargo xtask test` runs them apart from timing-sensitive tests.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod ha_init;
mod hsm_failover;
mod hsm_hostile;
mod hsm_kill;
mod mover_faults;
