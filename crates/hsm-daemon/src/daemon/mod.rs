//! The daemon's life cycle: startup, serving and shutdown.
//!
//! A *run* is one process of the daemon. It can inherit the sockets and the copytool registration of the
//! previous run. Without failover, the whole run is one term.

// A `DaemonError` occurs at most once per term, so its size does not matter.
#![allow(clippy::result_large_err)]

mod failover;
mod inputs;
mod lustre;
mod recovery;
mod reload;
mod signals;
mod sole_daemon;
mod stop;
mod term;

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_hsm_store::redis::{LeaseClient, LeaseError};
use coordinatool_lustre::guard::Claim;
use coordinatool_lustre::mount::{Mount, MountError};
use coordinatool_system::clock::Clock;
use coordinatool_system::logging::{Logging, NOTICE};
use coordinatool_system::supervisor;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

pub use self::lustre::end_registrations;
use self::signals::Signals;
use self::sole_daemon::SoleDaemon;
use self::stop::AtStop;
use self::term::{InputChannel, Outputs, Resources};
use super::config::{Loaded, Lustre, Note, Settings};
use super::ha_child::HaChild;
use super::names::Names;
use super::options::Options;
use super::reconcile::Reconciler;
use super::security::Credentials;
use super::security::listeners::{ListenError, Listeners};
use super::shell::Shell;
use super::stores::OpenError;
use crate::api::sockets::{Api, DaemonParts};
use crate::failover::Handle;
use crate::failover::elector::Elector;
use crate::handle::CoreHandle;
use crate::handover::Inherited;
use crate::{handover, reconcile, stores};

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
    #[error(
        "Got killed twice, no longer waiting: a second stop signal interrupted the shutdown, so changes \
         that were not stored yet are lost"
    )]
    KilledTwice,
    #[error("cannot close the store cleanly: {0}")]
    NotClosed(String),
    /// Another daemon serves the file system.
    #[error(
        "cannot serve {fsname}: {other} is already serving it. Two daemons could run a request twice and \
         destroy data; stop the other one first"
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
    /// The failover lease in redis cannot be used.
    #[error("cannot use {server} for failover: {source}")]
    Lease { server: String, source: LeaseError },
    /// A failover term ended before it could serve.
    #[error("the lease was lost, or redis failed, while the queue was being recovered")]
    TermEnded,
    /// The claims of other daemons could not be read.
    #[error("cannot check for a second daemon in {}: {source}", directory.display())]
    Claim { directory: PathBuf, source: io::Error },
}

impl DaemonError {
    /// Returns the process exit code. A refused second daemon exits with `EX_UNAVAILABLE` (69), and the
    /// systemd units do not restart it. Otherwise the second daemon would take over as soon as the serving
    /// daemon is restarted.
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
    let peer_descriptors = coordinatool_system::file_limit::raise_file_limit();

    let mount = match &settings.lustre {
        Lustre::Mount(path) => match Mount::open(path, settings.fsname.as_deref()) {
            Ok(mount) => Some(mount),
            Err(error) => {
                // End the previous run's registration, or the MDTs would keep sending requests to it.
                end_registrations(inherited.give_up());
                return Err(error.into());
            }
        },
        Lustre::None => None,
    };
    let fsname = match &mount {
        Some(mount) => mount.fsname().to_owned(),
        // A valid configuration without a mount point always has `fsname`.
        None => settings.fsname.clone().unwrap_or_default(),
    };

    // These are the previous run's registrations that this run does not continue, each as a descriptor of its
    // mount's root.
    let stale_registrations = inherited.old_roots();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_start(coordinatool_system::threads::use_process_name)
        .build()?;
    let tasks = tokio::task::LocalSet::new();
    let mut daemon = Daemon {
        options,
        reconcile_settings: watch::Sender::new(settings.reconcile.clone()),
        settings,
        logging,
        ha,
        mount,
        fsname,
        peer_descriptors,
        stale_registrations,
        inherited,
        credentials: None,
        reconciler: None,
    };
    let result = runtime.block_on(tasks.run_until(daemon.serve()));

    // Do not wait for calls that are blocked on an MDT.
    drop(tasks);
    runtime.shutdown_background();

    // If this daemon has never registered, it still holds the registrations of the previous run. End them
    // explicitly: up to Lustre 2.17.0, closing the descriptors does not end a registration, and the MDTs
    // would keep sending requests to it.
    daemon.stale_registrations.extend(daemon.inherited.give_up());
    end_registrations(daemon.stale_registrations);
    result
}

fn log_notes(notes: &[Note]) {
    for note in notes {
        match note {
            Note::Warn(text) => tracing::warn!("{text}"),
            Note::Info(text) => tracing::info!("{text}"),
        }
    }
}

