//! Startup and shutdown of the HA manager process. Neither affects the resources that run on the servers.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use coordinatool_ha_core::election;
use coordinatool_ha_core::election::{LocalCopy, Standby};
use coordinatool_ha_core::engine::{LostState, Start};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::{Config, Etcd};
use coordinatool_ha_model::ids::{ManagerId, ManagerRun};
use coordinatool_ha_model::state::{Record, State};
use coordinatool_system::clock::Clock;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::logging::NOTICE;
use coordinatool_system::service::Failure;
use coordinatool_system::{service, supervisor};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;

use super::configuration::{Keeper, WorkingCopy};
use super::etcd::leader::EtcdStore;
use super::etcd::self_check::SelfCheck;
use super::etcd::{Client, CopyFile};
use super::handle::{Manager, Order};
use super::journal::{Journal, Report};
use super::listeners::Listeners;
use super::options::{HaOptions, Options};
use super::restart::{EtcdSwitch, StandbySummary};
use super::shell::Store;
use crate::{batching, etcd, notify, reload, restart, shell};

/// The time that an exiting manager spends trying to give up its lease in etcd.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);

fn failed(error: io::Error) -> Failure {
    Failure::System(format!("cannot start: {error}"))
}

/// The entry point of `coordinatool ha-manager`. The first argument is the program name.
pub fn main(arguments: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    service::main(
        "coordinatool",
        Options::try_parse_from(arguments),
        |options| options.verbose,
        |options| run(&options.ha),
    )
}

/// Runs the manager until it receives SIGTERM or SIGINT.
///
/// # Errors
/// Fails if the manager cannot start or cannot continue.
pub fn run(options: &HaOptions) -> Result<(), Failure> {
    coordinatool_system::file_limit::raise_file_limit();
    coordinatool_system::keep_secrets();
    let file = options.config_file()?;
    let host = options.advertise.clone().unwrap_or_else(coordinatool_system::hostname);
    let process = Process {
        options,
        files: Arc::new(WorkingCopy::new(file.clone(), &options.state_dir, host)),
        file,
        switch: EtcdSwitch::new(&options.state_dir),
        run: ManagerRun(coordinatool_system::random().map_err(failed)?),
        clock: Clock::new(),
    };
    let runtime =
        coordinatool_system::runtime_builder().on_thread_park(batching::pause).build().map_err(failed)?;
    runtime.spawn(keep_alive());
    let end = match StandbySummary::inherited() {
        Some(summary) => runtime.block_on(process.with_etcd(summary)),
        None => runtime.block_on(process.begin()),
    };
    runtime.shutdown_background();
    match end? {
        End::Signal(signal) => tracing::info!("got {signal}, exiting; resources keep running on the servers"),
        End::Restart(summary) => return Err(failed(restart::execute(summary.as_ref()))),
    }
    supervisor::stopping();
    let _ = std::fs::remove_file(&options.socket);
    Ok(())
}

/// The context of one run of the manager.
struct Process<'a> {
    options: &'a HaOptions,
    file: PathBuf,
    files: Arc<WorkingCopy>,
    switch: EtcdSwitch,
    run: ManagerRun,
    clock: Clock,
}

/// The reason why a run ended.
enum End {
    Signal(&'static str),
    Restart(Option<StandbySummary>),
}

impl Process<'_> {
    /// Loads the configuration and the state. Then runs as the only manager, with the state in the local
    /// file, or restarts as a standby if etcd is in use.
    async fn begin(&self) -> Result<End, Failure> {
        let Self { options, .. } = self;
        let config = self.load()?;
        let endpoint = endpoint(options)?;
        let opened = Journal::open(&options.state_dir, || import(&options.statefile));
        // A full disk, or the lock of a manager that is still exiting, can be temporary. Report a system
        // failure, so that systemd retries.
        let (journal, state, lost) = opened.map_err(|error| Failure::System(error.to_string()))?;
        if let LostState::Damaged(what) = &lost {
            tracing::error!(
                "the stored state was damaged ({what}); querying the agents for the highest epoch"
            );
        }
        let config = match config.settings.etcd {
            None => config,
            Some(_) if self.switch.is_detached() => {
                self.files.follow();
                self.active_config(&state, None)?
            }
            Some(etcd) => {
                let summary = StandbySummary {
                    cluster: config.settings.cluster,
                    etcd,
                    etcd_user: config.settings.etcd_user,
                    copy: LocalCopy::of(&state),
                };
                return Ok(End::Restart(Some(summary)));
            }
        };
        let listeners = Listeners::bind(options)?;
        self.until_stopped(async {
            let (reported, reports) = mpsc::unbounded_channel();
            let journal = journal.start(move |report| drop(reported.send(report))).map_err(failed)?;
            let start = self.start(config, state, lost)?;
            Err(Failure::System(
                self.lead(start, (Store::File(journal), reports), endpoint, &listeners).await?,
            ))
        })
        .await
    }

