//! The list of the checks of the jobs simulator.

coordinatool_sim_common::checks! {
    /// A disk is not in use while a step writes to it.
    WrittenDiskIsUnused: Common,
    /// Only a disk that an operator has named is formatted.
    FormatWasRequested: Common,
    /// No step other than a format writes to a disk with foreign data.
    ForeignDataIsUntouched: Common,
    /// A first mount finds the disk formatted with the arguments of its draft.
    FirstMountMatchesFormat: Common,
    /// Only a target that is in service is started.
    StartedTargetIsInService: Common,
    /// A target is not started while a step writes to its disk.
    StartedTargetHasNoWriter: Common,
    /// A disk that holds data is not formatted.
    FormatDestroysNoData: Common,
    /// A disk is completely formatted only once, unless its draft was changed.
    FormattedOnce: Common,
    /// No target takes the index of another.
    IndexHasOneOwner: Common,
    /// Each target that a writeconf erases from the MGS is about to register again.
    ErasedTargetsRegisterAgain: Rare,
    /// No disk of a new pool is in use, and an operator has named each of them.
    PoolDisksAreFree: Common,
    /// A step writes to a dataset only while no other host has its pool.
    WrittenPoolIsOnOneHost: Common,
    /// Only a pool that exists and belongs to the cluster is imported, and only on a host that finds it.
    ImportedPoolIsReady: Common,
    /// A pool is neither imported nor exported while a step writes to it.
    MovedPoolHasNoWriter: Common,
    /// An old agent receives no task that its protocol version lacks.
    OldAgentGetsNoTask: Rare,
    /// No step begins after a pause or cancel was acknowledged.
    HaltedCommandSendsNoStep: Common,
    /// A deactivated host writes to no device.
    DeactivatedHostWritesNothing: Rare,
    /// If the manager records a target as in service, the label on the disk has the name of that target.
    RecordedNameMatchesLabel: Rare,
    /// No two commands work on the same object.
    OneCommandPerObject: Rare,
    /// In the end, all targets have their labels and are registered with the MGS.
    TargetsAreMountable: Common,
    /// A host is shut down only after all targets have stopped.
    TargetsStopBeforeShutdown: Rare,
    /// A file system that is reported as stopped has no mounted target.
    StoppedFileSystemIsUnmounted: Rare,
    /// A job that stops a target succeeds only if no host has that target mounted.
    StoppedTargetIsUnmounted: Rare,
    /// A site that is reported as started has no stopped group.
    StartedSiteHasNoStoppedGroup: Rare,
    /// Each host of a site that is reported as shut down has been off.
    ShutDownHostsWereOff: Rare,
    /// A site shutdown does not end while a host is booting after a reset by its watchdog.
    ShutdownAwaitsResetHost: Rare,
    /// Targets in production fail over in time during a job.
    FailoverIsTimely: Rare,
    /// No step writes to a disk that the failover host does not see.
    UncabledDiskIsRejected: Rare,
    /// No step writes to a second disk for a target that is in service.
    SecondDiskIsRejected: Rare,
    /// No first mount begins during a failover.
    FirstMountAwaitsFailover: Rare,
}
