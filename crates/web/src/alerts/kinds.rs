//! The kinds of alerts. Each is declared once, with its severity, its impact, its entry in the manual and its advice.

use coordinatool_alert::{Severity, alert_kinds};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Declares [`Fault`] from rows of the form `VARIANT = NAME, GRADE, IMPACT, MANUAL, ADVICE;`.
///
/// `MANUAL` is a link from `docs/reference/web-alerts.md`. A kind has no `ADVICE` if the evidence decides what to
/// do, or if the service that reports it gives the advice.
macro_rules! faults {
    ($($(#[$doc:meta])* $variant:ident = $name:literal, $grade:ident, $impact:ident, $manual:literal $(, $advice:literal)?;)*) => {
        alert_kinds! {
            /// The type of fault that an alert reports. Causes are declared before their effects.
            #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
            pub(crate) enum Fault { $($(#[$doc])* $variant = $name;)* }
            /// A fault that is never grouped with another.
            else Other = "other";
        }

        impl Fault {
            pub(crate) fn grade(self) -> Grade {
                match self { $(Self::$variant => Grade::$grade,)* Self::Other => Grade::Graded }
            }

            pub(crate) fn impact(self) -> Impact {
                match self { $(Self::$variant => Impact::$impact,)* Self::Other => Impact::Indirect }
            }

            pub(crate) fn advice(self) -> &'static str {
                match self { $(Self::$variant => concat!($($advice)?),)* Self::Other => "" }
            }

            #[cfg(test)]
            fn manual(self) -> &'static str {
                match self { $(Self::$variant => $manual,)* Self::Other => "" }
            }
        }
    };
}

faults! {
    DoubleMount = "double_mount", Critical, DataAtRisk, "#servers-and-observers",
        "Power off one of the two servers immediately, unless both names refer to the same server or two \
         file systems have the same name.";
    ServerDown = "server_down", Graded, Degraded, "#servers-and-observers";
    /// An HA manager or Pacemaker reports a host as lost, offline or fenced.
    HostState = "host_state", Graded, Indirect, "../ha/alerts.md";
    ObserverSilent = "observer_silent", Graded, Indirect, "#servers-and-observers",
        "The observer is the service that collects the server's metrics. If the server is up, run on it:";
    /// The kernel has logged an internal error, or another fault of the whole host.
    Kernel = "kernel", Graded, Degraded, "#kernel-messages";
    /// A disk, path, array or pool is degraded or has failed.
    Storage = "storage", Graded, Degraded, "#storage";
    /// The kernel has logged I/O errors for a device that a target uses.
    IoErrors = "io_errors", Warning, Degraded, "#kernel-messages",
        "Check the disk and its paths.";
    Network = "network", Graded, Degraded, "#changelogs-evictions-and-lnet";
    /// Data is damaged between a client and a server. Both hosts log a checksum error.
    BadChecksums = "bad_checksums", Warning, Degraded, "#kernel-messages",
        "Check the network adapter, the cables and the memory of the host that appears in all of these \
         kernel messages.";
    /// Lustre has switched a target to read-only, or reports it as unhealthy.
    TargetFailed = "target_failed", Critical, Unavailable, "#states-that-lustre-reports";
    ServerUnhealthy = "server_unhealthy", Critical, Unavailable, "#servers-and-observers",
        "The cause is a Lustre bug or a failing disk. On that server, run:";
    JobStorm = "job_storm", Warning, Degraded, "#metadata-storms",
        "A storm can slow down the file system for all users. Contact the job's owner, or suspend the job \
         in the batch system.";
    TargetDown = "target_down", Critical, Unavailable, "#servers-and-observers";
    MgsDown = "mgs_down", Warning, Degraded, "#connections-and-routers",
        "Mounted clients keep working, but new clients cannot mount the file system. The High \
         availability page shows why the MGS has not failed over.";
    NoFailoverHost = "no_failover_host", Graded, Indirect, "../ha/alerts.md";
    Recovery = "recovery", Graded, Unavailable, "../web/health.md#recovery";
    /// A client or an MDT has lost its connection to a target.
    TargetUnreachable = "target_unreachable", Critical, Unavailable, "#connections-and-routers";
    FileSystemSlow = "file_system_slow", Warning, Degraded, "#slow-targets",
        "Check what these targets have in common, such as a storage array or its network. Also check the \
         top jobs for one that does random I/O.";
    TargetStalled = "target_stalled", Critical, Unavailable, "#stalled-targets";
    TargetSlow = "target_slow", Warning, Degraded, "#slow-targets";
    /// Requests wait for a service thread.
    ServerOverloaded = "server_overloaded", Warning, Degraded, "#overloaded-servers",
        "Check the top jobs, and the disks of this server's targets. A low threads_max or an NRS rate \
         limit can also be the cause. On that server, run:";
    HungThreads = "hung_threads", Warning, Degraded, "#kernel-messages",
        "The stack traces show whether they wait for a disk, a lock or another server.";
    /// The observer hangs or fails while it reads one of its data sources.
    ReadBlocked = "read_blocked", Warning, Indirect, "#servers-and-observers",
        "Check for a hung disk or target. On that server, run:";
    TargetUnknown = "target_unknown", Critical, Unavailable, "#servers-and-observers";
    PolicyEngineDown = "policy_engine_down", Critical, Indirect, "#servers-and-observers",
        "Without an engine, no rule runs and the changelogs fill the MDTs. On the engine's host, run:";
    ChangelogBacklog = "changelog_backlog", Warning, Indirect, "#changelogs-evictions-and-lnet",
        "Uncleared records take up space on the MDT. Restart the program that reads them. If that program \
         is no longer used, deregister the consumer.";
    TargetFull = "target_full", Graded, Degraded, "#space";
    /// An OST is much fuller than its peers.
    TargetImbalance = "target_imbalance", Warning, Indirect, "#space",
        "This OST will be full long before the file system. Look for large files with few stripes, and \
         move them with lfs migrate. To list them, run on a Lustre client:";
    QuotaExceeded = "quota_exceeded", Warning, Degraded, "#quotas",
        "Writes by an owner who has reached a limit fail with \"Disk quota exceeded\". Ask the owner to \
         delete files, or raise the limit with lfs setquota. For details, run on a Lustre client:";
    /// Lustre avoids a target: it is deactivated or degraded, or gets no new objects.
    TargetAvoided = "target_avoided", Warning, Indirect, "#states-that-lustre-reports";
    /// No OST of a file system takes new objects.
    NoNewFiles = "no_new_files", Critical, Unavailable, "#states-that-lustre-reports",
        "The alerts of the OSTs give the causes. To see the state of each OST, run on a Lustre client:";
    /// An MDT is far behind in destroying the objects of deleted files.
    DestroyBacklog = "destroy_backlog", Warning, Indirect, "#states-that-lustre-reports";
    /// A client's probe of a target fails or exceeds its time limit.
    ProbeFailed = "probe_failed", Critical, Unavailable, "#probes";
    ProbeSlow = "probe_slow", Warning, Degraded, "#probes";
    Evictions = "evictions", Warning, Degraded, "#changelogs-evictions-and-lnet";
    /// Lustre keeps logging an error that has no kind of its own.
    RecurringErrors = "recurring_errors", Warning, Indirect, "#kernel-messages",
        "An operation keeps failing. If the errors are harmless, mute the alert. To read them, run on \
         that host:";
    /// The HSM coordinator of an MDT is stopped or disabled.
    CoordinatorOff = "coordinator_off", Critical, Unavailable, "#states-that-lustre-reports";
    HsmDaemonDown = "hsm_daemon_down", Critical, Unavailable, "#servers-and-observers",
        "Files cannot be restored while the daemon is down. On the daemon's host, run:";
    /// A mover cannot reach one of its archives.
    ArchiveUnavailable = "archive_unavailable", Graded, Degraded, "../hsm/troubleshooting.md";
    ArchivePaused = "archive_paused", Graded, Degraded, "../hsm/troubleshooting.md",
        "On the movers' hosts, check that the HSM archive is mounted and has free space. Archiving then \
         resumes automatically, or at once with:";
    MoverUnavailable = "mover_unavailable", Graded, Indirect, "../hsm/troubleshooting.md";
    NoMover = "no_mover", Graded, Unavailable, "../hsm/troubleshooting.md";
    /// The HSM daemon is waiting for an MDT.
    HsmDelayed = "hsm_delayed", Graded, Indirect, "../hsm/troubleshooting.md";
    /// A worker of the policy engine fails or hangs.
    PolicyStalled = "policy_stalled", Graded, Indirect, "../policy/alerts.md";
    /// The policy engine may have missed changelog records.
    ChangelogIncomplete = "changelog_incomplete", Graded, Indirect, "../policy/alerts.md";
    RuleBlocked = "rule_blocked", Graded, Indirect, "../policy/alerts.md";
    UnarchivedData = "unarchived_data", Graded, Degraded, "../policy/alerts.md";
    /// Like `Other`, for the policy engine.
    PolicyOther = "policy_other", Graded, Indirect, "../policy/alerts.md";
}

/// The severity of the alerts of one kind that the web UI raises itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Grade {
    Critical,
    Warning,
    /// The evidence decides, such as how full a target is. It is a warning unless the rule finds worse.
    Graded,
}

impl Grade {
    pub(crate) fn usual_severity(self) -> Severity {
        match self {
            Self::Critical => Severity::Critical,
            Self::Warning | Self::Graded => Severity::Warning,
        }
    }

    #[cfg(test)]
    pub(crate) fn allows(self, severity: Severity) -> bool {
        self == Self::Graded || severity == self.usual_severity()
    }
}

/// How much a fault affects users, from most to least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Impact {
    DataAtRisk,
    Unavailable,
    Degraded,
    Indirect,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_kind_with_its_severity_and_its_section() {
        let manual = include_str!("../../../../docs/reference/web-alerts.md");
        for kind in Fault::ALL {
            let name = format!("`{}`", kind.name());
            let row = manual.lines().find(|line| line.starts_with('|') && line.contains(&name)).expect(&name);
            let cells: Vec<_> = row.split('|').skip(1).collect();

            let column = match kind.grade() {
                Grade::Critical => 1,
                Grade::Warning => 2,
                Grade::Graded => 3,
            };
            assert!(cells[0].contains(&format!("({})", kind.manual())), "{name}: {row}");
            assert!(cells[column].contains(&name), "{name}: {row}");
        }
    }
}
