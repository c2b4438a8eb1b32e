//! Gathers the facts about a site. All queries have a timeout, and only the test of `buckets` writes anything.

pub(super) mod buckets;
pub(super) mod imperative_recovery;
pub(super) mod lustre;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use coordinatool_hsm_core::ops::{Failover, Status as DaemonStatus};
use coordinatool_lustre::mount::client_mount_points;
use coordinatool_policy_core::status::Status as PolicyStatus;
use coordinatool_tls::mover::files::certificates;
use coordinatool_tls::mover::{Asking, Credentials};
use coordinatool_tls::pki::peer::Facts as CertificateFacts;

use self::imperative_recovery::RecoveryState;
use self::lustre::{Lctl, Mdts, MgsLogs};
pub(super) use self::services::Service;
use super::worker::{Job, ProbeResult, Worker};
use super::{Options, Part};
use crate::hsm::failover::StandbyStatus;
use crate::hsm::which_daemon;
use crate::settings::Settings;

const DEFAULT_TLS_DIRECTORY: &str = "/etc/coordinatool/tls";

/// The status of the HA manager.
#[cfg(feature = "ha")]
pub(super) type ManagerStatus = coordinatool_ha_model::status::Status;
/// This build cannot interpret the status of the HA manager.
#[cfg(not(feature = "ha"))]
pub(super) type ManagerStatus = serde::de::IgnoredAny;

/// The input of all checks.
#[derive(Debug)]
pub(super) struct Facts {
    pub now: SystemTime,
    /// The output of `lctl get_param -n version`, or the reason why there is none.
    pub version: Result<String, String>,
    /// `None` if no mount was given and none could be chosen.
    pub mount: Option<MountFacts>,
    /// `None` with `--only ha`.
    pub hsm: Option<HsmFacts>,
    pub buckets: Vec<buckets::Bucket>,
    pub policy_engines: Vec<Service<PolicyStatus>>,
    /// `None` with `--only hsm`.
    pub manager: Option<Service<ManagerStatus>>,
    /// By file system. Empty with `--only hsm`, and on every host but the MGS.
    pub imperative_recovery: BTreeMap<String, RecoveryState>,
    pub certificates: Vec<Certificate>,
}

#[derive(Debug)]
pub(super) struct MountFacts {
    pub path: PathBuf,
    pub state: MountState,
}

#[derive(Debug)]
pub(super) enum MountState {
    Responds { fsname: String },
    Hangs { timeout: std::time::Duration },
    Error(String),
}

#[derive(Debug)]
pub(super) struct HsmFacts {
    /// Whether the command line implies that the site uses HSM.
    pub is_requested: bool,
    /// `None` if the file system could not be determined.
    pub fsname: Option<String>,
    pub daemon: Service<DaemonStatus>,
    /// Set if only a standby could be queried. `daemon` is then out of reach.
    pub standby: Option<StandbyStatus>,
    /// The error is the reason why the parameters could not be read.
    pub mdts: Result<Mdts, String>,
    /// The error is the reason why the logs could not be read.
    pub mgs_logs: Result<MgsLogs, String>,
    pub has_udev_rule: bool,
}

impl HsmFacts {
    /// Returns the failover group, as the active daemon or else a standby sees it.
    pub fn failover(&self) -> Option<&Failover> {
        match &self.daemon {
            Service::Running(status) => status.failover.as_ref(),
            _ => self.standby.as_ref().map(|standby| &standby.failover),
        }
    }
}

/// A certificate file on this host.
#[derive(Debug)]
pub(super) struct Certificate {
    pub path: PathBuf,
    pub expiry: Expiry,
}

#[derive(Debug)]
pub(super) enum Expiry {
    /// The earliest expiry of the certificates in the file, and its date as text.
    At(SystemTime, String),
    /// The file could not be examined, for a reason that says nothing about its content.
    Unknown(String),
    Invalid(String),
}

