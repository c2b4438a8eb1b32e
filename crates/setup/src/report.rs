//! The changes that a bundle causes on its host. A report contains no secret.

use serde::{Deserialize, Serialize};

use crate::bundle::Destination;
use crate::probe::{ConnectFailure, ProbeFailures};
use crate::service::Service;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Every file that is not already as the bundle has it.
    pub files: Vec<FileReport>,
    /// In the order in which they run.
    pub actions: Vec<UnitAction>,
    /// The units that systemd is still starting, or restarts after a failure.
    pub starting: Vec<String>,
    /// The units that setup has started before, and that no longer run.
    pub stopped: Vec<String>,
    /// The archive directories that are on the root disk, or whose mount is missing.
    pub doubtful_archives: Vec<String>,
    /// The services whose ports will be opened in firewalld.
    pub firewall: Vec<Service>,
    /// The instances of `coordinatool-mount@` to enable, and to disable.
    pub new_mount_retries: Vec<String>,
    pub obsolete_mount_retries: Vec<String>,
    /// One of the instances to enable was disabled after setup had enabled it.
    pub has_lost_mount_retry: bool,
    /// The reasons why the bundle cannot be installed.
    pub obstacles: Vec<Obstacle>,
    /// The obstacles that `--overwrite` has removed.
    pub overridden: Vec<Obstacle>,
    pub warnings: Vec<Warning>,
    /// The host has missed a step of the replacement of the certificate authority.
    pub skips_replacement_step: bool,
    /// The installed certificate that expires first.
    pub first_expiry: Option<Expiry>,
    /// The host's time during its examination, in seconds since the epoch.
    pub clock: Option<u64>,
    /// The least number of seconds by which that time is ahead. The host that runs setup computes it.
    #[serde(skip)]
    pub clock_lead_seconds: i64,
    /// The result of a probe. An older ctool ignores the probe, and returns `None`.
    pub probe_failures: Option<ProbeFailures>,
}

impl Report {
    /// Returns whether an installation would change anything.
    pub(crate) fn has_changes(&self) -> bool {
        self.differs_from_site_file() || !self.new_mount_retries.is_empty()
    }

    /// Like [`Self::has_changes`], but ignores the repeated mounts that setup has never enabled. Version 1.0.0 had
    /// none, and an upgrade alone must not make `ctool setup status` fail.
    pub(crate) fn differs_from_site_file(&self) -> bool {
        self.files.iter().any(|file| file.change != Change::KeepEdit)
            || !self.overridden.is_empty()
            || !self.firewall.is_empty()
            || self.has_lost_mount_retry
            || !self.obsolete_mount_retries.is_empty()
            || self.actions.iter().any(|unit| !unit.action.is_postponed())
    }

    /// Removes the obstacles that `--overwrite` can remove.
    pub(crate) fn override_obstacles(&mut self) {
        self.overridden.extend(self.obstacles.extract_if(.., |obstacle| obstacle.can_be_overridden()));
    }

    /// Returns whether an installation would start a service that is not running.
    pub(crate) fn starts_service(&self) -> bool {
        self.actions.iter().any(|unit| matches!(unit.action, Action::Initialize | Action::Start))
    }

