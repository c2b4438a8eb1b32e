//! Counters and gauges of the coordinator.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A snapshot of the counters since the daemon started. The API and the command line show it.
///
/// Per-kind arrays are in the order restore, remove, archive. They are not serialized, because the status
/// reports them by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Counters {
    /// Requests accepted from any source: Lustre, a `queue` message, a mover's `hai_list`, or the store.
    pub admitted: u64,
    /// Received requests that were already known.
    pub duplicates: u64,
    /// Requests that left the coordinator, with any outcome.
    pub ended: u64,
    /// Cancels that a mover or the MDT acknowledged.
    pub done_cancel: u64,
    /// Cancels for unknown requests.
    pub unknown_cancels: u64,
    /// `done` messages for requests that the sender was not running.
    pub foreign_dones: u64,
    /// Duplicate deliveries of requests that were running.
    pub redeliveries: u64,
    /// Requests that were taken from a mover and requeued.
    pub requeued: u64,
    /// Times that a request had to wait for another request for the same file.
    pub held: u64,
    /// Times that a request was too large for a mover's buffer.
    pub oversized: u64,
    /// Times that a request had to wait because a configured limit was reached.
    pub limited: u64,
    /// Times that a mover was put into quarantine.
    pub quarantines: u64,
    /// Times that an archive was paused because a mover could not write to it.
    pub archive_pauses: u64,
    /// Failed requests for which a retry was scheduled.
    pub retries_planned: u64,
    /// Failed requests that were resubmitted and accepted by the MDT.
    pub retried: u64,
    /// Failed requests that were dropped from the list because it was full.
    pub letters_dropped: u64,
    /// REMOVEs that were refused because their file had been released in the meantime.
    pub refused_removes: u64,
    /// REMOVEs that the coordinator reported as successful without running them, because a mover had already
    /// removed the copy.
    pub removes_told: u64,
    /// ARCHIVEs that were skipped because another request had already archived the file.
    pub needless_archives: u64,
    /// Restores that the coordinator failed and resubmitted, because the mover that began them is gone. The
    /// MDT lets no other mover finish such a restore.
    pub unbound: u64,
    /// Deliveries that were dropped, because they repeated a request that had already completed.
    pub late_deliveries: u64,
    /// Keepalives sent.
    pub keepalives: u64,
    /// Requests for which a keepalive revealed that a user had cancelled them.
    pub found_cancelled: u64,
    /// Times that an MDT was confirmed to have forgotten a request.
    pub forgotten_at_mdt: u64,
    /// Forgotten requests that were resubmitted and accepted under a new cookie.
    pub requested_again: u64,
    /// Forgotten requests that were dropped, because the MDT rejected them or did not deliver them again.
    pub given_up: u64,
    /// Requests that the daemon did not know, and added to its queue from an MDT's request listing.
    pub adopted: u64,
    /// Requests that were failed because they had no eligible mover.
    pub stranded_ended: u64,
    /// Keepalives and other queries about possibly forgotten requests that the MDT could not answer.
    pub unanswered: u64,
    /// Pending requests that are not dispatched because the MDT may have forgotten them.
    pub doubtful: u64,
    /// Pending requests that had no eligible mover at the last scan.
    pub stranded: u64,
    /// Failed requests that are kept for an operator or for a retry.
    pub letters: u64,
    /// Permanently failed requests that did not fit into the list. Reset when an operator forgets all failed
    /// requests.
    pub letters_unlisted: u64,
    /// Requests that are not in the store because it was full.
    pub unpersisted: u64,
    /// Cancels that have not been sent to their mover yet.
    pub pending_cancel: u64,
    /// Completions that the MDT has not accepted yet.
    pub ending: u64,
    /// Open connections.
    pub connected: u64,
    /// Pending requests that wait for another request for the same file.
    pub waiting_for_file: u64,
    /// The number of distinct data strings (`lfs hsm_* --data`) that the current requests have.
    pub different_data: u64,
    /// Classes (queues) in use.
    pub classes: u64,
    /// Fair-share owners that are tracked.
    pub shares: u64,
    /// Tapes that are tracked.
    pub tapes: u64,
    /// Requests whose pre-dispatch check is waiting for an MDT.
    pub asking: u64,
    /// Requests that movers completed, by kind. Cancelled requests are not counted.
    #[serde(skip)]
    pub done: [u64; 3],
    /// Requests that are waiting for any reason, by kind.
    #[serde(skip)]
    pub pending: [u64; 3],
    /// Requests that are running on movers, by kind.
    #[serde(skip)]
    pub running: [u64; 3],
}
