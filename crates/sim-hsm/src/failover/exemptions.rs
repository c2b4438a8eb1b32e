//! The cases in which the checker of the failover simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A request runs twice, because a write of a deposed daemon has reached redis late.
    TwiceAfterLateWrite: Excused,
    /// A request runs twice, and one of its movers has the C library, which has no lease.
    TwiceOnCMover: Excused,
    /// An archive or restore runs twice while redis has two masters.
    CopyTwiceWithTwoMasters: Excused,
    /// An archive or restore runs twice, because redis has lost writes and the first mover was absent.
    CopyTwiceAfterLostWrites: Excused,
    /// A remove runs twice while redis has two masters, at a site without `flock`.
    RemoveTwiceWithoutFlock: Excused,
    /// A remove runs twice while redis has two masters, and a daemon cannot reach MDT 0.
    RemoveTwiceWithoutMdt: Excused,
    /// A request runs twice, because its first mover has missed the term that dispatched it again.
    TwiceAfterLateClaim: Excused,
    /// An archive or remove begins while a copytool can still change the file's copy, because redis may have lost
    /// that copytool's assignment, or has two masters.
    WriterLostByRedis: Excused,
    /// A request runs twice that has already done so for one of the reasons above.
    FurtherDuplicate: Excused,
    /// A remove that has run twice is submitted to the MDT again.
    ResubmissionOfDuplicate: Excused,
    /// A remove is submitted to the MDT again while the user's last request for the file is a remove.
    ResubmissionOfWantedRemove: Excused,

    /// A term has no higher epoch than a much earlier one, in a run with wrong clocks.
    EpochWithWrongClocks: Excused,
    /// A mover with the C library accepts a daemon, whatever its epoch.
    CLibraryIgnoresEpochs: Unchecked,
    /// A remove is dispatched without a test for higher epochs, at a site without `flock`.
    RemoveWithoutEpochLocks: Unchecked,
    /// The time for which a daemon is paused does not count toward the age of its test for higher epochs.
    PauseAfterEpochTest: Unchecked,
    /// The restore of a mover with the C library fails. Lustre needs one call to end it and another to submit it again,
    /// and between them the daemon and its redis master are both replaced.
    BoundRestoreLostByRedis: Excused,
    /// In the end, the daemon still has a restore that has completed at the MDT.
    RestoreStaysQueued: Excused,
}
