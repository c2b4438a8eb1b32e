//! The kinds of HSM alerts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The condition that an alert reports. The subject is empty unless a variant names one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlertKind {
    /// Some released files have no copy in the archive.
    CopyMissing,
    /// For some released files, no mover has found a copy so far, but not all movers could be tried.
    CopyNotFound,
    /// An operator has locked dispatch.
    Locked,
    /// A hold suspends dispatch. The subject is the name of the hold.
    Held,
    /// The store is full.
    StoreFull,
    /// The store is so slow that the daemon has stopped reading from peers.
    StoreBehind,
    /// Changes are buffered on disk, because redis does not accept them.
    StoreTrouble,
    /// A redis setting can cause the loss of acknowledged writes.
    StoreSettings,
    /// Records in the store could not be read at startup.
    StoreSetAside,
    /// No usable mover serves the archive of waiting requests. The subject is `ACTION ARCHIVE_ID`.
    NoMover,
    /// The movers to which requests are restricted are not connected. The subject is
    /// `ACTION ARCHIVE_ID MOVER,...`.
    Stranded,
    /// Movers cannot write to an archive. The subject is the archive id.
    ArchivePaused,
    /// A mover reports that a destination is unavailable. The subject is `MOVER LOCATION`.
    ArchiveUnavailable,
    /// Restores wait because the daily limit of recalls from cold storage is reached.
    RecallLimit,
    /// A setting of an MDT may prevent the delivery of requests.
    MdtSettings,
    /// The MDTs have requests that they have not delivered.
    WaitingAtMdts,
    /// Requests are not dispatched, because their MDT may have forgotten them.
    Doubtful,
    /// Failed requests will not be retried automatically.
    Failed,
    /// The daemon has reported the completion of requests, and an MDT has not accepted these reports yet.
    PendingEnds,
    /// A copytool was refused, because its id is in use. The subject is that id.
    Refused,
    /// A disconnected mover has requests. The subject is the mover.
    MoverAway,
    /// A connected mover has stopped renewing its lease. The subject is the mover.
    MoverUnresponsive,
    /// A mover is in quarantine. The subject is the mover.
    Quarantined,
    /// An operator has drained a mover. The subject is the mover.
    Drained,
    /// The daemon is not registered as a copytool.
    NotRegistered,
    /// An MDT's coordinator is stopped. The subject is the MDT.
    CoordinatorStopped,
    /// A second daemon for the file system was refused. The subject is its host.
    SecondDaemon,
    /// The protection against a second daemon is not active.
    Unguarded,
    /// Requests that were sent to the previous daemon may be stuck. The subject is that daemon's host.
    TakeoverUnreconciled,
    /// The previous daemon is still registered as a copytool. The subject is its host.
    PredecessorRegistered,
    /// A reconciliation found requests that it could not adopt.
    RequestsNotAdopted,
    /// No reachable observer serves an MDT. The subject is the MDT.
    MdtNotObserved,
    /// The last reconciliation failed.
    ReconcileFailed,
    /// `failover` is on, but the daemon cannot read the MDTs' request lists.
    FailoverWithoutLists,
    /// No daemon of the failover group is active.
    NoActiveDaemon,
    /// A standby cannot take over. The subject is its name.
    StandbyUnhealthy,
    /// No healthy standby is left.
    NoStandby,
    /// A kind that a newer daemon has sent.
    #[serde(untagged)]
    Other(String),
}

impl AlertKind {
    /// Returns the kind's name in JSON.
    pub fn name(&self) -> &str {
        match self {
            Self::CopyMissing => "copy_missing",
            Self::CopyNotFound => "copy_not_found",
            Self::Locked => "locked",
            Self::Held => "held",
            Self::StoreFull => "store_full",
            Self::StoreBehind => "store_behind",
            Self::StoreTrouble => "store_trouble",
            Self::StoreSettings => "store_settings",
            Self::StoreSetAside => "store_set_aside",
            Self::NoMover => "no_mover",
            Self::Stranded => "stranded",
            Self::ArchivePaused => "archive_paused",
            Self::ArchiveUnavailable => "archive_unavailable",
            Self::RecallLimit => "recall_limit",
            Self::MdtSettings => "mdt_settings",
            Self::WaitingAtMdts => "waiting_at_mdts",
            Self::Doubtful => "doubtful",
            Self::Failed => "failed",
            Self::PendingEnds => "pending_ends",
            Self::Refused => "refused",
            Self::MoverAway => "mover_away",
            Self::MoverUnresponsive => "mover_unresponsive",
            Self::Quarantined => "quarantined",
            Self::Drained => "drained",
            Self::NotRegistered => "not_registered",
            Self::CoordinatorStopped => "coordinator_stopped",
            Self::SecondDaemon => "second_daemon",
            Self::Unguarded => "unguarded",
            Self::TakeoverUnreconciled => "takeover_unreconciled",
            Self::PredecessorRegistered => "predecessor_registered",
            Self::RequestsNotAdopted => "requests_not_adopted",
            Self::MdtNotObserved => "mdt_not_observed",
            Self::ReconcileFailed => "reconcile_failed",
            Self::FailoverWithoutLists => "failover_without_lists",
            Self::NoActiveDaemon => "no_active_daemon",
            Self::StandbyUnhealthy => "standby_unhealthy",
            Self::NoStandby => "no_standby",

            Self::Other(name) => name,
        }
    }

    /// Returns the kind with this name in JSON.
    pub fn from_name(name: &str) -> Self {
        Self::deserialize(&serde_json::Value::from(name)).unwrap_or_else(|_| Self::Other(name.to_owned()))
    }
}
