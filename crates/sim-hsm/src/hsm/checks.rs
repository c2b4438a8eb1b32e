//! The list of the checks of the HSM simulator.

coordinatool_sim_common::checks! {
    /// After the faults have stopped, all requests complete.
    AllWorkCompletes: Common,
    /// An MDT ends a request as cancelled only if somebody cancelled the request, or if the MDT lost it in a
    /// restart. No other request times out.
    NoRequestTimesOut: Common,
    /// Each start of a request has at most one accepted completion.
    OneCompletionPerStart: Common,
    /// At the end of a run, no file that its user has tried to read is still released.
    ReadersGetTheirData: Common,
    /// A request that an MDT has forgotten is submitted again.
    ForgottenRequestIsResubmitted: Common,
    /// Without faults, the MDT hears of each request within half of its timeout.
    KeepalivesAreSent: Common,

    /// A request is passed to the store before it is dispatched.
    StoredBeforeDispatch: Common,
    /// A request is durable before it is sent to a mover.
    DurableBeforeSending: Common,
    /// A request is durable before its queuing is acknowledged.
    DurableBeforeAcknowledgement: Common,
    /// A request that was acknowledged or sent to a mover is in the store after a restart.
    RequestSurvivesRestart: Common,
    /// A daemon recovers each request of its store.
    AllStoredRequestsAreRecovered: Common,
    /// An ordinary crash damages no record of the store.
    NothingIsQuarantined: Common,

    /// A mover begins no request while a conflicting one is running.
    NoConflictAtBegin: Common,
    /// A mover continues no request that another mover has begun.
    NoConflictAtProgress: Common,
    /// After redis has lost assignments, a new daemon gives the movers `settle_ms` to claim their requests.
    /// In that time, it dispatches no request that a mover is still running.
    RecoveredRequestWaitsForClaims: Common,
    /// A mover begins no restore that the MDT has bound to another mover.
    RestoreIsNotBound: Common,
    /// A request that a mover has completed is not dispatched again.
    NoDispatchAfterCompletion: Common,

    /// A mover gets requests only for the archives that it serves.
    MoverServesArchive: Common,
    /// A mover gets no more requests than its limit.
    MoverLimitIsKept: Common,
    /// A mover gets no ARCHIVE for an archive that it has just reported as full.
    FullArchiveIsPaused: Rare,
    /// All movers together recall no more from cold storage than the daily limit allows.
    RecallLimitIsKept: Rare,

    /// No REMOVE is dispatched for a file that has been released for a while.
    NoRemoveOfReleasedFile: Common,
    /// No ARCHIVE or REMOVE destroys the only copy of a released file.
    OnlyCopyIsKept: Common,
    /// A mover with our library removes no copy after it has acknowledged the cancel.
    NoRemoveAfterCancel: Common,
    /// No REMOVE is dispatched for a copy that was archived after the user's last REMOVE.
    NewerCopyIsKept: Common,
    /// An archived file has the flag `exists`, without which Lustre never marks it dirty.
    ArchivedFileCanBecomeDirty: Common,
    /// The daemon itself reports success only for a REMOVE whose copy is gone.
    DaemonReportsTrueSuccess: Rare,
    /// No completion from the daemon or from our library makes a released file dirty.
    ReleasedFileStaysClean: Common,
    /// A file is released only if the archive has its content.
    ReleasedContentIsArchived: Common,
    /// A restored file has the content that it had when it was released.
    RestoredContentIsRight: Common,
    /// Without other faults, a copy that the first mover can restore is not reported as lost.
    NoFalseLoss: Rare,

    /// After a mover has handled a deadline, its next deadline is in the future.
    MoverHandlesItsDeadline: Common,
    /// The daemon removes only report files that exist.
    RemovedReportExists: Common,
    /// A client command gets the reply that belongs to it.
    ReplyMatchesCommand: Common,
}
