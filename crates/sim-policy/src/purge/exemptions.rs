//! The cases in which the checker of the purge simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A file is deleted although it was used or got another owner after the engine's last read of it.
    UseAfterLastCheck: Excused,
    /// A file is deleted although it was pinned, or its directory was excluded, after the engine's last read
    /// of it.
    ProtectionAfterLastCheck: Excused,
    /// The quarantine of a batch starts again, whether its files are used or protected or not.
    RestartedQuarantine: Unchecked,
    /// A file to which Lustre has refused its name may stay in an expired batch, because another call has
    /// failed too.
    SurvivorAfterOtherFailure: Unchecked,
    /// A file to which Lustre has refused its name may stay in an expired batch, if only the cleanup at the
    /// start has handled it.
    SurvivorOfCleanup: Unchecked,
    /// After a start without faults, a used file has no name, because none of its names is free.
    UsedFileWithoutFreeName: Excused,
    /// After the faults have stopped, an operator must undelete a file whose names are taken.
    OperatorUndeletesStrandedFile: Excused,
}