    /// Runs as a standby until elected, and then as the leader until the leadership in etcd is lost.
    async fn with_etcd(
        &self,
        StandbySummary { cluster, etcd, etcd_user, copy }: StandbySummary,
    ) -> Result<End, Failure> {
        let mut client = Client::new(&cluster, &etcd)?.with_user(etcd_user)?;
        let mut file = CopyFile::open(&self.options.state_dir).map_err(failed)?;
        self.files.follow();
        let endpoint = endpoint(self.options)?;
        let listeners = Listeners::bind(self.options)?;
        let me = listeners.member(self.run, self.options);
        let mut standby = Standby::new(me.clone(), etcd.lease, copy);
        let lease = etcd.lease;
        let end = self
            .until_stopped(async {
                let (seen, leadership) = watch::channel(Default::default());
                let stored = LocalSet::new()
                    .run_until(async {
                        listeners.sockets()?.serve_standby(
                            leadership,
                            endpoint.clone(),
                            self.switch.clone(),
                            self.files.clone(),
                        );
                        tokio::task::spawn_local(forward_hangup(
                            signal(SignalKind::hangup())?,
                            self.options.socket.clone(),
                        ));
                        supervisor::ready("standing by");
                        let check = SelfCheck {
                            client: client.with_new_connection(),
                            cluster: cluster.clone(),
                            run: self.run,
                            endpoint: endpoint.clone(),
                            files: self.files.clone(),
                            pause: lease,
                        };
                        etcd::standby::wait(
                            &mut standby,
                            self.clock,
                            &mut client,
                            &mut file,
                            seen,
                            check.start(),
                        )
                        .await
                    })
                    .await
                    .map_err(failed)?;
                let state = election::restore(&stored, file.read().map_err(failed)?, &me.host);
                let state = state.map_err(|why| format!("cannot use the state stored in etcd: {why}"))?;
                drop(stored);
                let (reported, reports) = mpsc::unbounded_channel();
                let store = EtcdStore::start(
                    standby.into_leader(&state),
                    client.with_new_connection(),
                    file,
                    etcd.lease * 4,
                    reported,
                );
                let start = self.start(self.active_config(&state, Some(etcd))?, state, LostState::No)?;
                let why =
                    self.lead(start, (Store::Etcd(Box::new(store)), reports), endpoint, &listeners).await?;
                tracing::warn!("this manager lost the leadership and is restarting: {why}");
                Ok(End::Restart(None))
            })
            .await;
        let _ = tokio::time::timeout(
            RESIGN_TIMEOUT,
            client.with_new_connection().resign(&election::resign(self.run)),
        )
        .await;
        if !matches!(end, Ok(End::Restart(_))) {
            return end;
        }
        // Delay the restart, so that another manager can win the election first.
        self.until_stopped(async {
            tokio::time::sleep((lease / 4).min(RESIGN_TIMEOUT)).await;
            end
        })
        .await
    }

    /// Runs `work` until it finishes, a stop signal arrives, or etcd is attached or detached. On return, all
    /// its tasks have been dropped, which also kills all running fence agents.
    async fn until_stopped(&self, work: impl Future<Output = Result<End, Failure>>) -> Result<End, Failure> {
        let stop = service::stop().map_err(failed)?;
        let tasks = LocalSet::new();
        tokio::select! {
            end = tasks.run_until(work) => end,
            signal = stop => Ok(End::Signal(signal)),
            () = self.switch.switched() => Ok(End::Restart(None)),
        }
    }

    fn load(&self) -> Result<Config, Failure> {
        let loaded = self.files.load().map_err(Failure::User)?;
        loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(loaded.config)
    }

    /// Returns the configuration that is stored with the state. Reads the file only if none is stored.
    fn active_config(&self, state: &State, etcd: Option<Etcd>) -> Result<Config, Failure> {
        let mut config = match &state.configuration {
            Some(text) => {
                tracing::info!(target: NOTICE, "using the configuration stored with the state; run `ctool ha reload` to apply {}", self.file.display());
                let loaded = config::load(text, "the stored configuration");
                loaded
                    .map_err(|problems| Failure::User(problems.iter().map(ToString::to_string).collect()))?
                    .config
            }
            None => self.load()?,
        };
        config.settings.etcd = etcd;
        Ok(config)
    }

