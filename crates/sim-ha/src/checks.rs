//! The list of the checks of the HA simulator.

coordinatool_sim_common::checks! {
    /// Safety: no resource is active or starting on two hosts.
    ActiveOnOneHost: Common,
    /// Availability: during an outage, a group that could be started safely runs within a stated time.
    StartableGroupRuns: Common,
    /// Availability: with `power_on_after_fence`, a fenced host is powered on once its groups run elsewhere.
    FencedHostIsPoweredOn: Rare,
    /// Restraint: during an outage, a host is fenced automatically only if one of its groups needs that.
    PowerOffIsNeeded: Common,
    /// Restraint: no host is fenced automatically during its maintenance.
    HostInMaintenanceKeepsPower: Common,
    /// Restraint: a fence device is not switched if a UUID or the configuration shows that it controls another
    /// machine.
    OnlyTheNamedHostLosesPower: Common,
    /// Warning: before an outage, each group that could not fail over has an alert about one of its hosts.
    BrokenFailoverHasAlert: Common,
    /// Warning: during an outage, a receiver is notified of each group that stays down.
    OutageIsNotified: Common,
    /// An agent executes only operations of the manager whose epoch is registered.
    OperationHasRegisteredEpoch: Common,
    /// An agent executes only operations that a manager has sent.
    OperationWasSent: Common,
    /// When an agent starts a resource, the heartbeat that the operation names is not older than
    /// `fresh_time`.
    StartHasFreshHeartbeat: Common,
    /// An active resource is stopped only after a fault or a command.
    StopHasCause: Common,
    /// No operation or fence call is sent more than 5 seconds after it was decided.
    EffectIsTimely: Common,
    /// A manager in observe mode sends no operation that changes a host.
    ObserverSendsNoChange: Common,
    /// An agent that confirms an epoch lists each script that can still change a resource.
    RunningScriptsAreListed: Rare,
    /// An agent accepts another manager only after an operator has confirmed a takeover.
    NewManagerWasConfirmed: Rare,
    /// An acknowledged decision of an operator stays in effect.
    DecisionsAreKept: Common,
    /// A fence device that keeps reporting a running host as off is distrusted.
    LyingDeviceIsDistrusted: Rare,
    /// Automatic fencing stays within `fence_attempts`.
    FencingIsWithinLimit: Common,
    /// A host is fenced only after a fault, and only if a target is in service.
    FencedHostHadFault: Common,
    /// A host whose heartbeats arrive is fenced only if a resource cannot be stopped there.
    FencedHostIsSilent: Common,
    /// No host is fenced while most hosts are unreachable.
    MostHostsAreVisible: Common,
    /// A host's power is switched only after the unfinished attempts of earlier processes have expired.
    EarlierAttemptHasExpired: Rare,
    /// Only a manager in manage mode switches power.
    ObserverSwitchesNoPower: Common,
    /// Power is switched only with an intent on disk.
    PowerChangeHasDurableIntent: Common,
    /// Only the leader writes to etcd.
    OnlyLeaderWrites: Common,
    /// etcd's log has no gap.
    BatchesAreInSequence: Common,
    /// A leader treats a batch as stored only if etcd has it.
    StoredBatchIsInEtcd: Common,
    /// A new leader has all records from etcd.
    ElectedWithFullState: Common,
    /// After a rollback of etcd, the new leader still knows each host on which, according to its local copy
    /// of the state, a resource may be active.
    CandidatesSurviveRollback: Rare,
    /// A new leader relies on a host's watchdog only after the lease and the timeout have passed.
    WatchdogHadTime: Common,
    /// A leader with evidence of a rollback changes nothing until an operator confirms a takeover.
    RollbackSuspendsActions: Rare,
    /// A manager acts or feeds a watchdog only after etcd has confirmed its leadership.
    LeadershipWasConfirmed: Common,
    /// A manager changes a host only while its lease is valid.
    LeaseIsValid: Common,
    /// After `confirm-off`, no fence agent can still power the host off.
    ConfirmOffEndsFenceCalls: Rare,
    /// Each frozen group has an alert.
    FrozenGroupHasAlert: Rare,
    /// An agent reports a disk as in use only if another machine has written to it during the start.
    ReportedDiskUserIsAlive: Rare,
    /// After a disk has refused a start, the manager does not start the resource again on any host, until the
    /// resource is cleared or found running.
    RefusedStartIsNotRepeated: Rare,
    /// A resource whose start was refused by its disk has an alert.
    RefusedStartHasAlert: Rare,
    /// After the faults have stopped, exactly the unprotected shared targets have an alert.
    UnprotectedDiskHasAlert: Common,
    /// After an agent has handled a deadline, its next deadline is in the future.
    AgentHandlesItsDeadline: Common,
    /// After the faults have stopped, all resources run.
    ClusterRecovers: Common,
}
