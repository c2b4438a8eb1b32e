//! Commands that change a file system, or a site, as a whole.
//!
//! A command has *jobs*, one for each target or host that it concerns. A job says what shall be; the engine looks at how things
//! are and orders the next *step*, an operation on a server ([`task`]). So a command goes on after any crash where the world is.

pub mod job;
pub mod order;
pub mod plan;
pub mod status;
pub mod task;
