//! The kinds of names that the shell can complete, and the timeout and types that all name lookups use.

use std::collections::BTreeMap;
use std::time::Duration;

/// Short, because the user is waiting at the prompt.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// The option values that have already been typed, by argument id.
pub type Given = BTreeMap<String, String>;

/// The kind of name that an argument takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A mover of the HSM daemon.
    Mover,
    /// A file system with a daemon on this host.
    FileSystem,
    /// A rule of the policy engine.
    Rule,
    /// A Lustre server.
    Host,
    /// A resource group.
    Group,
    /// A group or a resource.
    Resource,
    /// A host, group or resource.
    Object,
}

impl Kind {
    /// Returns the kind for a clap value name, such as `MOVER`.
    pub fn of(value: &str) -> Option<Self> {
        Some(match value {
            "MOVER" => Self::Mover,
            "FSNAME" => Self::FileSystem,
            "RULE" | "RULE|FILE" => Self::Rule,
            "HOST" => Self::Host,
            "GROUP" => Self::Group,
            "RESOURCE" => Self::Resource,
            "OBJECT" => Self::Object,
            _ => return None,
        })
    }
}

/// Runs a lookup. Returns `None` if it fails or times out.
pub(super) fn with_timeout<T>(work: impl Future<Output = Option<T>>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, work).await.ok().flatten() })
}
