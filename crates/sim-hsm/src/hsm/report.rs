//! Counters of the HSM simulator. They show that the injected faults had an effect.

use coordinatool_sim_common::report;

report! {
    width 44;
    arrays {}
    events: "events", true;
    seconds: "virtual seconds", true;
    /// Requests that the MDTs logged.
    requests: "requests", true;
    succeeded: "  succeeded", true;
    failed: "  failed", true;
    cancelled: "  cancelled", true;
    /// Requests that a restarted MDT lost and no mover completed. The MDT abandons these itself.
    forgotten_by_mdt: "  lost by a restarted MDT", true;
    /// Readers that Lustre leaves hanging after cancelling a restore that was not running.
    hung_in_lustre: "readers hung by a cancelled restore", false;
    /// Blocked readers that received their data.
    readers: "readers served", true;
    crash_with_queued: "daemon crashes with queued requests", true;
    crash_with_running: "daemon crashes with running requests", true;
    crash_with_unsynced: "daemon crashes with unsynced changes", true;
    /// Clean stops of the daemon while requests were queued or running.
    stop_with_work: "clean stops with work", true;
    /// Frames that were unread in the pipe when the daemon died, or that its client discarded afterwards.
    frames_lost: "frames lost in the pipe", true;
    mover_crash_busy: "mover crashes with work", true;
    /// Movers that reconnected and claimed their running requests.
    claims: "claims after a reconnect", true;
    cut_busy: "connections cut with work", true;
    lease_lapsed: "leases expired with running requests", true;
    /// Attempts that were abandoned without a report to the MDT.
    fenced: "attempts abandoned", true;
    delivered_twice: "lists delivered twice", true;
    mdt_restart_busy: "MDT restarts with requests", true;
    evicted_busy: "evictions of movers with work", true;
    cancels: "cancels", true;
    changed_while_archived: "files changed while being archived", true;
    /// Requests queued by the operator from `active_requests`.
    requeued: "requests queued by the operator", true;
    statuses: "status queries", true;
    /// REMOVEs that the daemon rejected because the file had been released.
    refused_removes: "removes rejected for a released file", true;
    /// REMOVEs that a mover did not begin, because the file had been released since the dispatch.
    removes_refused_by_mover: "removes refused by a mover", true;
    /// Changes to the archive after the mover's lease had expired, or its request was revoked.
    late_writes: "late writes to the archive", true;
    /// Successes that a mover did not report, because the MDT had no request for the file.
    unconfirmed_successes: "successes that the MDT did not confirm", true;
    distrusted_copies: "copies distrusted by the library", true;
    /// Movers that lost their connection and their Lustre client while they were paused with running requests.
    silent_hosts: "mover hosts that went silent with work", true;
    /// Copytools with stalled requests that an operator killed, and whose stop the operator then confirmed.
    confirmed_stops: "stops confirmed by operators", true;
    /// Released files whose data is lost in one of the excused cases.
    lost_files: "files lost", false;
    /// Released files that became unrestorable because an archive failed on a mover with the C library.
    locked_by_lustre: "files unrestorable after a C mover's error", false;
    /// ARCHIVEs that the daemon did not repeat.
    needless_archives: "archives not repeated", true;
    /// Restores that the daemon ended and resubmitted because they were bound to a dead mover.
    unbound: "bound restores resubmitted", true;
    /// Duplicate deliveries of completed requests that the daemon dropped.
    late_deliveries: "late deliveries dropped", true;
    orders: "operator commands", true;
    cancelled_by_operator: "requests cancelled by operators", true;
    /// Failed requests that operators retried or discarded.
    letters: "failed requests retried or discarded", true;
    sick: "copies failed by a faulty mover", true;
    unwritable: "copies to an unwritable archive", true;
    /// Restores and removes on a mover whose archive was not mounted.
    copies_not_found: "copies that a mover did not find", true;
    /// Restores from a truncated copy.
    copies_truncated: "copies that a mover found truncated", true;
    /// Errors of restores that the mover library reported to the daemon only.
    errors_withheld: "restore errors withheld from the MDT", true;
    deferred: "restores deferred for a cold copy", true;
    recalls: "recalls from cold storage", true;
    /// Cancels that the mover library did not acknowledge because their REMOVE had begun.
    cancels_of_running_removes: "cancels that met a running remove", false;
    /// REMOVEs that did not begin because their cancel had been acknowledged.
    removes_not_begun: "removes cancelled before they began", false;
    /// Times that dispatch to an unwritable archive was paused for a mover.
    archive_pauses: "archive pauses", true;
    /// Failed requests that the daemon resubmitted to the MDT.
    retried: "failed requests resubmitted", true;
    quarantines: "movers quarantined", true;
    /// Requests that were deferred because a limit was reached.
    limited: "requests deferred by a limit", true;
    /// Reconciliations with a listing from the MDTs.
    compared: "reconciliations", true;
    adopted: "requests adopted from a listing", true;
    /// Requests that a restarted MDT lost and that were submitted again.
    requested_again: "requests resubmitted after an MDT restart", true;
    /// REMOVEs that the daemon ended with success because a mover had removed the copy before.
    removes_told: "removes completed by the daemon", true;
    acknowledged: "requests acknowledged to operators", true;
    /// Acknowledged or dispatched requests that survived a crash or stop of the daemon.
    kept_over_crashes: "visible requests kept across restarts", true;
    /// Pieces of messages that arrived late on a broken connection.
    late_pieces: "late data on broken connections", true;
    slow_answers: "slow MDT replies", true;
    /// Movers that were paused, as by SIGSTOP, while they had running requests.
    paused: "movers paused with work", true;
    /// Movers that were paused from a lease renewal until after the lease expired.
    paused_at_renewal: "movers paused at a lease renewal", true;
    /// Movers that were paused with requests of an MDT while that MDT restarted.
    paused_over_restart: "movers paused during an MDT restart", true;
    /// Runs in which no operator requeued or reconciled requests that the daemon might have lost.
    unaided: "runs without operator recovery", true;
    orphans: "copies continued by orphaned children", true;
    /// Completions from orphaned children that an MDT accepted and the daemon never received.
    orphan_ends: "  completed at the MDT", true;
    hung: "copies that hung for minutes", true;
    strayed: "restores at the wrong MDT", true;
    blocked_archives: "archives blocked by a released file", true;
    /// Completions that movers with the C library never reported to the daemon.
    ends_unsaid: "completions lost by a C mover", true;
    clock_jumps: "wall clock steps", true;
    /// Requests that were neither visible nor durable when the daemon crashed.
    lost_unseen: "unacknowledged requests lost in crashes", true;
    /// Completions by the daemon that the MDTs had not accepted when it exited. The next daemon sends them.
    ends_left: "completions left to the next daemon", true;
    /// Completion calls that were lost with the daemon before they reached the MDT.
    ends_died: "  lost before reaching the MDT", true;
    /// Restores that the MDT bound to a wrong data FID, because the daemon queried an earlier request with
    /// the same cookie.
    bound_by_reuse: "restores bound through a reused cookie", false;
    redis_away: "redis outages with requests", true;
    redis_older: "redis restarts with outdated data", true;
    redis_emptied: "redis restarts with no data", true;
    /// Daemons that exited before redis had caught up.
    behind_at_end: "daemon exits while redis was behind", true;
    /// Power losses of the host of the daemon and redis while requests were running.
    hosts_lost: "power losses of the daemon and redis", true;
    /// Times that data was lost from both redis and the daemon's memory.
    redis_lost: "unrecoverable redis data losses", true;
    looked_up: "file owner lookups", true;
    located: "requests located on tapes", true;
    locator_failures: "locator failures", true;
}

impl Report {
    fn fingerprint_with(&self, other: &Self) -> u64 {
        self.fingerprint ^ other.fingerprint.rotate_left((self.requests % 64) as u32)
    }
}
