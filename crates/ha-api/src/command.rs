//! The results of an operator's commands.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::CommandId;

/// The reply to an accepted request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Accepted {
    /// The id of the new command, or `None` for a dry run.
    pub command: Option<CommandId>,
    /// Descriptions of the actions that the command will cause, in order.
    pub consequences: Vec<String>,
}

/// The progress of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum Progress {
    Running {
        /// The command's current activity, or the condition that it is waiting for.
        doing: String,
    },
    /// The command succeeded.
    Done {
        /// A description of the result, or the fixed value `done` if there is nothing more to report.
        result: String,
    },
    Failed {
        reason: String,
    },
}

impl Progress {
    /// The `result` of a command that has succeeded and has nothing more to report. Clients compare with this
    /// value, so it is part of the API and must not change.
    pub const PLAIN_RESULT: &str = "done";

    /// Returns the progress of a command that has succeeded and has nothing more to report.
    pub fn plain_success() -> Self {
        Self::Done { result: Self::PLAIN_RESULT.to_owned() }
    }

    /// Returns whether the `result` of [`Self::Done`] tells more than that the command has succeeded.
    pub fn has_details(result: &str) -> bool {
        !result.is_empty() && result != Self::PLAIN_RESULT
    }
}
