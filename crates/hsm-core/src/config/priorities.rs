//! Configuration of priorities and fair share.

use std::time::Duration;

use coordinatool_hsm_protocol::action::Kind;

/// The priority class of a request, from most to least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Priority {
    /// A restore for which a process is blocked: `HSM_REQ_BLOCKING` in `hal_flags` (Lustre 2.17).
    Blocked,
    /// Any other restore.
    Restore,
    /// A restore that is part of a bulk operation.
    Bulk,
    /// A remove.
    Remove,
    /// An archive.
    Archive,
}

/// The number of priority classes.
pub(crate) const PRIORITIES: usize = 5;

/// All priority classes, the most urgent first.
pub(crate) const ALL_PRIORITIES: [Priority; PRIORITIES] =
    [Priority::Blocked, Priority::Restore, Priority::Bulk, Priority::Remove, Priority::Archive];

impl Priority {
    /// Returns the default priority class for a kind of request.
    pub(crate) fn of(kind: Kind) -> Self {
        match kind {
            Kind::Restore => Self::Restore,
            Kind::Remove => Self::Remove,
            Kind::Archive => Self::Archive,
        }
    }

    /// Returns the priority classes that requests of this kind can have.
    pub(crate) fn all_of(kind: Kind) -> impl Iterator<Item = Self> {
        let by_priority: &[Self] = match kind {
            Kind::Restore => &[Self::Blocked, Self::Restore, Self::Bulk],
            Kind::Remove => &[Self::Remove],
            Kind::Archive => &[Self::Archive],
        };
        by_priority.iter().copied()
    }

    pub(crate) fn index(self) -> usize {
        self as usize
    }

    /// Parses the name that the configuration uses for a priority class.
    pub fn from_name(name: &str) -> Option<Self> {
        ALL_PRIORITIES.into_iter().find(|priority| priority.name() == name)
    }

    /// Returns the name that the configuration uses.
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

/// The settings that `priorities on` enables. Without it, all restores have the same priority, as in the C
/// coordinatool 0.4.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Priorities {
    /// An ordinary restore is queued as if it had arrived this much later than a restore that blocks a
    /// process (`ageing_restore_ms`).
    pub restore: Duration,
    /// A bulk restore is queued as if it had arrived this much later than a restore that blocks a process
    /// (`ageing_bulk_ms`).
    pub bulk: Duration,
    /// Treat a restore without data as one that blocks a process (`blocked_without_data`). Before Lustre
    /// 2.17, this is the only way to distinguish a read from an `lfs hsm_restore`.
    pub blocked_without_data: bool,
    /// A new restore counts as bulk if its share already has this many restores (`bulk_restores`); 0 disables
    /// the rule.
    pub bulk_restores: u32,
    /// A restore with this hint counts as bulk (`bulk_hint NAME=VALUE`).
    pub bulk_hint: Option<String>,
    /// The minimum percentage of dispatches that each priority class gets while it has queued requests
    /// (`priority_weight`).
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

/// The attribute that groups requests into shares (`fair_share`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareBy {
    /// The file's user.
    User,
    /// The file's group.
    Group,
    /// The file's project.
    Project,
    /// The job that created the file (extended attribute `user.job`, Lustre 2.16).
    Job,
    /// The value of this hint in the request's data. This needs no file lookup.
    Hint(String),
}
