//! The types of faults that alerts report, and which fault can cause which.

use coordinatool_alert::alert_kinds;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

alert_kinds! {
    /// The type of fault that an alert reports. Causes are declared before their effects.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
    pub(crate) enum Fault {
        DoubleMount = "double_mount";
        ServerDown = "server_down";
        /// An HA manager or Pacemaker reports a host as lost, offline or fenced.
        HostState = "host_state";
        ObserverSilent = "observer_silent";
        /// The kernel has logged an internal error, or another fault of the whole host.
        Kernel = "kernel";
        /// A disk, path, array or pool is degraded or has failed.
        Storage = "storage";
        /// The kernel has logged I/O errors for a device that a target uses.
        IoErrors = "io_errors";
        Network = "network";
        /// Data is damaged between a client and a server. Both hosts log a checksum error.
        BadChecksums = "bad_checksums";
        /// Lustre has switched a target to read-only, or reports it as unhealthy.
        TargetFailed = "target_failed";
        ServerUnhealthy = "server_unhealthy";
        JobStorm = "job_storm";
        TargetDown = "target_down";
        MgsDown = "mgs_down";
        NoFailoverHost = "no_failover_host";
        Recovery = "recovery";
        /// A client or an MDT has lost its connection to a target.
        TargetUnreachable = "target_unreachable";
        FileSystemSlow = "file_system_slow";
        TargetStalled = "target_stalled";
        TargetSlow = "target_slow";
        /// Requests wait for a service thread.
        ServerOverloaded = "server_overloaded";
        HungThreads = "hung_threads";
        /// The observer hangs or fails while it reads one of its data sources.
        ReadBlocked = "read_blocked";
        TargetUnknown = "target_unknown";
        PolicyEngineDown = "policy_engine_down";
        ChangelogBacklog = "changelog_backlog";
        TargetFull = "target_full";
        /// An OST is much fuller than its peers.
        TargetImbalance = "target_imbalance";
        QuotaExceeded = "quota_exceeded";
        /// Lustre avoids a target: it is deactivated or degraded, or gets no new objects.
        TargetAvoided = "target_avoided";
        /// No OST of a file system takes new objects.
        NoNewFiles = "no_new_files";
        /// An MDT is far behind in destroying the objects of deleted files.
        DestroyBacklog = "destroy_backlog";
        /// A client's probe of a target fails or exceeds its time limit.
        ProbeFailed = "probe_failed";
        ProbeSlow = "probe_slow";
        Evictions = "evictions";
        /// Lustre keeps logging an error that has no kind of its own.
        RecurringErrors = "recurring_errors";
        /// The HSM coordinator of an MDT is stopped or disabled.
        CoordinatorOff = "coordinator_off";
        HsmDaemonDown = "hsm_daemon_down";
        /// A mover cannot reach one of its archives.
        ArchiveUnavailable = "archive_unavailable";
        ArchivePaused = "archive_paused";
        MoverUnavailable = "mover_unavailable";
        NoMover = "no_mover";
        /// The HSM daemon is waiting for an MDT.
        HsmDelayed = "hsm_delayed";
        /// A worker of the policy engine fails or hangs.
        PolicyStalled = "policy_stalled";
        /// The policy engine may have missed changelog records.
        ChangelogIncomplete = "changelog_incomplete";
        RuleBlocked = "rule_blocked";
        UnarchivedData = "unarchived_data";
        /// Like `Other`, for the policy engine.
        PolicyOther = "policy_other";
    }
    /// A fault that is never grouped with another.
    else Other = "other";
}

/// The type of object that two alerts must have in common for one to explain the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Shared {
    Server,
    Target,
    FileSystem,
}

/// How much a fault affects users, from most to least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Impact {
    DataAtRisk,
    Unavailable,
    Degraded,
    Indirect,
}

impl Fault {
    /// Returns the faults that can cause this fault, most likely first.
    ///
    /// Each cause is paired with the type of object that both alerts must have in common. For example,
    /// `(Storage, Target)` is a storage alert that involves one of the same targets.
    ///
    /// A fault can be listed as its own cause. Alerts of that fault are then grouped together if they have no
    /// other known cause, so that 200 full OSTs are one incident.
    pub(crate) fn causes(self) -> &'static [(Self, Shared)] {
        use Fault::*;
        use Shared::{FileSystem, Server, Target};

