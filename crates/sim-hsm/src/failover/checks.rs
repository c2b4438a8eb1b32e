//! The list of the checks of the failover simulator.

coordinatool_sim_common::checks! {
    /// After the faults have stopped, one daemon is active, all movers work for it, and every request
    /// succeeds.
    AllWorkCompletes: Common,

    /// A term begins only after a reply from redis, and not within another term of the same daemon.
    TermBeginsWithLease: Common,
    /// A term's epoch is not lower than any that its daemon has seen.
    EpochIsNotBelowSeenOnes: Common,
    /// A term's epoch is higher than those of the earlier terms on the same redis master.
    EpochGrowsOnOneMaster: Common,
    /// If the clocks are right, a new term has a higher epoch than each term that began more than one
    /// failover timeout before it.
    EpochFollowsTheClock: Common,

    /// A term sends nothing after its lease has expired, or after redis has granted the lease to a later
    /// term.
    SenderHasLease: Common,
    /// A term sends nothing after it has found that another daemon has locked the same or a higher epoch in
    /// Lustre.
    SenderIsNotSuperseded: Common,
    /// A daemon dispatches a remove only if it has recently tested that no other daemon has locked a higher
    /// epoch in Lustre.
    RemoveFollowsEpochTest: Common,

    /// A mover receives only requests that the sending term has dispatched to it.
    ReceivedRequestWasDispatched: Common,
    /// A mover takes no request with a lower epoch than one that it has accepted.
    RequestHasCurrentEpoch: Common,
    /// A mover accepts no daemon with a lower epoch than one that it has accepted.
    DaemonHasCurrentEpoch: Common,

    /// No request runs on two movers at the same time.
    OneMoverPerRequest: Common,
    /// No archive or remove begins while a copytool with our library can still change the file's copy, even without
    /// a lease.
    OneWriterPerFile: Common,
    /// A remove that has finished does not run again.
    FinishedRemoveIsNotRepeated: Common,
    /// A request that runs twice is one of the cases that the manual lists.
    DuplicateIsDocumented: Rare,
    /// A remove that has finished is not submitted to the MDT again.
    FinishedRemoveIsNotResubmitted: Common,
}
