//! Runs the store-dependent tests of `rows` unchanged against a real redis server.
#![allow(clippy::duplicate_mod, reason = "the same tests are compiled once for each store")]

#[path = "../rows/archive_ids.rs"]
mod archive_ids;
#[path = "../rows/common.rs"]
mod common;
#[path = "../rows/data.rs"]
mod data;
#[path = "../rows/restarts.rs"]
mod restarts;
mod store;
#[path = "../rows/transfers.rs"]
mod transfers;

use common::{MOVER_1, MOVER_2, requeue_active_requests, steps};