        match self {
            // No other alert explains these.
            DoubleMount | ServerDown | JobStorm | QuotaExceeded | PolicyEngineDown | HsmDaemonDown
            | PolicyOther | Other => &[],

            // Servers and their hardware.
            HostState => &[(ServerDown, Server), (HostState, Server)],
            NoFailoverHost => &[(ServerDown, Server), (HostState, Server), (TargetDown, Server)],
            ObserverSilent => &[(ServerDown, Server), (ObserverSilent, FileSystem)],
            Kernel => &[(Kernel, Server)],
            Storage => &[(Storage, Target)],
            IoErrors => &[(Storage, Target), (IoErrors, Target)],
            Network => &[(Network, Server)],
            BadChecksums => &[(Network, Server), (BadChecksums, FileSystem)],
            TargetFailed => &[(Storage, Target), (IoErrors, Target), (TargetFailed, Server)],
            ServerUnhealthy => &[(Kernel, Server), (TargetFailed, Server)],

            // Faults that make targets unavailable or slow.
            TargetDown => &[
                (DoubleMount, Target),
                (ServerDown, Target),
                (Storage, Target),
                (IoErrors, Target),
                (HostState, Server),
                (TargetDown, Target),
                (TargetDown, Server),
            ],
            MgsDown => &[(ServerDown, Server), (TargetDown, Server), (MgsDown, Server)],
            Recovery => &[(ServerDown, Target), (TargetDown, Target), (Recovery, FileSystem)],
            TargetUnreachable => &[
                (ServerDown, Target),
                (ObserverSilent, Target),
                (Network, Target),
                (Network, Server),
                (Kernel, Target),
                (Storage, Target),
                (IoErrors, Target),
                (Network, FileSystem),
                (TargetUnreachable, Server),
            ],
            FileSystemSlow => &[(Storage, Target), (IoErrors, Target), (JobStorm, Target)],
            TargetStalled | TargetSlow => &[
                (Storage, Target),
                (IoErrors, Target),
                (TargetFailed, Target),
                (Kernel, Target),
                (Network, Server),
                (BadChecksums, Target),
                (ServerUnhealthy, Server),
                (TargetUnreachable, Target),
                (JobStorm, Target),
                (FileSystemSlow, Target),
                (TargetStalled, Server),
                (TargetSlow, Server),
            ],
            ServerOverloaded | HungThreads => &[
                (Kernel, Server),
                (Storage, Server),
                (IoErrors, Server),
                (TargetStalled, Server),
                (JobStorm, Server),
                (TargetSlow, Server),
                (TargetUnreachable, FileSystem),
                (ServerOverloaded, Server),
            ],
            ReadBlocked => {
                &[(Kernel, Server), (ServerUnhealthy, Server), (TargetStalled, Server), (ReadBlocked, Server)]
            }
            TargetUnknown => &[
                (ServerDown, Target),
                (ObserverSilent, Target),
                (ReadBlocked, Server),
                (TargetUnknown, FileSystem),
            ],

            // Faults that concern free space, the allocation of objects, or clients.
            ChangelogBacklog => &[(PolicyEngineDown, FileSystem)],
            TargetFull => &[(ChangelogBacklog, Target), (TargetFull, FileSystem)],
            TargetImbalance => &[(TargetImbalance, FileSystem)],
            TargetAvoided => &[
                (ServerDown, Target),
                (Storage, Target),
                (IoErrors, Target),
                (TargetFailed, Target),
                (TargetDown, Target),
                (Recovery, Target),
                (TargetStalled, Target),
                (TargetFull, Target),
                (TargetAvoided, Target),
            ],
            NoNewFiles => &[(TargetFull, Target), (TargetFailed, Target), (TargetAvoided, Target)],
            DestroyBacklog => {
                &[(TargetStalled, Target), (TargetAvoided, Target), (DestroyBacklog, FileSystem)]
            }
            RecurringErrors => &[
                (Kernel, Server),
                (Storage, Server),
                (IoErrors, Server),
                (TargetFailed, Target),
                (TargetDown, Target),
                (TargetStalled, Target),
                (TargetFull, Target),
                (TargetAvoided, Target),
                (RecurringErrors, FileSystem),
            ],
            Evictions => &[
                (ServerDown, Target),
                (Network, Server),
                (TargetUnreachable, Target),
                (Evictions, FileSystem),
            ],

            // Any fault between the client and the target's disks can make a probe fail or slow it down.
            ProbeFailed | ProbeSlow => &[
                (ServerDown, Target),
                (ObserverSilent, Target),
                (TargetUnreachable, Target),
                (TargetFailed, Target),
                (Storage, Target),
                (IoErrors, Target),
                (Kernel, Target),
                (TargetStalled, Target),
                (TargetSlow, Target),
                (JobStorm, Target),
                (ServerOverloaded, Target),
                (HungThreads, Target),
                (TargetUnknown, Target),
                (TargetFull, Target),
                (TargetAvoided, Target),
                (BadChecksums, Target),
                (ServerUnhealthy, Server),
                (Network, Server),
                (Network, FileSystem),
                (ProbeFailed, Server),
                (ProbeSlow, Server),
            ],

            // Faults of HSM. HSM depends on its movers and on the MDTs.
            CoordinatorOff => &[(CoordinatorOff, FileSystem)],
            ArchiveUnavailable | ArchivePaused => &[(ArchiveUnavailable, FileSystem)],
            MoverUnavailable => &[(MoverUnavailable, FileSystem)],
            NoMover => {
                &[(ArchiveUnavailable, FileSystem), (MoverUnavailable, FileSystem), (NoMover, FileSystem)]
            }
            HsmDelayed => &[(ServerDown, Target), (TargetDown, Target), (Recovery, Target)],

            // Faults of the policy engine. The engine depends on the whole file system. To archive files, it
            // also depends on HSM.
            PolicyStalled => &[
                (ServerDown, FileSystem),
                (TargetDown, FileSystem),
                (PolicyEngineDown, FileSystem),
                (PolicyStalled, FileSystem),
            ],
            ChangelogIncomplete => &[(ChangelogIncomplete, FileSystem)],
            RuleBlocked | UnarchivedData => &[
                (HsmDaemonDown, FileSystem),
                (ArchiveUnavailable, FileSystem),
                (ArchivePaused, FileSystem),
                (NoMover, FileSystem),
                (PolicyStalled, FileSystem),
                (RuleBlocked, FileSystem),
            ],
        }
    }

    /// Returns whether the web UI lacks readings of a server or target while this fault lasts.
    pub(crate) fn causes_missing_data(self) -> bool {
        use Fault::*;
        matches!(
            self,
            ServerDown
                | HostState
                | NoFailoverHost
                | ObserverSilent
                | ReadBlocked
                | TargetDown
                | TargetUnknown
                | Recovery
        )
    }

    pub(crate) fn is_of_policy_engine(self) -> bool {
        use Fault::*;
        matches!(
            self,
            PolicyEngineDown
                | PolicyStalled
                | ChangelogIncomplete
                | RuleBlocked
                | UnarchivedData
                | PolicyOther
        )
    }

    pub(crate) fn impact(self) -> Impact {
        use Fault::*;
        match self {
            DoubleMount => Impact::DataAtRisk,
            TargetFailed | ServerUnhealthy | TargetDown | Recovery | TargetStalled | TargetUnknown
            | TargetUnreachable | ProbeFailed | HsmDaemonDown | NoMover | NoNewFiles | CoordinatorOff => {
                Impact::Unavailable
            }
            ServerDown | Storage | IoErrors | Network | JobStorm | TargetSlow | TargetFull | Evictions
            | Kernel | MgsDown | FileSystemSlow | ServerOverloaded | HungThreads | QuotaExceeded
            | ProbeSlow | BadChecksums | ArchiveUnavailable | UnarchivedData | ArchivePaused => {
                Impact::Degraded
            }
            HostState | NoFailoverHost | ObserverSilent | ReadBlocked | ChangelogBacklog | TargetAvoided
            | MoverUnavailable | HsmDelayed | PolicyEngineDown | PolicyStalled | ChangelogIncomplete
            | TargetImbalance | DestroyBacklog | RecurringErrors | RuleBlocked | PolicyOther | Other => {
                Impact::Indirect
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_kind() {
        let manual = include_str!("../../../../docs/reference/web-alerts.md");
        for kind in Fault::ALL {
            assert!(manual.contains(&format!("`{}`", kind.name())), "{kind:?}");
        }
    }
}