/// Gathers all facts. An error means that an option or the configuration file is invalid.
pub(super) async fn gather(options: &Options) -> Result<Facts, String> {
    let settings = services::settings(options)?;
    let lctl = Lctl { timeout: options.probe_timeout };
    let mounts = client_mount_points();

    let given_path = options.mount.as_ref().or(options.round_trip.as_ref());
    let mut mount = None;
    let mut fsname = options.daemon.place.fs.clone();
    if let Some(path) = given_path {
        let probed = probe_mount(path, options).await;
        let found = match &probed.state {
            MountState::Responds { fsname } => Some(fsname),
            _ => mounts.iter().find(|(_, point)| path.starts_with(point)).map(|(fsname, _)| fsname),
        };
        if let (Some(given), Some(found)) = (&fsname, found)
            && given != found
        {
            return Err(format!("--fs {given} contradicts {}, which is in {found}", path.display()));
        }
        fsname = fsname.or(found.cloned());
        mount = Some(probed);
    }

    let mut hsm = None;
    let mut buckets = Vec::new();
    let mut policy_engines = Vec::new();
    if options.includes(Part::Hsm) {
        let (daemon, standby) = services::daemon(options, &settings, fsname.as_deref()).await?;
        if let (None, Service::Running(status)) = (&fsname, &daemon) {
            fsname = Some(status.fsname.clone());
        }
        let devices = lctl.mdt_devices().await;
        if fsname.is_none() {
            let served = devices.iter().flatten().filter_map(|mdt| lustre::fsname_of(mdt));
            fsname = only(served.chain(mounts.keys().map(String::as_str)).collect()).map(str::to_owned);
        }
        let (mdts, mgs_logs) = match (&fsname, devices) {
            (Some(fsname), Ok(devices)) => (lctl.mdts(fsname, &devices).await, lctl.mgs_logs(fsname).await),
            (None, Ok(devices)) if devices.is_empty() => {
                both_fail("no Lustre file system was found on this host")
            }
            (None, Ok(_)) => both_fail("this host has several file systems, and none was chosen with --fs"),
            (_, Err(reason)) => both_fail(&reason),
        };
        let destinations = which_daemon::destinations(&options.daemon.place);
        buckets = buckets::test_all(&destinations, fsname.as_deref(), options.probe_timeout).await;
        policy_engines = services::policy_engines(options, fsname.as_deref()).await;
        let is_requested = options.only.is_some() || options.round_trip.is_some();
        hsm = Some(HsmFacts {
            is_requested,
            fsname: fsname.clone(),
            daemon,
            standby,
            mdts,
            mgs_logs,
            has_udev_rule: lustre::has_udev_rule(),
        });
    }
    if mount.is_none()
        && let Some(path) = fsname.and_then(|fsname| mounts.get(&fsname))
    {
        mount = Some(probe_mount(path, options).await);
    }

    let mut manager = None;
    let mut imperative_recovery = BTreeMap::new();
    if options.includes(Part::Ha) {
        manager = Some(services::manager(options).await?);
        imperative_recovery = lctl.imperative_recovery().await;
    }
    if let (Some(server), Some(hsm), Some(manager)) = (&options.daemon.remote.server, &mut hsm, &mut manager)
        && matches!((&hsm.daemon, &*manager), (Service::NoSign, Service::NoSign))
    {
        let cause = format!("neither a daemon nor an HA manager accepts API connections at {server}");
        hsm.daemon = Service::Down(cause.clone());
        *manager = Service::Down(cause);
    }
    Ok(Facts {
        now: SystemTime::now(),
        version: lctl.version().await,
        mount,
        hsm,
        buckets,
        policy_engines,
        manager,
        imperative_recovery,
        certificates: read_certificates(options, &settings),
    })
}

fn only(names: BTreeSet<&str>) -> Option<&str> {
    names.first().copied().filter(|_| names.len() == 1)
}

fn both_fail<A, B>(reason: &str) -> (Result<A, String>, Result<B, String>) {
    (Err(reason.to_owned()), Err(reason.to_owned()))
}

async fn probe_mount(path: &Path, options: &Options) -> MountFacts {
    let timeout = options.probe_timeout;
    let state = match Worker::start(&Job::ProbeMount(path.to_owned())) {
        Ok(mut worker) => {
            let result = tokio::time::timeout(timeout, worker.receive::<ProbeResult>()).await;
            worker.kill();
            match result {
                Ok(Some(Ok(fsname))) => MountState::Responds { fsname },
                Ok(Some(Err(error))) => MountState::Error(error),
                Ok(None) => {
                    MountState::Error("the process that probes the mount exited unexpectedly".to_owned())
                }
                Err(_) => MountState::Hangs { timeout },
            }
        }
        Err(error) => MountState::Error(format!("cannot start a process to probe the mount: {error}")),
    };
    MountFacts { path: path.to_owned(), state }
}

/// Reads the certificates in the TLS directory, the one given with `--certificate`, and those in the configuration file.
fn read_certificates(options: &Options, settings: &Settings) -> Vec<Certificate> {
    let directory = options.tls_dir.as_deref().unwrap_or(Path::new(DEFAULT_TLS_DIRECTORY));
    let mut found = Vec::new();
    let mut paths: BTreeSet<PathBuf> = options.daemon.remote.certificate.iter().cloned().collect();
    match std::fs::read_dir(directory) {
        Ok(entries) => {
            let files = entries.flatten().map(|entry| entry.path());
            paths.extend(files.filter(|path| path.extension().is_some_and(|extension| extension == "crt")));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && options.tls_dir.is_none() => {}
        Err(error) => found.push(Certificate {
            path: directory.to_owned(),
            expiry: Expiry::Unknown(format!("cannot list the directory: {error}")),
        }),
    }
    if options.includes(Part::Hsm)
        && let Ok(Some(Credentials::Certificate { authority, certificate, .. })) =
            settings.security.credentials(Asking::Anybody)
    {
        paths.extend([authority, certificate]);
    }
    found.extend(paths.into_iter().map(|path| Certificate { expiry: read_expiry(&path), path }));
    found
}

fn read_expiry(path: &Path) -> Expiry {
    if !cfg!(feature = "ha") {
        return Expiry::Unknown("this build of ctool cannot parse certificates".to_owned());
    }
    if std::fs::File::open(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        return Expiry::Unknown("this user may not read the file".to_owned());
    }
    let parsed = certificates(path).map_err(|error| error.what).and_then(|chain| {
        chain.iter().map(|certificate| CertificateFacts::of(certificate)).collect::<Result<Vec<_>, _>>()
    });
    match parsed.map(|chain| chain.into_iter().min_by_key(|certificate| certificate.until)) {
        Ok(Some(first)) => Expiry::At(first.until, first.until_text),
        Ok(None) => Expiry::Invalid("the file contains no certificate".to_owned()),
        Err(error) => Expiry::Invalid(error),
    }
}
