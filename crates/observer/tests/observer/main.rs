//! Integration tests of the observer: its metrics, its storage inventory and the running process.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "../many_jobs/mod.rs"]
mod many_jobs;
mod metrics;
#[path = "../printed/mod.rs"]
mod printed;
mod process;
mod ranking;
mod storage;
mod zfs_server;
