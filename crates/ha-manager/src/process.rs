//! Startup and shutdown of the HA manager process. Neither affects the resources that run on the servers.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use coordinatool_base::error;
use coordinatool_ha_api::ids::{ManagerId, ManagerRun};
use coordinatool_ha_core::election;
use coordinatool_ha_core::election::{LocalCopy, Member, Standby};
use coordinatool_ha_core::engine::{LostState, Start};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::{Config, Etcd, Settings};
use coordinatool_ha_model::state::{EventDetails, Record, State, log};
use coordinatool_system::clock::Clock;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::logging::NOTICE;
use coordinatool_system::service::Failure;
use coordinatool_system::{service, supervisor};
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::LocalSet;

use super::configuration::{ConfigVersions, WorkingCopy};
use super::etcd::leader::EtcdStore;
use super::etcd::self_check::SelfCheck;
use super::etcd::{Client, CopyFile};
use super::handle::{Manager, OperatorCommand};
use super::journal::{Journal, Report};
use super::listeners::Listeners;
use super::options::{HaOptions, Options};
use super::restart::{EtcdSwitch, StandbySummary};
use super::shell::{StopReason, Store};
use crate::{batching, etcd, notify, reload, restart, shell};

/// The time that an exiting manager spends trying to give up its lease in etcd.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);

fn start_failure(error: io::Error) -> Failure {
    Failure::System(format!("cannot start: {error}"))
}