    /// Returns whether a service cannot start yet.
    pub(crate) fn has_postponed_start(&self) -> bool {
        self.actions.iter().any(|unit| unit.action.is_postponed())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileReport {
    pub path: String,
    pub change: Change,
    /// The differing lines of a configuration file, with `-` or `+` in front.
    pub difference: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Create,
    /// The file is as setup last wrote it.
    Update,
    /// The file is as its package installed it.
    ReplaceDefault,
    /// The file was edited, and setup changes other lines.
    Merge,
    /// The file was edited, and setup has no change for it.
    KeepEdit,
    /// The file's edits conflict with setup's changes, or setup has not written it.
    Conflict,
    /// Like [`Self::Conflict`], with `--overwrite`.
    Overwrite,
    /// The file is empty, or no longer holds a key or a certificate.
    Repair,
    RestorePermissions,
    Remove,
    /// The host no longer needs the file, but it was edited and stays.
    Abandon,
}

impl Change {
    pub(crate) fn is_removal(self) -> bool {
        matches!(self, Self::Remove | Self::Abandon)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnitAction {
    pub service: Service,
    pub unit: String,
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    /// Stops the unit, writes its [seed](crate::bundle::Unit::seed), and starts it.
    Initialize,
    Start,
    Restart,
    Reload,
    Enable,
    /// Stops and disables a unit that the host no longer needs.
    Stop,
    /// Like [`Self::Stop`], for a unit whose successor has another mount point and needs the same ports.
    Replace,
    AwaitMount(String),
    AwaitDirectory(String),
}

impl Action {
    pub(crate) fn is_postponed(&self) -> bool {
        matches!(self, Self::AwaitMount(_) | Self::AwaitDirectory(_))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Expiry {
    pub path: String,
    /// Seconds since the epoch.
    pub time: u64,
    pub date: String,
}

/// A port on other hosts that this host cannot reach.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("cannot reach TCP port {port} on {hosts}: {cause}")]
pub(crate) struct ClosedPort {
    /// A node set.
    pub hosts: String,
    pub port: u16,
    pub cause: ConnectFailure,
}

/// A finding that does not stop an installation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Warning {
    #[error(
        "{0} is not mounted at boot, so the services may not return after a reboot; add it to /etc/fstab, and run \
         `systemctl daemon-reload`"
    )]
    NotMountedAtBoot(String),
    #[error("the archive's file system is not mounted on {0}; run `mount {0}`")]
    ArchiveNotMounted(String),
    #[error("the archive {0} is on this host's root file system; check that no mount is missing")]
    ArchiveOnRootDisk(String),
    #[error("cannot check that all hosts share the archive {directory}: {cause}")]
    ArchiveNotChecked { directory: String, cause: String },
    #[error("{0} is not valid yet, so TLS fails; correct the clocks, and run `ctool setup renew`")]
    InstalledCertificateNotValidYet(String),
    #[error(
        "the clock differs by {minutes} min from that of the host that runs setup; synchronize the clocks"
    )]
    ClockDiffers { minutes: u64 },
    #[error("{0}; check the firewalls and the host names")]
    ClosedPort(ClosedPort),
    #[error("{unit} is running but does not work: {cause}; see `journalctl -u '{unit}'`")]
    FailingUnit { unit: String, cause: String },
    #[error(
        "{0} is missing or not executable, so the targets of a file system cannot start here; install the \
         package lustre-resource-agents"
    )]
    UnusableResourceAgent(String),
}

impl Warning {
    /// Returns whether a part of the site does not work now.
    pub(crate) fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::ArchiveNotMounted(_)
                | Self::InstalledCertificateNotValidYet(_)
                | Self::ClosedPort(_)
                | Self::FailingUnit { .. }
        )
    }
}

/// A reason why a bundle cannot be installed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Obstacle {
    #[error(
        "the bundle is for {expected}, but this host is {found}, and {expected} does not resolve to an \
         address of this host"
    )]
    OtherHost { expected: String, found: String },
    #[error(
        "{0} is a loopback address on this host, so movers cannot reach the HSM daemon; correct /etc/hosts"
    )]
    LoopbackName(String),
    #[error("this host was set up with the keys of another site")]
    OtherSite,
    #[error("this host has newer certificates than those that setup would install")]
    OlderKeys,
    #[error("the package {0} is not installed")]
    MissingPackage(String),
    #[error("the fence agent {0} is not installed")]
    MissingFenceAgent(String),
    #[error("redis {0} is too old for TLS with host names; install 6.2 or later (RHEL 8: module redis:6)")]
    OldRedis(String),
    #[error("setup can run redis and etcd only on Debian, RHEL 8 to 10 and their derivatives")]
    UnknownPlatform,
    #[error("{0} has manual edits that conflict with setup's changes")]
    EditedFile(String),
    #[error("{0} was written by hand, or configures a redis server that already has data")]
    ForeignFile(String),
    #[error("the site file no longer includes redis, but redis stores the HSM queue")]
    DropsRedis,
    #[error("the site file no longer includes etcd, but etcd stores the managers' state")]
    DropsEtcd,
    #[error(
        "the site file replaces all HA managers at once, but only they have the file systems' definitions and the \
         cluster's state"
    )]
    ReplacesAllManagers,
    #[error("the site file replaces the only HSM daemon, which stores the HSM queue")]
    ReplacesOnlyDaemon,
    #[error(
        "the site file changes the name of the cluster {0}, so the managers would lose their agents and their state"
    )]
    RenamesCluster(String),
    #[error(
        "the site file no longer includes the destination {} of archive {}, so files whose only copy is \
         there could not be restored",
        .0.location,
        .0.archive_id
    )]
    DropsDestination(Destination),
    #[error("{0} is not mounted, so the change would stop services that cannot start again")]
    MissingMount(String),
    #[error("the archive directory {0} does not exist, so the change would stop all work with that archive")]
    MissingDirectory(String),
    #[error("the HA managers would reject the new configuration: {0}")]
    InvalidHaConfiguration(String),
    #[error("ha.yaml or ha.d has edits that were never loaded, and setup would load them too ({})", .0.join("; "))]
    UnloadedEdits(Vec<String>),
    #[error("ha.yaml or ha.d is missing or invalid, so setup cannot tell what its reload would change")]
    UnreadableHaFiles,
    #[error(
        "the bundle skips a step of the replacement of the certificate authority, so this host and those \
         without their new bundles would reject each other"
    )]
    SkipsReplacementStep,
    #[error(
        "the clock is {minutes} min behind that of the host that runs setup, so new certificates may not be \
         valid yet; correct the wrong clock"
    )]
    ClockBehind { minutes: u64 },
    #[error("the clock is {minutes} min ahead of that of the host that runs setup")]
    ClockAhead { minutes: u64 },
    #[error(
        "{0} is not valid yet by this host's clock; correct the clock of this host or of the one that has \
         issued it, and run setup there again"
    )]
    CertificateNotValidYet(String),
    #[error(
        "{directory} is not the same directory as on {other_host}, so a file could be restored only by the \
         mover that has archived it; mount the shared archive on both hosts, after moving any copies there"
    )]
    UnsharedArchive { directory: String, other_host: String },
    #[error(transparent)]
    ClosedPort(ClosedPort),
}

