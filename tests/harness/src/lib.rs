//! Runs whole systems for tests and demos: an embedded Lustre, the daemon, movers and the client as real
//! processes.
//!
//! Each test has its own directory ([`Testbed`]) and shares no address or global path, so tests can run in
//! parallel. Tests wait for conditions ([`Testbed::wait`]). They check results against the embedded MDT's
//! ledger ([`ledger`]) and the content of files, never against the daemon's counters.
//!
//! This is test code, so unexpected errors panic with an explanation.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod captured;
mod daemon;
pub mod demo;
mod directory;
mod failover_group;
mod files;
pub mod ha;
mod journal;
mod lan;
pub mod ledger;
pub mod log;
mod lustre;
mod mover;
mod munge;
mod namespaces;
pub mod native_mover;
mod network;
pub mod openapi;
mod peer;
pub mod policy;
mod postgres;
mod process;
mod programs;
mod random;
mod redis;
mod redis_group;
mod released;
pub mod resp;
pub mod s3;
mod skip;
pub mod standalone;
mod testbed;
mod wait;

pub use daemon::{Daemon, Settings, known};
pub use directory::TestDirectory;
pub use failover_group::{FailoverGroup, FailoverNode};
pub use files::{ARCHIVED, EXISTS, FileSet, RELEASED, Request, write_program};
pub use journal::Step;
pub use lan::Lan;
pub use lustre::{Ask, FSNAME, Lustre, Reader};
pub use lustre_sim::client::{Client, FileState};
pub use lustre_sim::control::{Command as Control, Faults};
pub use mover::{Gate, Mover, MoverSettings, copies, copy_path, flip_bit};
pub use munge::Munge;
pub use namespaces::rerun_in_namespaces;
pub use network::FarNetwork;
pub use peer::Peer;
pub use postgres::Postgres;
pub use process::{Process, TEST_VARIABLE, kill_processes_of, processes_of, processes_with, send};
pub use programs::{Programs, current_test_name, profile_directory, program, repository};
pub use random::{Random, seed};
pub use redis::{ASSIGNED, Backup, REQUESTS, Redis};
pub use redis_group::{RedisCertificates, RedisGroup, RedisGroupSettings, RedisMember, RedisNode};
pub use released::ReleasedSample;
pub use rustix::process::Signal;
pub use serde_json::{Value, json};
pub use skip::skip;
pub use testbed::{Testbed, TestbedSettings};
pub use wait::{poll, wait_limit};