/// Wraps an error that persists until the administrator changes the options or the files that they name.
fn usage_failure(error: impl ToString) -> Failure {
    Failure::User(vec![error.to_string()])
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
    // The manager needs one file descriptor for each server, so raise the limit. The manager's memory holds
    // the passwords of fence devices, so prevent memory dumps.
    coordinatool_system::file_limit::raise_file_limit();
    coordinatool_system::keep_secrets();

    let file = options.config_file()?;
    let host = options.advertise.clone().unwrap_or_else(coordinatool_system::hostname);
    let process = Process {
        options,
        files: Arc::new(WorkingCopy::new(file.clone(), &options.state_dir, host)),
        file,
        etcd_switch: EtcdSwitch::new(&options.state_dir),
        run: ManagerRun(coordinatool_system::random().map_err(start_failure)?),
        clock: Clock::new(),
    };

    let runtime = coordinatool_system::runtime_builder()
        .on_thread_park(batching::sleep_if_requested)
        .build()
        .map_err(start_failure)?;
    runtime.spawn(feed_systemd_watchdog());

    // Every manager first reads its configuration and state files. With etcd, the manager then restarts, to
    // release the memory that it used for reading. It passes a summary of the files across the restart.
    let exit = match StandbySummary::passed_across_restart() {
        Some(summary) => runtime.block_on(process.run_with_etcd(summary)),
        None => runtime.block_on(process.run_from_files()),
    };
    runtime.shutdown_background();

    match exit? {
        Exit::Signal(signal) => {
            tracing::info!("got {signal}, exiting; resources keep running on the servers")
        }
        // `replace_this_process` returns only if it fails.
        Exit::Restart(summary) => return Err(start_failure(restart::replace_this_process(summary.as_ref()))),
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
    etcd_switch: EtcdSwitch,
    run: ManagerRun,
    clock: Clock,
}

/// The reason why a run ended.
enum Exit {
    Signal(&'static str),
    Restart(Option<StandbySummary>),
}

/// The settings and connections of a manager with etcd. The manager uses them first as a standby, and then as
/// the leader.
struct Candidate<'a> {
    cluster: String,
    etcd: Etcd,
    member: Member,
    standby: Standby,
    client: &'a mut Client,
    copy: CopyFile,
    endpoint: Option<Endpoint>,
    listeners: &'a Listeners,
}

impl Process<'_> {
    /// Loads the configuration and the state. Then runs as the only manager, with the state in the local
    /// file, or restarts as a standby if etcd is in use.
    async fn run_from_files(&self) -> Result<Exit, Failure> {
        let options = self.options;
        let config = self.load_files()?;
        let endpoint = tls_endpoint(options).map_err(usage_failure)?;

        // A full disk, or the lock of a manager that is still exiting, can be temporary. Report a system
        // failure, so that systemd retries.
        let (mut journal, state, lost_state) =
            Journal::open(&options.state_dir, || import_halo_state(&options.statefile))
                .map_err(|error| Failure::System(error.to_string()))?;
        if let LostState::Damaged(what) = &lost_state {
            tracing::error!(
                "the stored state was damaged ({what}); querying the agents for the highest epoch"
            );
        }

        let config = match config.settings.etcd {
            None => config,
            // After `ctool ha etcd detach`, this manager runs alone, with the configuration that was in
            // force.
            Some(_) if self.etcd_switch.is_detached() => {
                self.files.start_following_stored_configuration();
                let without_etcd = None;
                self.active_config(&state, without_etcd)?
            }
            // A standby needs only the `StandbySummary`. The restart releases the memory that the full
            // configuration and state use.
            Some(etcd) => {
                let Settings { cluster, etcd_user, .. } = config.settings;
                let summary = StandbySummary { cluster, etcd, etcd_user, copy: LocalCopy::of(&state) };
                return Ok(Exit::Restart(Some(summary)));
            }
        };

        let listeners = Listeners::bind(options)?;
        self.until_signal_or_etcd_switch(async {
            let (report_sender, reports) = mpsc::unbounded_channel();
            let event_details = journal.take_event_details();
            let journal =
                journal.start(move |report| drop(report_sender.send(report))).map_err(start_failure)?;
            let start = self.engine_start(config, state, lost_state)?;

            // Without etcd, the engine stops only if its state cannot be stored.
            let reason =
                self.lead(start, event_details, Store::File(journal), reports, endpoint, &listeners).await?;
            Err(Failure::System(reason.to_string()))
        })
        .await
    }

    /// Runs as a standby until elected, and then as the leader until the leadership in etcd is lost. A stop
    /// signal or a detach from etcd also ends the run. The lease is then revoked. A former leader returns
    /// `Exit::Restart`, and becomes a standby again only after that restart.
    async fn run_with_etcd(&self, summary: StandbySummary) -> Result<Exit, Failure> {
        let StandbySummary { cluster, etcd, etcd_user, copy: copy_summary } = summary;
        let mut client = Client::new(&cluster, &etcd)
            .and_then(|client| client.with_user(etcd_user))
            .map_err(usage_failure)?;

        // Each manager copies the state from etcd to a local file, so that it can continue without etcd.
        let copy = CopyFile::open(&self.options.state_dir).map_err(start_failure)?;
        self.files.start_following_stored_configuration();
        let endpoint = tls_endpoint(self.options).map_err(usage_failure)?;
        let listeners = Listeners::bind(self.options)?;

        let lease = etcd.lease;
        let member = listeners.member(self.run, self.options);
        let standby = Standby::new(member.clone(), lease, copy_summary);
        let mut candidate = Candidate {
            cluster,
            etcd,
            member,
            standby,
            client: &mut client,
            copy,
            endpoint,
            listeners: &listeners,
        };

        let exit = self
            .until_signal_or_etcd_switch(async {
                // The standby's tasks run in a separate `LocalSet`, so that they end when this manager is
                // elected.
                let stored_state = LocalSet::new().run_until(self.stand_by(&mut candidate)).await;
                self.lead_with_etcd(candidate, stored_state.map_err(start_failure)?).await
            })
            .await;

        // Revoke the lease, so that a standby need not wait for it to expire.
        let resignation = election::resign(self.run);
        let _ = tokio::time::timeout(RESIGN_TIMEOUT, client.with_new_connection().resign(&resignation)).await;
        if !matches!(exit, Ok(Exit::Restart(_))) {
            return exit;
        }

        // Delay the restart, so that another manager can win the election first.
        self.until_signal_or_etcd_switch(async {
            tokio::time::sleep((lease / 4).min(RESIGN_TIMEOUT)).await;
            exit
        })
        .await
    }

    /// Serves the standby's API until this manager is elected. Returns the state that is stored in etcd.
    async fn stand_by(&self, candidate: &mut Candidate<'_>) -> io::Result<Vec<u8>> {
        let Candidate { cluster, etcd, standby, client, copy, endpoint, listeners, .. } = candidate;
        let (leadership_sender, leadership) = watch::channel(Default::default());
        listeners.sockets()?.serve_standby(
            leadership,
            endpoint.clone(),
            self.etcd_switch.clone(),
            self.files.clone(),
        );
        tokio::task::spawn_local(forward_hangup(signal(SignalKind::hangup())?, self.options.socket.clone()));
        supervisor::ready("standing by");

        let check = SelfCheck {
            client: client.with_new_connection(),
            cluster: cluster.clone(),
            run: self.run,
            endpoint: endpoint.clone(),
            files: self.files.clone(),
            has_manage_option: self.options.manage_resources,
            pause: etcd.lease,
        };
        etcd::standby::wait_until_elected(standby, self.clock, client, copy, leadership_sender, check.start())
            .await
    }

    /// Runs as the leader until the leadership is lost. `stored` is the state that was read from etcd.
    async fn lead_with_etcd(&self, candidate: Candidate<'_>, stored: Vec<u8>) -> Result<Exit, Failure> {
        let Candidate { etcd, member, standby, client, copy, endpoint, listeners, .. } = candidate;
        let (local_state, mut event_details) = copy.read().map_err(start_failure)?;
        let state = election::restore(&stored, local_state, &member.host)
            .map_err(|why| format!("cannot use the state stored in etcd: {why}"))?;
        event_details.extend(log::read_details(&stored));
        // This function runs for as long as the manager leads, so free the memory now.
        drop(stored);

        let (report_sender, reports) = mpsc::unbounded_channel();
        let leader = standby.into_leader(&state);
        let health_interval = etcd.lease * 4;
        let store =
            EtcdStore::start(leader, client.with_new_connection(), copy, health_interval, report_sender);

        let start = self.engine_start(self.active_config(&state, Some(etcd))?, state, LostState::No)?;
        let reason = self
            .lead(start, event_details, Store::Etcd(Box::new(store)), reports, endpoint, listeners)
            .await?;
        tracing::warn!(
            event = "leadership_lost",
            "this manager lost the leadership and is restarting: {reason}"
        );
        Ok(Exit::Restart(None))
    }

    /// Runs `work` until it finishes, a stop signal arrives, or etcd is attached or detached. On return, all
    /// its tasks have been dropped, which also kills all running fence agents.
    async fn until_signal_or_etcd_switch(
        &self,
        work: impl Future<Output = Result<Exit, Failure>>,
    ) -> Result<Exit, Failure> {
        let stop = service::stop().map_err(start_failure)?;
        let tasks = LocalSet::new();
        tokio::select! {
            exit = tasks.run_until(work) => exit,
            signal = stop => Ok(Exit::Signal(signal)),
            () = self.etcd_switch.switched() => Ok(Exit::Restart(None)),
        }
    }

    fn load_files(&self) -> Result<Config, Failure> {
        let loaded = self.files.load().map_err(Failure::User)?;
        loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(loaded.config)
    }

    /// Returns the configuration that is stored with the state. Reads the file only if none is stored.
    fn active_config(&self, state: &State, etcd: Option<Etcd>) -> Result<Config, Failure> {
        let mut config = match &state.configuration {
            Some(text) => {
                tracing::info!(
                    target: NOTICE,
                    "using the configuration that is stored in the manager state; run `ctool ha reload` to \
                     apply {}",
                    self.file.display()
                );
                let loaded = config::load(text, "the stored configuration");
                loaded
                    .map_err(|problems| Failure::User(problems.iter().map(ToString::to_string).collect()))?
                    .config
            }
            None => self.load_files()?,
        };
        config.settings.etcd = etcd;
        Ok(config)
    }

    fn engine_start(&self, config: Config, state: State, lost_state: LostState) -> Result<Start, Failure> {
        let new_manager = ManagerId(coordinatool_system::random().map_err(start_failure)?);
        Ok(Start {
            config,
            manage: self.options.manage_resources,
            state,
            lost: lost_state,
            new_manager,
            run: self.run,
        })
    }

    /// Runs the engine and its API, and returns the reason why they had to stop. Also starts the tasks that
    /// send notifications and that reload on SIGHUP. If the manager was just detached from etcd, this
    /// function submits the command `Takeover` automatically.
    async fn lead(
        &self,
        mut start: Start,
        event_details: EventDetails,
        store: Store,
        reports: mpsc::UnboundedReceiver<Report>,
        endpoint: Option<Endpoint>,
        listeners: &Listeners,
    ) -> Result<StopReason, Failure> {
        let (versions, old_config) =
            ConfigVersions::start(self.files.clone(), &mut start.config, &start.state)
                .map_err(Failure::User)?;

        // Lock the memory, so that the manager never waits for paging.
        coordinatool_system::stay_in_memory();

        // `source` is the text that is stored in etcd, so only a configuration with `cluster.etcd` has one.
        let is_etcd_configured = start.config.source.is_some();
        let etcd_switch = if is_etcd_configured { Some(self.etcd_switch.clone()) } else { None };
        // The operator has detached this manager, and the state does not record that yet.
        let is_newly_detached = is_etcd_configured && self.etcd_switch.is_detached() && !start.state.detached;

        let fence_agent_path = AgentPath::from_environment();
        let (event_loop, manager) = shell::start(shell::Parts {
            start,
            old_config,
            event_details,
            endpoint,
            agents: fence_agent_path,
            store,
            clock: self.clock,
            reports,
        });
        let versions = Arc::new(versions);
        let manager = manager.with_versions(Arc::clone(&versions));
        tokio::task::spawn_local(versions.save_after_start(manager.clone()));

        let context = crate::api::Context::new(manager.clone(), self.file.clone());
        listeners.sockets().map_err(start_failure)?.serve_leader(context, etcd_switch);
        tokio::task::spawn_local(notify::run(manager.clone()));
        let hangup = signal(SignalKind::hangup()).map_err(start_failure)?;
        tokio::task::spawn_local(reload_on_hangup(hangup, manager.clone(), self.file.clone()));

        // The takeover makes the agents reject the managers that may still be using etcd.
        if is_newly_detached {
            let takeover = OperatorCommand {
                command: Command::Takeover,
                by: "etcd detach".to_owned(),
                reason: None,
                dry_run: false,
            };
            tokio::task::spawn_local(async move { manager.submit(takeover).await });
        }

        tracing::info!(target: NOTICE, "the API is listening on {}", self.options.socket.display());
        supervisor::ready("serving");
        Ok(event_loop.await)
    }
}

fn tls_endpoint(options: &HaOptions) -> error::Result<Option<Endpoint>> {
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
fn import_halo_state(file: &Path) -> io::Result<Vec<Record>> {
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
                tracing::info!(
                    target: NOTICE,
                    "this standby sent its configuration files to the leader, which has loaded them"
                )
            }
            Err(why) => tracing::error!("cannot reload the configuration: {why}"),
        }
    }
}

async fn feed_systemd_watchdog() {
    let Some(interval) = supervisor::watchdog_interval() else { return };
    loop {
        supervisor::alive();
        tokio::time::sleep(interval).await;
    }
}
