//! Integration tests that run the preload library inside real copytool processes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod archive_mounts;
mod descriptors;
mod hostile;
mod real_processes;
mod rig;
mod secure;
mod stress;
mod unregistering;
