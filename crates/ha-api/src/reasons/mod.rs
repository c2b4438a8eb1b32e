//! Why a group waits, why a host cannot run it, why a host is or is not fenced, and why a job waits or
//! has failed.
//!
//! The engine decides from these types. Their `Display` gives the text for operators. The names of the
//! variants and fields are part of the API: add new ones, but never rename or reuse one. Each enum has a
//! variant `Unknown` for the reasons of a newer manager.

mod fencing;
mod group_activity;
mod job_failure;
mod job_wait;
mod obstacle;
mod wait;

use std::fmt;

pub use fencing::{FenceBlocker, FenceReason, FenceWait, WidespreadOutage};
pub use group_activity::GroupActivity;
pub use job_failure::JobFailure;
pub use job_wait::{JobWait, TaskObstacle};
pub use obstacle::{Exhaustion, MAX_LISTED, Obstacle, describe_obstacles};
pub use wait::{DrainProgress, WaitReason};

use crate::suggestion::SuggestedCommand;

/// The text of each variant `Unknown`.
const UNKNOWN_REASON: &str = "a reason from a newer manager, which this version cannot show";

/// Renders each item, and joins the texts with `separator`.
pub fn join(items: &[impl fmt::Display], separator: &str) -> String {
    let texts: Vec<String> = items.iter().map(ToString::to_string).collect();
    texts.join(separator)
}

/// Ends a sentence with the instruction to run `command`, if there is one.
fn write_instruction(f: &mut fmt::Formatter<'_>, command: Option<&SuggestedCommand>) -> fmt::Result {
    match command {
        Some(command) => write!(f, "; run `{command}`"),
        None => Ok(()),
    }
}

/// Formats a number of running HSM requests for a message.
pub fn running_requests(count: u64) -> String {
    if count == 1 { "1 running request".to_owned() } else { format!("{count} running requests") }
}