impl Obstacle {
    /// Returns whether the obstacle also harms the site as it is, and not only a change.
    pub(crate) fn is_fault(&self) -> bool {
        matches!(
            self,
            Self::ClockBehind { .. }
                | Self::ClockAhead { .. }
                | Self::CertificateNotValidYet(_)
                | Self::UnsharedArchive { .. }
                | Self::ClosedPort(_)
        )
    }

    /// Returns advice for the administrator, or `None` if `--overwrite` cannot remove this obstacle.
    fn choices(&self) -> Option<&'static str> {
        Some(match self {
            Self::OtherSite => {
                "run setup on the host that has the directories ca and site-secrets of that site; \
                 alternatively, --overwrite replaces all keys and interrupts the services"
            }
            Self::OlderKeys => {
                "pass --overwrite if you have restored ca and site-secrets from an older backup; if you are \
                 installing a bundle, create a new one"
            }
            Self::EditedFile(_) => {
                "pass --overwrite to replace the file and keep a copy, then make your edits again in the \
                 new file"
            }
            Self::ForeignFile(_) => "pass --overwrite to replace the file and keep a copy",
            Self::DropsRedis => "wait until no request is queued or running, and pass --overwrite",
            Self::DropsEtcd => "run `ctool ha etcd detach` on the remaining manager, and pass --overwrite",
            Self::ReplacesAllManagers => {
                "replace one of several managers at a time; for a single one, stop it, copy /etc/coordinatool/ha.d \
                 and /var/lib/coordinatool/ha to the new host, and pass --overwrite"
            }
            Self::ReplacesOnlyDaemon => {
                "wait until no request is queued or running, stop the daemon, and pass --overwrite"
            }
            Self::RenamesCluster(_) => "restore `name`; pass --overwrite only to undo a change of the name",
            Self::DropsDestination(_) => "pass --overwrite if you have moved or no longer need these copies",
            Self::UnloadedEdits(_) => "on this host, load them with `ctool ha reload`, or undo them",
            Self::UnreadableHaFiles => {
                "`ctool ha config diff` on this host shows the cause, and `ctool ha config pull` restores the \
                 files; alternatively, pass --overwrite"
            }
            Self::SkipsReplacementStep => {
                "pass --overwrite if the other hosts already have their new bundles, or if the services may be \
                 interrupted until all hosts have them"
            }
            Self::ClockAhead { .. } => "correct the wrong clock, or pass --overwrite",
            Self::ClosedPort(_) => "check the firewalls and the host names, or pass --overwrite",
            _ => return None,
        })
    }

    pub(crate) fn can_be_overridden(&self) -> bool {
        self.choices().is_some()
    }

    pub(crate) fn with_advice(&self) -> String {
        self.choices().map_or_else(|| self.to_string(), |choices| format!("{self}; {choices}"))
    }
}