struct Daemon<'a> {
    options: &'a Options,
    settings: Settings,
    logging: &'a Logging,
    /// The HA manager child process, which also reloads on SIGHUP.
    ha: Option<&'a HaChild>,
    mount: Option<Mount>,
    fsname: String,
    /// The number of file descriptors that peers may use.
    peer_descriptors: usize,
    /// Descriptors from the previous run.
    inherited: Inherited,
    /// Mount roots with copytool registrations from previous runs, which must be ended.
    stale_registrations: Vec<OwnedFd>,
    /// The credentials and access policy. Set once the listeners are bound.
    credentials: Option<Credentials>,
    /// The state of reconciliation. Set once the daemon may serve.
    reconciler: Option<Reconciler>,
    /// Publishes the reconciliation settings after a reload.
    reconcile_settings: watch::Sender<reconcile::Settings>,
}

/// The part of the startup that depends on `failover`.
enum Mode {
    Single(Box<Outputs>),
    Failover(Box<LeaseClient>),
}

impl Daemon<'_> {
    /// Binds the sockets, waits until the check for a second daemon allows this daemon to serve, and serves
    /// with or without failover until the daemon is stopped. Without Lustre, there is no check for a second
    /// daemon.
    async fn serve(&mut self) -> Result<(), DaemonError> {
        let mut signals = Signals::new()?;
        let clock = Clock::new();

        // Start reading an inherited pipe first, because the kernel blocks while the pipe is full.
        let mut channel = InputChannel::new();
        let mount = self.adopt_registration(&mut channel)?;

        // Without failover, create the core and open its outputs now: the store, the reporting files and the
        // record files. With failover, only connect to redis, because each term opens the store for itself.
        let mode = if self.settings.failover.enabled {
            Mode::Failover(Box::new(self.join_peers()?))
        } else {
            Mode::Single(Box::new(self.open_outputs(stores::open(&self.settings, &self.fsname)?, clock)?))
        };
        let reverse_dns = Names::start()?;

        // Bind the API first, so that it exists as soon as the mover port accepts connections.
        let mut api = self.bind_api()?;
        let listeners =
            Listeners::bind(&self.settings, &self.fsname, self.peer_descriptors, &mut self.inherited)?;
        self.credentials = Some(listeners.credentials.clone());
        api.listen(&self.settings.security, &listeners.credentials).map_err(DaemonError::Api)?;

        // The guard keeps a claim file in Lustre, which excludes a second daemon.
        let mut guard = None;
        if let Some(mount) = &mount {
            let archive_ids = &self.settings.hsm.archive_ids;
            let group = if let Mode::Failover(lease) = &mode { Some(lease.group()) } else { None };
            guard =
                SoleDaemon::acquire(mount, archive_ids, group, &mut channel.adopted_copytool, &mut signals)
                    .await?;
            if guard.is_none() {
                // A stop signal has arrived while this daemon was waiting.
                return Ok(());
            }
        }

        // Read the store only after acquiring the port and the claim: a second daemon must not take over the
        // requests in a shared store.
        let reconciler = Reconciler::new(&self.fsname, mount.clone(), self.reconcile_settings.subscribe());
        reconciler.configure(&self.settings.security, &self.settings.hsm.archive_ids);
        self.reconciler = Some(reconciler.clone());

        let (core, api_calls) = CoreHandle::new();
        let mut resources = Resources {
            clock,
            signals,
            names: reverse_dns,
            listeners,
            mount,
            guard,
            reconciler,
            core,
            api_calls,
        };
        match mode {
            Mode::Single(outputs) => self.serve_alone(*outputs, &mut resources, &mut api, channel).await,
            Mode::Failover(lease) => {
                self.serve_with_failover(*lease, &mut resources, &mut api, channel).await
            }
        }
    }

    /// Serves one term until the daemon is stopped.
    ///
    /// This is the life cycle without failover. After a clean stop, this function passes the listening
    /// sockets to the service manager. At a restart, it also passes the copytool registration. If another
    /// daemon takes over, this function fails without closing the store.
    async fn serve_alone(
        &mut self,
        outputs: Outputs,
        resources: &mut Resources,
        api: &mut Api,
        channel: InputChannel,
    ) -> Result<(), DaemonError> {
        let listeners = resources.listeners.for_term(&self.settings, &self.fsname)?;
        let mut term = self.start_term(resources, listeners, outputs, channel, None).await?;
        self.serve_api(api, resources, term.store_description.clone(), None)?;
        self.announce_serving(resources, &term.store_description);
        supervisor::ready(&format!("serving {}", self.fsname));

        let Resources { signals, guard, listeners, .. } = resources;
        if !signals.stop.was_received() {
            tokio::select! {
                () = self.handle_signals_until_stop(Some(&term.shell), None, signals) => {}
                other = sole_daemon::replaced(guard.as_mut()) => {
                    // Exit as in a crash: nothing more is dispatched, and the store may belong to the
                    // successor by now.
                    term.shell.stop();
                    return Err(self.replaced_by(other));
                }
            }
        }
        supervisor::stopping();

        // Keep the copytool registration only for a restart. After any other stop, the service manager closes
        // the descriptors. Up to Lustre 2.17.0, closing them does not end the registration.
        let keep_registration = handover::possible() && signals.stop.is_restart();
        let at_stop = if keep_registration { AtStop::KeepRegistration } else { AtStop::Unregister };
        let stopped = term.stop(at_stop, signals).await;

        // While the registration remains, the MDTs may still send requests to this mount. Leave the claim
        // file behind, so that the next daemon adopts those requests.
        if let Some(guard) = guard
            && (stopped.is_err() || !term.has_unregistered)
        {
            guard.leave_claim();
        }
        stopped?;

        let copytool = if keep_registration { term.copytool } else { None };
        if copytool.is_some() {
            // Do not end the stale registrations. Lustre has one registration per mount, so that could also
            // end the registration that is handed over.
            self.stale_registrations.clear();
        }
        self.hand_over(&listeners.listeners()?, copytool);
        Ok(())
    }

    fn replaced_by(&self, other: Claim) -> DaemonError {
        DaemonError::Replaced { fsname: self.fsname.clone(), other }
    }

    /// Starts the API thread. `store` describes the store.
    fn serve_api(
        &self,
        api: &mut Api,
        resources: &Resources,
        store: String,
        failover: Option<Handle>,
    ) -> Result<(), DaemonError> {
        let parts = DaemonParts { fsname: self.fsname.clone(), store, intake: resources.reconciler.clone() };
        let started = resources.clock.now().wall;
        api.start_thread(resources.core.clone(), parts, started, failover).map_err(DaemonError::Api)
    }

    fn bind_api(&self) -> Result<Api, DaemonError> {
        let settings = crate::api::sockets::ApiSettings {
            place: &self.settings.api,
            group: self.settings.api_group.as_deref(),
            read_group: self.settings.api_read_group.as_deref(),
            metrics: self.settings.metrics_listen.as_deref(),
            fsname: &self.fsname,
        };
        Api::bind(&settings).map_err(DaemonError::Api)
    }

    /// Handles reloads and the watchdog until a stop signal arrives, or until the last running request
    /// completes after `lock` 2 (lock and quit). A standby has no `shell`.
    async fn handle_signals_until_stop(
        &mut self,
        shell: Option<&Rc<Shell>>,
        elector: Option<&Elector>,
        signals: &mut Signals,
    ) {
        // Without a watchdog the timer is never polled, so its period does not matter.
        let interval = supervisor::watchdog_interval();
        let mut watchdog = tokio::time::interval(interval.unwrap_or(Duration::from_secs(86400)));
        watchdog.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                name = signals.stop.next() => {
                    tracing::info!("Got signal {name}, exiting");
                    return;
                }
                () = finished_after_lock_and_quit(shell) => {
                    tracing::info!(
                        target: NOTICE,
                        "the daemon was locked with the quit option and no request is running any more, \
                         exiting"
                    );
                    return;
                }
                _ = signals.hangup.recv() => self.handle_hangup(shell, elector),
                _ = watchdog.tick(), if interval.is_some() => supervisor::alive(),
            }
        }
    }

    /// Reloads the configuration, and passes it on to the parts that have their own copy.
    fn handle_hangup(&mut self, shell: Option<&Rc<Shell>>, elector: Option<&Elector>) {
        if let Some(ha) = self.ha {
            ha.reload();
        }
        self.reload(shell);

        if let Some(elector) = elector {
            elector.handle(coordinatool_hsm_core::failover::Event::MoverLease(self.settings.hsm.lease));
        }
        // A notification starts a reconciliation, so send one only for a real change.
        self.reconcile_settings.send_if_modified(|settings| {
            let has_changed = *settings != self.settings.reconcile;
            settings.clone_from(&self.settings.reconcile);
            has_changed
        });
    }
}

/// Completes when the last running request has completed after the message `lock` with the value 2 (lock and
/// quit). On a standby it never completes.
async fn finished_after_lock_and_quit(shell: Option<&Rc<Shell>>) {
    match shell {
        Some(shell) => shell.terminate.notified().await,
        None => std::future::pending().await,
    }
}
