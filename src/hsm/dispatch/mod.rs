//! What goes to which mover next: queues, priorities, fair share, batches, tapes, limits and host mapping.

pub(super) mod attributes;
pub(super) mod batches;
pub mod bucket;
mod choice;
pub(super) mod fair_share;
pub(super) mod host_mapping;
pub mod limits;
pub(super) mod locations;
pub(super) mod no_eligible_mover;
pub mod paused_archives;
pub(super) mod priorities;
pub(super) mod queues;
mod reclassify;
mod run_queues;
mod schedule;
pub(super) mod tapes;
