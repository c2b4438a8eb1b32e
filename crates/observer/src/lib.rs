//! Exports the state of a Lustre server (targets, clients, jobs, network, storage and Pacemaker cluster) as
//! Prometheus metrics and as JSON.
//!
//! A read of a Lustre parameter file can block forever, so the HTTP process ([`server`]) never opens one. For
//! each [`sources::Source`] it starts a child process ([`reader`]) that reads the source once and exits. The
//! server returns the latest reading together with its age. If a child hangs, only the metrics of its source
//! are lost, and no second child is started for that source. Each of the storage [`plugins`] is an additional
//! source, and so are the faults in the kernel's [`logs`] and the optional [`probe`] of a client.
//!
//! The HSM lists of the MDTs are too long to store, so they are read on demand and streamed ([`hsm_stream`]).
//!
//! The metric names and labels are the same as in lustrefs-exporter.

#![warn(unreachable_pub)]

mod baseline_file;
pub mod component;
pub mod formats;
pub mod hsm_lists;
pub mod hsm_stream;
pub mod logs;
pub mod metrics;
pub mod options;
pub mod parameters;
pub mod plugins;
pub mod probe;
pub mod ranking;
pub mod reader;
pub mod server;
pub mod sources;
