//! Commands that change a whole file system or site.
//!
//! A command has *jobs*, one per affected target or host. A job describes a goal. The engine compares the
//! goal with the current state and sends the next *step*, which is an operation on a server ([`task`]). After
//! a crash, a command therefore resumes from the actual state.

pub mod job;
pub mod order;
pub mod plan;
pub mod task;
