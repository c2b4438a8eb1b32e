//! The cases in which the checker of the HA simulator excuses an outcome, or does not check it.

coordinatool_sim_common::exemptions! {
    /// A resource is started although it is active on a host that a whole fence level has reported as off. No
    /// message, UUID, disk or shared entry in the configuration had shown the manager that this was false.
    DoubleStartAfterFalseReport: Excused,
    /// The same, but an operator has confirmed that the running host is off.
    DoubleStartAfterWrongConfirmation: Excused,
    /// A floating group is started again after one of these double starts, and the first host is still silent.
    DoubleStartOfFloatingGroup: Excused,
    /// A resource is started although it is active on a host that has not registered since a rollback of etcd.
    /// The rollback has lost the record of that host, or has restored a confirmation that it is off.
    DoubleStartAfterEtcdRollback: Excused,
    /// A fence device switches another machine, and nothing had shown that it would.
    WrongMachinePoweredOff: Excused,
    /// A group need not run, because another host went silent while its host was fenced. Without a UUID, that
    /// looks like a wrong plug, and so it does after a restart of the manager. The fenced
    /// host then also counts toward `blast_radius`.
    FencingCoincidesWithLoss: Unchecked,
    /// A group need not run, because the outlets of its fenced host are on again, and no BMC can show that the
    /// host has stayed off. No evidence distinguishes it from a host that is booting.
    HostMayBeBooting: Unchecked,
    /// A group need not run, because a disk has refused the start of a resource that may be on its lost host.
    /// The manager doubts all lost hosts of that resource.
    HostSharesRefusedDisk: Unchecked,
    /// A group need not run, because its probe fails on one of several usable hosts, even after a stop. It could
    /// start only there, and the manager does not choose a host for that reason.
    ProbeFailsOnSpareHost: Unchecked,
    /// A group need not run, because a resource has run and ended on a host where its probe fails. No stop can be
    /// verified there, so the manager uses that host only after a fencing.
    StopCannotBeVerified: Unchecked,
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
    /// A silent host that falsely counts as off counts as visible when another host is fenced.
    FalselyOffHostCountsAsVisible: Unchecked,
    /// A host that was off counts as visible when another host is fenced, although it has just booted.
    BootedHostCountsAsVisible: Unchecked,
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
