//! Which requests are more urgent than others, and whose take turns.

use std::time::Duration;

use coordinatool_hsm_protocol::action::Kind;

/// How urgent a request is, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Priority {
    /// A restore for which a process is blocked: `HSM_REQ_BLOCKING` in `hal_flags` (Lustre 2.17).
    Blocked,
    /// Any other restore.
    Restore,
    /// A restore of many.
    Bulk,
    /// A remove.
    Remove,
    /// An archive.
    Archive,
}

/// How many priority classes there are.
pub(crate) const PRIORITIES: usize = 5;

/// All priority classes, the most urgent first.
pub(crate) const ALL_PRIORITIES: [Priority; PRIORITIES] =
    [Priority::Blocked, Priority::Restore, Priority::Bulk, Priority::Remove, Priority::Archive];

impl Priority {
    /// The priority class of requests of which nothing more is known.
    pub(crate) fn of(kind: Kind) -> Self {
        match kind {
            Kind::Restore => Self::Restore,
            Kind::Remove => Self::Remove,
            Kind::Archive => Self::Archive,
        }
    }

    /// The priority classes of requests of one kind.
    pub(crate) fn all_of(kind: Kind) -> impl Iterator<Item = Self> {
        let by_priority: &[Self] = match kind {
            Kind::Restore => &[Self::Blocked, Self::Restore, Self::Bulk],
            Kind::Remove => &[Self::Remove],
            Kind::Archive => &[Self::Archive],
        };
        by_priority.iter().copied()
    }

    pub(crate) fn at(self) -> usize {
        self as usize
    }

    /// The priority class of this name in the configuration.
    pub fn from_name(name: &str) -> Option<Self> {
        ALL_PRIORITIES.into_iter().find(|priority| priority.name() == name)
    }

    /// Its name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::Restore => "restore",
            Self::Bulk => "bulk",
            Self::Remove => "remove",
            Self::Archive => "archive",
        }
    }
}

/// `priorities on` and what goes with it. Without, all restores are alike (C 0.4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Priorities {
    /// How much later a restore is due than one for which somebody is blocked (`ageing_restore_ms`).
    pub restore: Duration,
    /// The same for a restore of many (`ageing_bulk_ms`).
    pub bulk: Duration,
    /// A restore without data counts as one for which a process is blocked (`blocked_without_data`): before Lustre 2.17
    /// nothing else tells a read from an `lfs hsm_restore`.
    pub blocked_without_data: bool,
    /// A restore is one of many when its share has this many already (`bulk_restores`); 0 for never.
    pub bulk_restores: u32,
    /// A restore with this hint is one of many (`bulk_hint NAME=VALUE`).
    pub bulk_hint: Option<String>,
    /// Requests of a hundred that a priority class gets at least while it has any (`priority_weight`).
    pub weights: [u32; PRIORITIES],
}

impl Default for Priorities {
    fn default() -> Self {
        Self {
            restore: Duration::from_secs(60),
            bulk: Duration::from_secs(300),
            blocked_without_data: false,
            bulk_restores: 0,
            bulk_hint: None,
            weights: [0; PRIORITIES],
        }
    }
}

/// What makes requests one share (`fair_share`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareBy {
    /// The file's user.
    User,
    /// The file's group.
    Group,
    /// The file's project.
    Project,
    /// The job that made the file (extended attribute `user.job`, Lustre 2.16).
    Job,
    /// The value of this hint in the request's data, which needs no look at the file.
    Hint(String),
}
