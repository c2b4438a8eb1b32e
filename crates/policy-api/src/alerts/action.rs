//! The commands that alerts suggest.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A command that fixes the cause of an alert or shows more about it. `Display` gives its command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SuggestedAction {
    ShowHsmStatus,
    CheckPolicy,
    CheckServers,
    CheckMdts,
    CheckClock,
    /// To be run on the MDT's server.
    ListChangelogUsers {
        mdt: String,
    },
    /// To be run on the MGS.
    AddChangelogTypes {
        mdt: String,
        types: Vec<String>,
    },
    ExplainFile {
        fid: String,
    },
    PreviewPolicy,
    RunRule {
        rule: String,
    },
    ResumeRule {
        rule: String,
    },
    ResumeAllRules,
    /// An unknown action from a newer version is also read as this one.
    #[serde(other)]
    ShowPolicyStatus,
}

impl fmt::Display for SuggestedAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShowHsmStatus => f.write_str("ctool status"),
            Self::CheckPolicy => f.write_str("ctool policy check"),
            Self::CheckServers => f.write_str("lfs check servers"),
            Self::CheckMdts => f.write_str("lfs check mdts"),
            Self::CheckClock => f.write_str("timedatectl"),
            Self::ListChangelogUsers { mdt } => write!(f, "lctl get_param mdd.{mdt}.changelog_users"),
            Self::AddChangelogTypes { mdt, types } => {
                write!(f, "lctl set_param -P mdd.{mdt}.changelog_mask='+{}'", types.join(" +"))
            }
            Self::ExplainFile { fid } => write!(f, "ctool policy explain '{fid}'"),
            Self::PreviewPolicy => f.write_str("ctool policy preview"),
            Self::RunRule { rule } => write!(f, "ctool policy run {rule}"),
            Self::ResumeRule { rule } => write!(f, "ctool policy resume {rule}"),
            Self::ResumeAllRules => f.write_str("ctool policy resume"),
            Self::ShowPolicyStatus => f.write_str("ctool policy status"),
        }
    }
}
