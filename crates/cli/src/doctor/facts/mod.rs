//! Gathers the facts about a site. All queries have a timeout. Only the test of the S3 destinations (module
//! `buckets`) writes anything.

pub(super) mod buckets;
pub(super) mod imperative_recovery;
pub(super) mod lustre;
mod services;
mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use coordinatool_base::error::Result;
use coordinatool_hsm_api::{Failover, Status as DaemonStatus};
use coordinatool_lustre::mount::client_mount_points;
use coordinatool_policy_api::status::Status as PolicyStatus;
use coordinatool_tls::mover::files::certificates;
use coordinatool_tls::mover::{Credentials, PskChoice};
use coordinatool_tls::pki::peer::Facts as CertificateFacts;

use self::imperative_recovery::RecoveryState;
use self::lustre::{Lctl, Mdts, MgsLogs, Unreadable};
use self::services::DaemonFacts;
pub(super) use self::services::{ManagerStatus, Service};
use super::messages::{Job, ProbeResult};
use super::worker::Worker;
use crate::hsm::which_daemon;
use crate::options::doctor::{DoctorOptions, Part};
use crate::output::status::StandbyStatus;
use crate::settings::Settings;
use crate::site::{Site, is_bypassed};

const DEFAULT_TLS_DIRECTORY: &str = "/etc/coordinatool/tls";

/// The input of all checks.
#[derive(Debug)]
pub(super) struct Facts {
    pub now: SystemTime,
    /// The output of `lctl get_param -n version`, or the reason why there is none.
    pub version: Result<String, Unreadable>,
    /// `None` if no mount was given and none could be chosen.
    pub mount: Option<MountFacts>,
    /// One entry for each file system. Empty with `--only ha`.
    pub hsm: Vec<HsmFacts>,
    pub buckets: Vec<buckets::Bucket>,
    pub policy_engines: Vec<Service<PolicyStatus>>,
    /// One entry for each cluster. Empty with `--only hsm`.
    pub managers: Vec<Service<ManagerStatus>>,
    /// The state of imperative recovery for each file system. Empty with `--only hsm`, and if this host is
    /// not the MGS.
    pub imperative_recovery: BTreeMap<String, RecoveryState>,
    pub certificates: Vec<Certificate>,
    /// The services in `services.conf`, or the reason why they cannot be queried.
    pub site: Result<Option<Site>>,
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
    /// Set if only a standby could be queried. The status of the active daemon is then missing from `daemon`.
    pub standby: Option<StandbyStatus>,
    pub mdts: Result<Mdts, Unreadable>,
    pub mgs_logs: Result<MgsLogs, Unreadable>,
    pub has_udev_rule: bool,
}

