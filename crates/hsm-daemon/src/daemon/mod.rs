//! The daemon's life cycle: startup, serving and shutdown.

mod inputs;
mod lustre;
mod recovery;
mod reload;
mod signals;
mod sole_daemon;
mod stop;

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_core::{Coordinator, HsmConfig};
use coordinatool_lustre::guard::Claim;
use coordinatool_lustre::mount::{Mount, MountError};
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::{Logging, NOTICE};
use coordinatool_system::supervisor;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use self::inputs::{feed, timers};
pub use self::lustre::end_registrations;
use self::recovery::{read_store, recover};
use self::signals::Signals;
use self::sole_daemon::SoleDaemon;
use self::stop::stop;
use super::config::{Limits, Loaded, Lustre, Note, Settings};
use super::ha_child::HaChild;
use super::listener::Acceptor;
use super::names::Names;
use super::options::Options;
use super::reconcile::Intake;
use super::reconcile::periodic::Periodic;
use super::record::Record;
use super::reporting::Reporting;
use super::restore_ahead::RestoreAhead;
use super::security::Credentials;
use super::security::listeners::{ListenError, Listeners};
use super::shell::Shell;
use super::stores::OpenError;
use crate::api::sockets::Api;
use crate::handover::Inherited;
use crate::{reconcile, stores};

/// An error that stops the daemon or prevents its start.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    /// The mount point cannot be used, or the copytool registration failed.
    #[error(transparent)]
    Mount(#[from] MountError),
    /// The store cannot be opened or recovered.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// A listener for movers and clients cannot be set up.
    #[error(transparent)]
    Entrance(#[from] ListenError),
    /// The directory of the reporting files cannot be opened.
    #[error("cannot open reporting_dir {dir} in {mount}: {source}")]
    Reporting { dir: String, mount: PathBuf, source: io::Error },
    /// The request record cannot be opened.
    #[error("cannot write to record_dir {}: {source}", dir.display())]
    Record { dir: PathBuf, source: io::Error },
    /// The API cannot be started.
    #[error("cannot serve the API: {0}")]
    Api(io::Error),
    /// An operating system resource, such as a thread, is unavailable.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// A second stop signal arrived before the clean shutdown finished.
    #[error("Got killed twice, no longer waiting: changes that were not stored yet are lost")]
    KilledTwice,
    #[error("cannot close the store cleanly: {0}")]
    NotClosed(String),
    /// Another daemon serves the file system.
    #[error(
        "cannot serve {fsname}: {other} is already serving it. Two daemons could run a request twice and destroy data; \
         stop the other one first"
    )]
    SecondDaemon {
        fsname: String,
        /// The daemon that is serving.
        other: Claim,
    },
    /// Another daemon took over while this one was evicted from Lustre or not responding.
    #[error("stopped serving {fsname}: {other} has taken over")]
    Replaced {
        fsname: String,
        /// The daemon that has taken over.
        other: Claim,
    },
    /// The claims of other daemons could not be read.
    #[error("cannot check for a second daemon in {}: {source}", directory.display())]
    Claim { directory: PathBuf, source: io::Error },
}

impl DaemonError {
    /// Returns the process exit code. The systemd units do not restart a daemon that exits with
    /// `EX_UNAVAILABLE` (69), because it would take over as soon as the serving daemon is restarted.
    pub(super) fn exit_code(&self) -> u8 {
        if matches!(self, Self::SecondDaemon { .. }) { 69 } else { 1 }
    }
}

/// Starts the daemon, serves until it is stopped, and shuts it down.
pub fn run(
    options: &Options,
    loaded: Loaded,
    logging: &Logging,
    ha: Option<&HaChild>,
    mut inherited: Inherited,
) -> Result<(), DaemonError> {
    log_notes(&loaded.notes);
    let settings = loaded.settings;
    let files = coordinatool_system::file_limit::raise_file_limit();
    let mount = match &settings.lustre {
        Lustre::Mount(path) => match Mount::open(path, settings.fsname.as_deref()) {
            Ok(mount) => Some(mount),
            Err(error) => {
                end_registrations(inherited.give_up());
                return Err(error.into());
            }
        },
        Lustre::None => None,
    };
    let fsname = match (&mount, &settings.fsname) {
        (Some(mount), _) => mount.fsname().to_owned(),
        (None, Some(told)) => told.clone(),
        // Not reached: a configuration without a mount point must have `fsname`.
        (None, None) => String::new(),
    };
    let old_roots = inherited.old_roots();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let local = tokio::task::LocalSet::new();
    let daemon = Daemon {
        options,
        settings,
        logging,
        ha,
        mount,
        fsname,
        files,
        old_roots,
        inherited,
        credentials: None,
        intake: None,
    };
    runtime.block_on(local.run_until(daemon.serve()))
}

