//! Which fault can cause which.

use super::Fault;

/// The type of object that two alerts must have in common for one to explain the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Shared {
    Server,
    Target,
    FileSystem,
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
}