impl HsmFacts {
    /// Returns the failover group, as the active daemon or else a standby sees it.
    pub(super) fn failover(&self) -> Option<&Failover> {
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

/// Gathers all facts. An error means that an option or the configuration file is invalid. With the HSM
/// checks, it also tests the S3 destinations, which writes to them.
pub(super) async fn gather(options: &DoctorOptions) -> Result<Facts> {
    let settings = services::settings(options)?;
    let lctl = Lctl { timeout: options.probe_timeout };
    let mounts = client_mount_points();

    // `--fs` or a given path selects the file system. Without them, the HSM facts may reveal it later.
    let mut mount = None;
    let local_daemon = &options.daemon.place;
    let mut fsname = local_daemon.fs.clone();
    if let Some(path) = options.mount.as_ref().or(options.round_trip.as_ref()) {
        let probed = probe_mount(path, options).await;
        fsname = file_system_of(&probed, fsname, &mounts)?;
        mount = Some(probed);
    }

    let site = query_site(options).await;
    let listed = site.as_ref().ok().and_then(Option::as_ref);

    let mut hsm = Vec::new();
    let mut buckets = Vec::new();
    let mut policy_engines = Vec::new();
    if options.includes(Part::Hsm) {
        hsm = gather_file_systems(options, &settings, &lctl, listed, fsname, &mounts).await?;
        fsname = hsm.first().and_then(|facts| facts.fsname.clone());

        let destinations = which_daemon::destinations(local_daemon);
        buckets = buckets::test_all(&destinations, fsname.as_deref(), options.probe_timeout).await;
        policy_engines = match listed {
            Some(site) if !site.policy.is_empty() => site.policy.iter().map(Service::from).collect(),
            _ => services::policy_engines(options, fsname.as_deref()).await,
        };
    }

    // Without a given path, probe the file system's mount on this host, if it has one.
    if mount.is_none()
        && let Some(path) = fsname.and_then(|fsname| mounts.get(&fsname))
    {
        mount = Some(probe_mount(path, options).await);
    }

    let mut managers = Vec::new();
    let mut imperative_recovery = BTreeMap::new();
    if options.includes(Part::Ha) {
        managers = match listed {
            Some(site) if !site.ha.is_empty() => site.ha.iter().map(Service::from).collect(),
            _ => vec![services::manager(options).await?],
        };
        imperative_recovery = lctl.imperative_recovery().await;
    }

    if let (Some(server), [hsm], [manager]) = (&options.daemon.remote.server, &mut hsm[..], &mut managers[..])
    {
        mark_down_if_neither_runs(server, &mut hsm.daemon, manager);
    }

    Ok(Facts {
        now: SystemTime::now(),
        version: lctl.version().await,
        mount,
        hsm,
        buckets,
        policy_engines,
        managers,
        imperative_recovery,
        certificates: read_certificates(options, &settings),
        site,
    })
}

/// Queries the services in `services.conf`, and drops those that `--only` excludes.
async fn query_site(options: &DoctorOptions) -> Result<Option<Site>> {
    if is_bypassed(&options.daemon, &options.policy, options.ha_socket.as_ref()) {
        return Ok(None);
    }
    let certificate = options.daemon.remote.certificate.as_deref();
    let Some(mut site) = Site::query(certificate, options.probe_timeout).await? else { return Ok(None) };

    if !options.includes(Part::Hsm) {
        site.hsm.clear();
        site.policy.clear();
    }
    if !options.includes(Part::Ha) {
        site.ha.clear();
    }
    Ok(Some(site))
}

/// Gathers the facts about the file system `fsname` or that of this host. Unless the command line selects a
/// file system, the result also has the facts about the other daemons in `services.conf`.
async fn gather_file_systems(
    options: &DoctorOptions,
    settings: &Settings,
    lctl: &Lctl,
    listed: Option<&Site>,
    fsname: Option<String>,
    mounts: &BTreeMap<String, PathBuf>,
) -> Result<Vec<HsmFacts>> {
    let is_selected = fsname.is_some();
    let own_index = listed.and_then(|site| site::daemons_of(site, fsname.as_deref()));
    let daemon = match listed.zip(own_index) {
        Some((site, index)) => services::listed_daemon(&site.hsm[index]),
        None => services::daemon(options, settings, fsname.as_deref()).await?,
    };
    let mut own = gather_hsm(options, lctl, daemon, fsname, mounts).await;
    let Some(site) = listed else { return Ok(vec![own]) };

    site::add_mdts_from_observers(site, &mut own).await;
    let mut all = vec![own];
    for (index, daemons) in site.hsm.iter().enumerate() {
        if !is_selected && Some(index) != own_index {
            all.push(site::other_file_system(site, daemons).await);
        }
    }
    Ok(all)
}

/// Marks the services as down if the host of `--server` runs neither an HSM daemon nor an HA manager. Each of
/// the two is optional, but the host must run at least one.
fn mark_down_if_neither_runs(
    server: &str,
    daemon: &mut Service<DaemonStatus>,
    manager: &mut Service<ManagerStatus>,
) {
    if matches!(daemon, Service::NotInUse) && matches!(manager, Service::NotInUse) {
        let cause = format!("neither a daemon nor an HA manager accepts API connections at {server}");
        *daemon = Service::Down(cause.clone());
        *manager = Service::Down(cause);
    }
}

/// Returns the file system of a probed path, or else `given`, the value of `--fs`. Fails if the two differ.
fn file_system_of(
    probed: &MountFacts,
    given: Option<String>,
    mounts: &BTreeMap<String, PathBuf>,
) -> Result<Option<String>> {
    // If the file system does not respond, take its name from the mount table.
    let found = match &probed.state {
        MountState::Responds { fsname } => Some(fsname),
        _ => mounts.iter().find(|(_, point)| probed.path.starts_with(point)).map(|(fsname, _)| fsname),
    };
    if let (Some(given), Some(found)) = (&given, found)
        && given != found
    {
        return Err(format!("--fs {given} contradicts {}, which is in {found}", probed.path.display()).into());
    }
    Ok(given.or(found.cloned()))
}

/// Queries the MDTs and the MGS. `fsname` is the file system that the command line selects.
async fn gather_hsm(
    options: &DoctorOptions,
    lctl: &Lctl,
    (daemon, standby): DaemonFacts,
    mut fsname: Option<String>,
    mounts: &BTreeMap<String, PathBuf>,
) -> HsmFacts {
    let devices = lctl.mdt_devices().await;

    // By default, check the daemon's file system, or else the only one that this host serves or mounts.
    if let (None, Service::Running(status)) = (&fsname, &daemon) {
        fsname = Some(status.fsname.clone());
    }
    if fsname.is_none() {
        let served = devices.iter().flatten().filter_map(|mdt| lustre::fsname_of(mdt));
        let names: BTreeSet<&str> = served.chain(mounts.keys().map(String::as_str)).collect();
        if names.len() == 1 {
            fsname = names.into_iter().next().map(str::to_owned);
        }
    }

    // Without a file system, neither the MDTs' parameters nor the logs of the MGS can be read.
    let (mdts, mgs_logs) = match (&fsname, devices) {
        (Some(fsname), Ok(devices)) => (lctl.mdts(fsname, &devices).await, lctl.mgs_logs(fsname).await),
        (None, Ok(devices)) if devices.is_empty() => {
            (Err(Unreadable::NoFileSystem), Err(Unreadable::NoFileSystem))
        }
        (None, Ok(_)) => (Err(Unreadable::SeveralFileSystems), Err(Unreadable::SeveralFileSystems)),
        (_, Err(reason)) => (Err(reason.clone()), Err(reason)),
    };

    // This function does not run with `--only ha`, so `--only` means `--only hsm`.
    let is_requested = options.only.is_some() || options.round_trip.is_some();
    HsmFacts { is_requested, fsname, daemon, standby, mdts, mgs_logs, has_udev_rule: lustre::has_udev_rule() }
}

async fn probe_mount(path: &Path, options: &DoctorOptions) -> MountFacts {
    let timeout = options.probe_timeout;
    let state = match Worker::start(&Job::ProbeMount(path.to_owned())) {
        Ok(mut worker) => {
            let result = tokio::time::timeout(timeout, worker.receive::<ProbeResult>()).await;
            worker.kill();
            match result {
                Ok(Some(ProbeResult::Responds { fsname })) => MountState::Responds { fsname },
                Ok(Some(ProbeResult::Failed { message })) => MountState::Error(message),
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

/// Reads the `*.crt` files in the TLS directory, and the certificate given with `--certificate`. If HSM is
/// checked, also reads the certificates that the configuration file names. A missing directory is reported
/// only if `--tls-dir` names it.
fn read_certificates(options: &DoctorOptions, settings: &Settings) -> Vec<Certificate> {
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

    // Any `PskChoice` works here. It only selects a pre-shared key, and has no effect if certificates are
    // configured.
    if options.includes(Part::Hsm)
        && let Ok(Some(Credentials::Certificate { authority, certificate, .. })) =
            settings.security.credentials(PskChoice::Anybody)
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

    let chain = match certificates(path) {
        Ok(chain) => chain,
        Err(error) => return Expiry::Invalid(error.what),
    };
    let parsed: Result<Vec<_>, _> =
        chain.iter().map(|certificate| CertificateFacts::parse(certificate)).collect();
    match parsed.map(|chain| chain.into_iter().min_by_key(|certificate| certificate.until)) {
        Ok(Some(first)) => Expiry::At(first.until, first.until_text),
        Ok(None) => Expiry::Invalid("the file contains no certificate".to_owned()),
        Err(error) => Expiry::Invalid(error.to_string()),
    }
}