fn log_notes(notes: &[Note]) {
    for note in notes {
        match note {
            Note::Warn(text) => tracing::warn!("{text}"),
            Note::Info(text) => tracing::info!("{text}"),
        }
    }
}

/// Starts the writer of the reporting files, if `reporting_dir` is set.
fn start_reporting(settings: &Settings) -> Result<Option<Reporting>, DaemonError> {
    let Some(dir) = &settings.reporting_dir else { return Ok(None) };
    let mount = match &settings.lustre {
        Lustre::Mount(path) => path.clone(),
        Lustre::None if dir.starts_with('/') => PathBuf::from("/"),
        Lustre::None => {
            tracing::warn!(
                "reporting_dir {dir} is a relative path, but there is no mount point; reporting \
                     disabled"
            );
            return Ok(None);
        }
    };
    let failed = |source| DaemonError::Reporting { dir: dir.clone(), mount: mount.clone(), source };
    Reporting::start(&mount, dir).map(Some).map_err(failed)
}

/// Returns the random seed with which the core breaks ties.
fn seed(clock: &Clock) -> u64 {
    clock.now().wall.0.unsigned_abs() ^ (u64::from(std::process::id()) << 32)
}

struct Daemon<'a> {
    options: &'a Options,
    settings: Settings,
    logging: &'a Logging,
    /// The HA manager child process, which also reloads on SIGHUP.
    ha: Option<&'a HaChild>,
    mount: Option<Mount>,
    fsname: String,
    files: usize,
    /// Descriptors from the previous run.
    inherited: Inherited,
    /// Mount roots with copytool registrations from previous runs, which must be ended.
    old_roots: Vec<OwnedFd>,
    /// The credentials and access policy. Set once the listeners are bound.
    credentials: Option<Credentials>,
    /// The state of reconciliation. Set once the daemon is connected to Lustre.
    intake: Option<Intake>,
}

