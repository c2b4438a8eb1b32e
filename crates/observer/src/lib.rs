//! What a Lustre server says of itself: its targets, clients, jobs, network, storage and cluster, as metrics for Prometheus
//! and as JSON.
//!
//! A file of Lustre's may never answer. So the process that listens ([`server`]) opens none: for each [`sources::Source`] it
//! starts a child ([`reader`]) that reads and ends, and gives what it read last, with its age. A child that hangs costs the
//! figures of its source, and no second one is started beside it. Each of the [`plugins`] is one more source.
//!
//! The metrics have the names and labels of lustrefs-exporter.

pub mod component;
pub mod formats;
pub mod metrics;
pub mod options;
pub mod parameters;
pub mod plugins;
pub mod reader;
pub mod server;
pub mod sources;
