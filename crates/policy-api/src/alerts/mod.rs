//! The alerts of the policy engine. `docs/policy/alerts.md` lists them.

mod action;
mod json;

use coordinatool_alert::{self as alert, AlertId, alert_kinds};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::action::SuggestedAction;
pub use self::json::{Severity, StatusAlert};

pub type PolicyAlert = alert::Alert<AlertKind, SuggestedAction>;

alert_kinds! {
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
    pub enum AlertKind {
        UnarchivedData = "unarchived_data";
        ChangelogGap = "changelog_gap";
        ChangelogUserLost = "changelog_user_lost";
        ChangelogSilent = "changelog_silent";
        ChangelogMask = "changelog_mask";
        ChangelogStalled = "changelog_stalled";
        IndexBehind = "index_behind";
        UnreadableFiles = "unreadable_files";
        RunFailed = "run_failed";
        RuleBlocked = "rule_blocked";
        WatermarkUnreachable = "watermark_unreachable";
        WatermarkRuleInactive = "watermark_rule_inactive";
        SpaceNotFreed = "space_not_freed";
        ClockJump = "clock_jump";
        WorkerFailed = "worker_failed";
        WorkerHung = "worker_hung";
        JournalFailed = "journal_failed";
        ReloadFailed = "reload_failed";
        RulesInvalid = "rules_invalid";
        EmptyProtection = "empty_protection";
        CatalogOverdue = "catalog_overdue";
        PurgeListFailed = "purge_list_failed";
        QuarantineFailed = "quarantine_failed";
        QuarantineNotEmptied = "quarantine_not_emptied";
        UnpurgeableFiles = "unpurgeable_files";
        RuleBehind = "rule_behind";
        PurgeOwnerUnknown = "purge_owner_unknown";
    }
    /// An alert kind that only a newer version knows.
    else Unknown = "unknown";
}

impl AlertKind {
    fn id(self, subject: &str) -> AlertId {
        AlertId::new(self.name(), subject)
    }

    /// Creates a warning of this kind. Its start time is set later.
    pub fn warning(
        self,
        subject: &str,
        text: String,
        suggested_action: Option<SuggestedAction>,
    ) -> PolicyAlert {
        PolicyAlert {
            id: self.id(subject),
            kind: self,
            severity: alert::Severity::Warning,
            subject: subject.to_owned(),
            started_ms: 0,
            text,
            suggested_action,
        }
    }

    /// Like [`Self::warning`], for a critical alert.
    pub fn critical(
        self,
        subject: &str,
        text: String,
        suggested_action: Option<SuggestedAction>,
    ) -> PolicyAlert {
        PolicyAlert { severity: alert::Severity::Critical, ..self.warning(subject, text, suggested_action) }
    }
}

/// Writes the name that the kind has in JSON.
impl std::fmt::Display for AlertKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.name())
    }
}
