//! The cases in which the checker of the HA simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A fence device has reported a running host as off, and the manager cannot detect that. The host
    /// becomes an *exempt host* for the rest of the run.
    HostFalselyReportedOff: Unchecked,
    /// An operator has confirmed that a host is off without checking it. The host becomes an exempt host.
    HostWronglyConfirmedOff: Unchecked,
    /// A rollback of etcd may have lost the only record of an active resource. All hosts become exempt hosts.
    HostsAfterEtcdRollback: Unchecked,
    /// A resource is active on two hosts, and one of them is an exempt host.
    DoubleStartOnExemptHost: Excused,
    /// A resource is active on two hosts, and one of the starts was manual.
    DoubleStartByHand: Excused,
    /// An agent does not list a running start script, because a probe has found its resource running.
    AdoptedStartScript: Excused,

    /// A resource is stopped on a host that may have had a fault, or in a run with commands, reloads,
    /// failback or watchdogs. The checker does not look for the cause of this stop.
    StopInDisturbedRun: Unchecked,
    /// A target is stopped during its first mount, or in a run that has a job to stop it.
    StopInRunWithStopJob: Unchecked,
    /// A host is fenced under the conditions of `StopInDisturbedRun`.
    FenceInDisturbedRun: Unchecked,
    /// A host is fenced whether its heartbeats arrive or not, because a script has failed there and the
    /// manager demands fencing.
    FenceAfterScriptTrouble: Unchecked,
    /// A host is fenced although its heartbeats have begun to arrive again.
    FenceOfRecoveredHost: Excused,
    /// The manager repeats a failed fence attempt. Only its cause is checked, and it does not count toward
    /// the limit.
    FenceRetry: Unchecked,
    /// A fence attempt does not count toward the limit, because the manager crashed before it had stored the
    /// attempt or its result.
    FenceAttemptOfCrashedManager: Unchecked,
    /// A silent exempt host counts as visible when another host is fenced.
    ExemptHostCountsAsVisible: Unchecked,
    /// A lying fence device need not be distrusted in a run with operator commands.
    LyingDeviceWithOperator: Unchecked,

    /// The acknowledged decisions are not compared while a command has no reply.
    DecisionsWithOpenCommand: Unchecked,
    /// An operator's decision to stop a group is lost, in a run with jobs.
    StopDecisionInJobsRun: Excused,
    /// The checker forgets the acknowledged decisions, because a former leader has replied late.
    DecisionsAfterLateReply: Unchecked,
    /// The checker forgets a manager's decisions and fence attempts, because its state was lost, damaged or
    /// outdated.
    StateWasReplaced: Unchecked,
    /// The state of a new leader is not compared with etcd, because etcd was rolled back or already has
    /// another leader.
    ElectionAfterRollback: Unchecked,
    /// After a rollback, only the first leader that notices it must keep the candidate hosts.
    CandidatesOfLaterLeader: Unchecked,
    /// A resource may be started again after its disk has refused, because it was found running or is no
    /// longer configured.
    RefusalOfRunningResource: Unchecked,

    /// After the last fault, an operator sends a command to help the cluster recover.
    OperatorRepairsCluster: Unchecked,
    /// After the last fault, an operator must reboot a host that the manager cannot fence.
    HostRebootedByHand: Excused,
}
