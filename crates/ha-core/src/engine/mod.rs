//! The manager's engine: a pure state machine that keeps each resource group running on exactly one host.
//!
//! The code has three layers, and each uses only the layers listed before it:
//!
//! 1. `parts/` has the state, and every transition of it. A part changes only itself.
//! 2. `view/` has decisions and reports: start rule, fencing policy, liveness, placement, status and alerts.
//!    It changes nothing.
//! 3. All other modules are event handlers on [`Engine`]. They change the state through its transitions, set
//!    timers and produce effects. `commands/` first plans each command on the view.
//!
//! The engine is level-triggered. An event updates the state and marks the affected groups. Each
//! marked group is then reconciled as a whole (`groups`, `steps`) to find its next operations, so no sequence
//! of steps can be left half done.
//!
//! To audit safety, read `view/proofs.rs`, `view/fence_policy.rs` and `view/fence_trust.rs`, then the transitions
//! that feed them: `parts/resources/observations.rs` and `parts/hosts/power.rs`.

mod absent_hosts;
mod addresses;
mod candidates;
mod check;
mod clock;
mod clones;
mod commands;
pub mod commit_gate;
mod consequences;
mod departures;
mod earlier_stops;
mod eligibility;
mod epochs;
pub mod event;
mod failures;
mod fences;
mod floating;
mod goals;
mod groups;
mod hosts;
mod hsm;
mod input;
mod interrupted_moves;
mod jobs;
mod links;
mod machine;
mod merge;
mod monitors;
mod multi_mount;
mod operations;
mod parts;
mod pauses;
mod predecessors;
mod processes;
mod queries;
mod reload;
mod renames;
mod reports;
mod same_storage;
mod service_nodes;
mod shared;
mod starts;
mod steps;
mod stops;
mod succession;
mod timers;
mod unconfigured_targets;
mod unintended_stops;
mod view;

#[cfg(test)]
mod tests;

pub use commit_gate::{CommitGate, Released};
pub use event::{ConnectError, Effect, Effects, Event, LATE, LostState, Start};
pub use input::{AgentQuery, EngineInput};
pub use machine::Engine;
pub(crate) use merge::merge_decisions;