    fn start(&self, config: Config, state: State, lost: LostState) -> Result<Start, Failure> {
        let new_manager = ManagerId(coordinatool_system::random().map_err(failed)?);
        Ok(Start { config, manage: self.options.manage_resources, state, lost, new_manager, run: self.run })
    }

    /// Runs the engine and its API, and returns the reason why they had to stop.
    async fn lead(
        &self,
        mut start: Start,
        (store, reports): (Store, mpsc::UnboundedReceiver<Report>),
        endpoint: Option<Endpoint>,
        listeners: &Listeners,
    ) -> Result<String, Failure> {
        let keeper =
            Keeper::start(self.files.clone(), &mut start.config, &start.state).map_err(Failure::User)?;
        coordinatool_system::stay_in_memory();
        let switch = start.config.source.is_some().then(|| self.switch.clone());
        let detaches = switch.as_ref().is_some_and(EtcdSwitch::is_detached) && !start.state.detached;
        let agents = AgentPath::from_environment();
        let clock = self.clock;
        let (run, manager) = shell::start(shell::Parts { start, endpoint, agents, store, clock, reports });
        let manager = manager.with_keeper(keeper);
        listeners
            .sockets()
            .map_err(failed)?
            .serve_leader(crate::api::Context::new(manager.clone(), self.file.clone()), switch);
        tokio::task::spawn_local(notify::run(manager.clone()));
        let hangup = signal(SignalKind::hangup()).map_err(failed)?;
        tokio::task::spawn_local(reload_on_hangup(hangup, manager.clone(), self.file.clone()));
        if detaches {
            let order = Order {
                command: Command::Takeover,
                by: "etcd detach".to_owned(),
                reason: None,
                dry_run: false,
            };
            tokio::task::spawn_local(async move { manager.order(order).await });
        }
        tracing::info!(target: NOTICE, "the API is listening on {}", self.options.socket.display());
        supervisor::ready("serving");
        Ok(run.await)
    }
}

fn endpoint(options: &HaOptions) -> Result<Option<Endpoint>, String> {
    if options.insecure_loopback {
        return Ok(None);
    }
    let paths = Paths::in_directory(&options.tls_dir, &options.tls_name);
    let trust = Trust { server_name: options.server_name.clone(), ..Trust::default() };
    let endpoint = Endpoint::open(Role::Manager, paths, trust).map_err(|error| {
        format!(
            "{error} (create the certificates with `ctool cert init` and `ctool cert issue {} \
                 --role manager`, or set their directory with --tls-dir DIR)",
            options.tls_name
        )
    })?;
    endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(Some(endpoint))
}

/// Imports HALO's state file on the first start. An unreadable file is an error, because ignoring it could
/// put a host back in service that was deactivated in HALO.
fn import(file: &Path) -> io::Result<Vec<Record>> {
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => {
            return Err(io::Error::new(
                error.kind(),
                format!("cannot read {}: {error} (--statefile)", file.display()),
            ));
        }
    };
    let imported = config::halo_state::import(&bytes, Clock::new().now().wall.0);
    imported.warnings.iter().for_each(|warning| tracing::warn!("{}: {warning}", file.display()));
    tracing::warn!("{}: {} records imported", file.display(), imported.records.len());
    Ok(imported.records)
}

async fn reload_on_hangup(mut hangup: Signal, manager: Manager, file: PathBuf) {
    while hangup.recv().await.is_some() {
        match reload::reload(&manager, &file, "SIGHUP".to_owned(), None, false).await {
            Ok(answer) => answer.difference.iter().for_each(|line| tracing::info!(target: NOTICE, "{line}")),
            Err(problems) => {
                problems.iter().for_each(|problem| tracing::error!("{problem}"));
                tracing::error!("cannot reload the configuration; the previous configuration stays active");
            }
        }
    }
}

async fn forward_hangup(mut hangup: Signal, socket: PathBuf) {
    while hangup.recv().await.is_some() {
        match crate::api::sent_files::reload_through(&socket, "SIGHUP").await {
            Ok(()) => {
                tracing::info!(target: NOTICE, "the leader has loaded this manager's configuration files")
            }
            Err(why) => tracing::error!("cannot reload the configuration: {why}"),
        }
    }
}

async fn keep_alive() {
    let Some(interval) = supervisor::watchdog_interval() else { return };
    loop {
        supervisor::alive();
        tokio::time::sleep(interval).await;
    }
}
