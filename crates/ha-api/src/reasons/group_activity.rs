//! What a group is doing, for the commands and jobs that wait for it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{WaitReason, join};
use crate::ids::GroupId;
use crate::status::Phase;

/// The phase of a group, and its reasons to wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupActivity {
    pub group: GroupId,
    /// `None` if the group no longer exists.
    pub phase: Option<Phase>,
    pub reasons: Vec<WaitReason>,
}

impl fmt::Display for GroupActivity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let predicate = match self.phase {
            None => "no longer exists",
            Some(Phase::Unknown) => "is waiting for probes of its state",
            Some(Phase::Stopped) => "is stopped",
            Some(Phase::Planned) => "is waiting to start",
            Some(Phase::Starting) => "is starting",
            Some(Phase::Running) => "is running",
            Some(Phase::Partial) => "is partially running",
            Some(Phase::Stopping) => "is stopping",
            Some(Phase::Failed) => "has failed",
            Some(Phase::Frozen) => "is frozen",
        };

        write!(f, "{} {predicate}", self.group)?;
        if !self.reasons.is_empty() {
            write!(f, " ({})", join(&self.reasons, "; "))?;
        }
        Ok(())
    }
}
