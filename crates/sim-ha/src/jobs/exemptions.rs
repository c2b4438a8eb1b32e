//! The cases in which the checker of the jobs simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// Two hosts use a disk or a pool at the same time, and the manager had been told that one of them is off.
    DiskUserFalselyOff: Excused,
    /// A disk is formatted a second time after its draft was changed.
    FormatAfterEditedDraft: Excused,
    /// A writeconf erases a target from the MGS, after an operator, a replaced state or a lying script has
    /// interfered.
    WriteconfMustBeRepeated: Excused,
    /// A deactivated host may write to a disk while any command to activate a host has no reply.
    StepDuringActivation: Unchecked,
    /// Targets may be mounted when a host is shut down, in a run with faults or other commands.
    ShutdownInDisturbedRun: Unchecked,
    /// A host is shut down with a pool that the administrator has imported, and that holds no target yet.
    ShutdownWithUnusedPool: Excused,
    /// The result of stopping a file system or starting the site is not checked, in a run with other
    /// commands, lying scripts or a replaced state.
    ResultInDisturbedRun: Unchecked,
    /// The result of a job that stops a target is not checked, after a change of leader, with lying scripts
    /// or with a replaced state.
    StopJobInDisturbedRun: Unchecked,
    /// A target or file system is reported as stopped, but is mounted on a host that was falsely reported as off.
    StoppedTargetOnFalselyOffHost: Excused,
    /// A target is reported as stopped, but somebody else than a manager has mounted it.
    StoppedTargetMountedByHand: Excused,
    /// A host of a site that is reported as shut down was never off. It was falsely reported as off, or has
    /// no fence device.
    ShutdownOfUnobservableHost: Excused,
    /// A host of a site that is reported as shut down was never off, but an operator had confirmed that it
    /// was.
    ShutdownOfConfirmedHost: Excused,
}
