//! The kinds of HSM alerts.

use coordinatool_alert::alert_kinds;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

alert_kinds! {
    /// The condition that an alert reports. The subject is empty unless a variant names one.
    #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
    pub enum AlertKind {
        /// Some released files have no copy in the archive.
        CopyMissing = "copy_missing";
        /// For some released files, no mover has found a copy so far, but not all movers could be tried.
        CopyNotFound = "copy_not_found";
        /// An operator has locked dispatch.
        Locked = "locked";
        /// A hold suspends dispatch. The subject is the name of the hold.
        Held = "held";
        /// The store is full.
        StoreFull = "store_full";
        /// The store is so slow that the daemon has stopped reading from peers.
        StoreBehind = "store_behind";
        /// Changes are buffered on disk, because redis does not accept them.
        StoreTrouble = "store_trouble";
        /// A redis setting can cause the loss of acknowledged writes, or a replica or a Sentinel is missing.
        StoreSettings = "store_settings";
        /// Records in the store could not be read at startup.
        StoreSetAside = "store_set_aside";
        /// No usable mover serves the archive of waiting requests. The subject is `ACTION ARCHIVE_ID`.
        NoMover = "no_mover";
        /// The movers to which requests are restricted are not connected. The subject is
        /// `ACTION ARCHIVE_ID MOVER,...`.
        Stranded = "stranded";
        /// Movers cannot write to an archive. The subject is the archive id.
        ArchivePaused = "archive_paused";
        /// A mover reports that a destination is unavailable. The subject is `MOVER LOCATION`.
        ArchiveUnavailable = "archive_unavailable";
        /// Restores wait because the daily limit of recalls from cold storage is reached.
        RecallLimit = "recall_limit";
        /// Restores have taken longer than the MDT's `active_request_timeout`, and do not wait for a recall.
        RestoreOverdue = "restore_overdue";
        /// A mover has completed none of its archive or remove requests for the MDT's `active_request_timeout`.
        /// The subject is `MOVER ACTION`.
        MoverStuck = "mover_stuck";
        /// A mover serves an archive id that the daemon has not registered. The subject is the archive id.
        ArchiveNotRegistered = "archive_not_registered";
        /// A setting of an MDT may prevent the delivery of requests.
        MdtSettings = "mdt_settings";
        /// The MDTs have requests that they have not delivered.
        WaitingAtMdts = "waiting_at_mdts";
        /// Requests are not dispatched, because their MDT may have forgotten them.
        Doubtful = "doubtful";
        /// Failed requests will not be retried automatically.
        Failed = "failed";
        /// The daemon has reported the completion of requests, and an MDT has not accepted these reports yet.
        PendingEnds = "pending_ends";
        /// A copytool was refused, because its id is in use. The subject is that id.
        Refused = "refused";
        /// A disconnected mover has requests. The subject is the mover.
        MoverAway = "mover_away";
        /// A connected mover has stopped renewing its lease. The subject is the mover.
        MoverUnresponsive = "mover_unresponsive";
        /// A mover is in quarantine. The subject is the mover.
        Quarantined = "quarantined";
        /// An operator has drained a mover. The subject is the mover.
        Drained = "drained";
        /// The daemon is not registered as a copytool.
        NotRegistered = "not_registered";
        /// An MDT's coordinator is stopped. The subject is the MDT.
        CoordinatorStopped = "coordinator_stopped";
        /// A second daemon for the file system was refused. The subject is its host.
        SecondDaemon = "second_daemon";
        /// The protection against a second daemon is not active.
        Unguarded = "unguarded";
        /// Requests that were sent to the previous daemon may be stuck. The subject is that daemon's host.
        TakeoverUnreconciled = "takeover_unreconciled";
        /// The previous daemon is still registered as a copytool. The subject is its host.
        PredecessorRegistered = "predecessor_registered";
        /// A reconciliation found requests that it could not adopt, or a restore that stays with another copytool.
        RequestsNotAdopted = "requests_not_adopted";
        /// An MDT has started restores without sending them, and the daemon cannot repair that.
        RestoresForgotten = "restores_forgotten";
        /// No reachable observer serves an MDT. The subject is the MDT.
        MdtNotObserved = "mdt_not_observed";
        /// The last reconciliation failed.
        ReconcileFailed = "reconcile_failed";
        /// `failover` is on, but the daemon cannot read the MDTs' request lists.
        FailoverWithoutLists = "failover_without_lists";
        /// No daemon of the failover group is active.
        NoActiveDaemon = "no_active_daemon";
        /// A standby cannot take over. The subject is its name.
        StandbyUnhealthy = "standby_unhealthy";
        /// No healthy standby is left.
        NoStandby = "no_standby";
    }
    /// A kind that a newer daemon has sent.
    else Other(String);
}