impl Daemon<'_> {
    async fn serve(mut self) -> Result<(), DaemonError> {
        let mut signals = Signals::new()?;
        let (inputs, received) = unbounded_channel();
        let clock = Clock::new();
        let ask_lustre = matches!(self.settings.lustre, Lustre::Mount(_));
        let hsm = HsmConfig { fsname: self.fsname.clone(), ask_lustre, ..self.settings.hsm.clone() };
        let mut core = Coordinator::new(hsm, seed(&clock), clock.now());

        // Start reading an inherited pipe first, because the kernel blocks while the pipe is full.
        let (mount, mut adopted) = self.take_over(&inputs)?;

        let store = stores::open(&self.settings, &self.fsname)?;
        match &store {
            Some(opened) => tracing::info!("requests are stored in the {}", opened.store.describe()),
            None => {
                tracing::warn!("requests are kept in memory only and will be lost if the daemon restarts")
            }
        }
        let kind = store.as_ref().map(|opened| opened.store.describe()).unwrap_or_default();
        let reporting = start_reporting(&self.settings)?;
        let record = self.start_record(clock.now().wall)?;
        let names = Names::start()?;

        // Bind the API first, so that it exists as soon as the mover port accepts connections.
        let mut api = self.bind_api()?;
        let listeners = Listeners::bind(&self.settings, &self.fsname, self.files, &mut self.inherited)?;
        let credentials = listeners.credentials.clone();
        self.credentials = Some(credentials.clone());
        api.listen(&self.settings.security, &credentials).map_err(DaemonError::Api)?;
        let kept = listeners.listeners()?;
        let addresses = listeners.addresses();
        let plain_rule = listeners.plain_rule();
        let mut sole = None;
        if let Some(mount) = &mount {
            let archive_ids = &self.settings.hsm.archive_ids;
            sole = SoleDaemon::acquire(mount, archive_ids, &mut adopted, &mut signals).await?;
            if sole.is_none() {
                return Ok(());
            }
        }
        // Read the store only after acquiring the port and the claim: a second daemon must not take over the
        // requests in a shared store.
        let (committer, found) = match store {
            None => (None, None),
            Some(opened) => {
                core.read_store_first();
                let (committer, found) = read_store(opened, inputs.clone())?;
                (Some(committer), Some(found))
            }
        };
        let limits = self.settings.limits;
        let shell =
            Rc::new(Shell::new(core, clock, self.fsname.clone(), committer, reporting, limits.client_buffer));
        if let Some(record) = record {
            shell.record_to(record);
        }
        tokio::task::spawn_local(timers(Rc::clone(&shell)));
        // Accept movers immediately. They are dispatched requests once recovery has finished.
        let max = self.max_connections(limits, listeners.handshakes());
        let open = listeners.open(Acceptor::new(Rc::clone(&shell), names, limits, max, credentials))?;
        let stop_requested = match found {
            None => false,
            Some(found) => recover(&shell, found, &mut signals).await?,
        };

        // Connect to Lustre after recovery, so that recovered requests are queued before new ones.
        let mut copytool = self.connect_lustre(mount.clone(), adopted, &shell, &inputs)?;
        let (reconcile, told) = watch::channel(self.settings.reconcile.clone());
        let ahead = RestoreAhead::start(&self.settings.restore_ahead, mount.clone())?;
        let intake = Intake::new(&self.fsname, mount, told);
        intake.configure(&self.settings.security, &self.settings.hsm.archive_ids);
        self.intake = Some(intake.clone());
        let periodic = Periodic::new(Rc::clone(&shell), intake.clone());
        tokio::task::spawn_local(periodic.run(self.settings.hsm.settle));
        let closed = tokio::task::spawn_local(feed(Rc::clone(&shell), self.fsname.clone(), ahead, received));
        let serving = self.serving(&addresses, &kind);
        let parts = crate::api::sockets::Parts { fsname: self.fsname.clone(), store: kind, intake };
        api.serve(&shell, parts).map_err(DaemonError::Api)?;
        tracing::info!(target: NOTICE, "{serving}");
        if let Some(rule) = plain_rule {
            tracing::info!(target: NOTICE, "{rule}");
        }
        tracing::info!(target: NOTICE, "Starting main loop");
        supervisor::ready(&format!("serving {}", self.fsname));

        if !stop_requested {
            let successor = tokio::select! {
                () = self.until_stopped(&shell, &reconcile, &mut signals) => None,
                other = sole_daemon::replaced(sole.as_mut()) => Some(other),
            };
            if let Some(other) = successor {
                // Exit as in a crash: nothing more is dispatched, and the store may belong to the successor by now.
                shell.stop();
                return Err(DaemonError::Replaced { fsname: self.fsname.clone(), other });
            }
        }

        supervisor::stopping();
        drop(open);
        let stop = stop(&shell, copytool.as_mut(), closed);
        tokio::select! {
            result = stop => {
                if result.is_ok() {
                    self.hand_over(&kept, copytool);
                }
                result
            }
            name = signals.stop.next() => {
                tracing::warn!("Got signal {name} again");
                Err(DaemonError::KilledTwice)
            }
        }
    }

    fn start_record(&self, now: Wall) -> Result<Option<Record>, DaemonError> {
        let Some(settings) = &self.settings.record else { return Ok(None) };
        let failed = |source| DaemonError::Record { dir: settings.directory.clone(), source };
        Record::start(settings.clone(), &self.fsname, now).map(Some).map_err(failed)
    }

    /// Returns the one-line startup summary for the log.
    fn serving(&self, addresses: &str, store: &str) -> String {
        let mount = match &self.settings.lustre {
            Lustre::Mount(path) => format!("mounted on {}", path.display()),
            Lustre::None => "without Lustre".to_owned(),
        };
        let kept = if store.is_empty() { "memory only".to_owned() } else { format!("the {store}") };
        format!(
            "coordinatool {} serves {} ({mount}) on {addresses}; requests are kept in {kept}",
            env!("CARGO_PKG_VERSION"),
            self.fsname
        )
    }

    fn bind_api(&self) -> Result<Api, DaemonError> {
        let wanted = crate::api::sockets::Wanted {
            place: &self.settings.api,
            group: self.settings.api_group.as_deref(),
            read_group: self.settings.api_read_group.as_deref(),
            metrics: self.settings.metrics_listen.as_deref(),
            fsname: &self.fsname,
        };
        Api::bind(&wanted).map_err(DaemonError::Api)
    }

    fn max_connections(&self, limits: Limits, handshakes: usize) -> usize {
        let files = self.files - handshakes;
        if limits.connections == 0 { files } else { limits.connections.min(files) }
    }

    /// Handles reloads and the watchdog until a stop signal arrives, or until the last running request
    /// completes after `lock` 2 (lock and quit).
    async fn until_stopped(
        &mut self,
        shell: &Rc<Shell>,
        reconcile: &watch::Sender<reconcile::Settings>,
        signals: &mut Signals,
    ) {
        let interval = supervisor::watchdog_interval();
        let mut watchdog = tokio::time::interval(interval.unwrap_or(Duration::from_secs(86400)));
        watchdog.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                name = signals.stop.next() => {
                    tracing::info!("Got signal {name}, exiting");
                    return;
                }
                () = shell.terminate.notified() => {
                    tracing::info!(target: NOTICE, "the daemon was locked with the quit option and no request is running any \
                         more, exiting");
                    return;
                }
                _ = signals.hangup.recv() => {
                    self.ha.iter().for_each(|ha| ha.reload());
                    self.reload(shell);
                    reconcile.send_if_modified(|settings| {
                        let changed = *settings != self.settings.reconcile;
                        settings.clone_from(&self.settings.reconcile);
                        changed
                    });
                }
                _ = watchdog.tick(), if interval.is_some() => supervisor::alive(),
            }
        }
    }
}
