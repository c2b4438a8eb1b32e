//! The manager's engine: a pure machine that keeps each group running on exactly one host.
//!
//! It is level-triggered: every event only updates what is known, and each group that this concerns is then looked at as a
//! whole (`groups`, `steps`) to find the next orders. There are no scripts that could be left half done, and nothing is forgotten.
//! Whether a resource may be started is decided in one place, `proofs`.

mod alerts;
mod candidates;
mod check;
mod clock;
mod clones;
mod colocation;
mod commands;
pub mod commit_gate;
mod consequences;
mod departures;
mod devices;
mod eligibility;
mod epochs;
pub mod event;
mod failover;
mod failures;
mod fences;
mod file_systems;
mod floating;
mod goals;
mod groups;
mod hosts;
mod interrupted_moves;
mod jobs;
mod knowledge;
mod leases;
mod links;
mod machine;
mod monitors;
mod orders;
mod pauses;
mod placement;
mod predecessors;
mod processes;
mod proofs;
mod queries;
mod reload;
mod same_storage;
mod service_nodes;
mod status;
mod steps;
mod succession;
mod timers;
mod unique;

#[cfg(test)]
mod tests;

pub use commit_gate::{CommitGate, Released};
pub use event::{ConnectError, Effect, Effects, Event, LATE, LostState, Start};
pub use machine::Engine;
