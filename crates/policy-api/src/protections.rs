//! Conditions of a policy that are meant to protect files, but match none.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EmptyProtection {
    /// The name of the rule. There is none for `exclude`.
    pub rule: Option<String>,
    /// The comparison that matches no file.
    pub condition: String,
    pub cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "EmptyProtectionCause")]
pub enum Cause {
    #[error("{0:?} does not exist; correct the path, or create it")]
    MissingPath(String),
    #[error("{0:?} is a symbolic link, and rules see only real paths; use the path that `realpath` prints")]
    SymbolicLink(String),
    #[error("the pool does not exist or has no OSTs; see `lfs pool_list`")]
    MissingPool,
}

impl std::fmt::Display for EmptyProtection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.rule {
            Some(rule) => write!(f, "rule `{rule}`: ")?,
            None => write!(f, "exclude: ")?,
        }
        write!(f, "`{}` protects nothing, because {}", self.condition, self.cause)
    }
}
