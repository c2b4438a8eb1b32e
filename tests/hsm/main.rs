//! The whole HSM system as real processes: the embedded Lustre, the daemon, movers and the command line.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod adoption;
mod alerts;
mod api;
mod cancelled_restores;
mod captured;
mod copy_audit;
mod copytools;
mod data_safety;
mod defects;
mod doctor;
mod events;
mod failover;
mod fair;
mod forgotten;
mod guards;
mod handover;
mod hostile;
mod lists;
mod mdt;
mod mdt_calls;
mod mover_clients;
mod observers;
mod openapi;
mod ops;
mod redirected_archives;
mod redis;
mod registration;
mod restore_ahead;
mod rows;
mod rows_redis;
#[path = "../compatibility/samples.rs"]
mod samples;
mod stored_formats;
mod tape;
mod users;
