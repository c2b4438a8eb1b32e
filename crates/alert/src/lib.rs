//! The alert type that the HSM daemon, the HA manager, the policy engine and the web UI share.
//!
//! Each service has its own enum of kinds and of suggested actions. A client that handles the alerts of all
//! services reads them as `Alert<String, serde_json::Value>`.
//!
//! For compatibility, a service adds the fields of its older alert format to the same JSON object. One of
//! them is `severity`, whose values differ between the services. The common severity is therefore called
//! `level` in JSON.
//!
//! [`alert_kinds!`] declares the kinds of a service. [`notices`] decides when a [`receiver`] is notified. The
//! crate is pure: `coordinatool-notify` delivers the notifications.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod kinds;
pub mod notices;
pub mod receiver;

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A condition that needs an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Alert<Kind, Action> {
    pub id: AlertId,
    pub kind: Kind,
    #[serde(rename = "level")]
    pub severity: Severity,
    /// The affected object, such as a host, a mover or a rule. Empty if the alert concerns the whole service.
    pub subject: String,
    /// When the condition began or was first seen, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The problem and its consequence, for people. It can change while the alert lasts.
    pub text: String,
    /// What fixes the problem or shows more about it. Its `Display` is a command line.
    pub suggested_action: Option<Action>,
}

/// Identifies an alert of one service for as long as it lasts, even if its text or severity changes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct AlertId(String);

impl AlertId {
    /// Creates the id `KIND/SUBJECT`. `kind` is the name that the alert's kind has in JSON.
    pub fn new(kind: &str, subject: &str) -> Self {
        Self(format!("{kind}/{subject}"))
    }

    /// Appends `detail` to the id, to distinguish several alerts with the same kind and subject.
    #[must_use]
    pub fn with_detail(self, detail: &str) -> Self {
        Self(format!("{}/{detail}", self.0))
    }

    /// Adds a number to each id that equals an earlier one, so that no alert hides another.
    pub fn make_unique<'a>(ids: impl Iterator<Item = &'a mut Self>) {
        let mut counts: BTreeMap<Self, usize> = BTreeMap::new();
        for id in ids {
            let count = counts.entry(id.clone()).or_default();
            *count += 1;
            if *count > 1 {
                *id = id.clone().with_detail(&format!("#{count}"));
            }
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for AlertId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// How urgent an alert is. The most urgent sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Users are affected, or data is at risk.
    Critical,
    /// The service is degraded, or will fail unless somebody acts.
    Warning,
}
