//! The running engine.
//!
//! The main thread handles signals and the [`api`]. After the start it never waits for Lustre or the index,
//! so the status stays available when they hang. The [`supervisor`] thread makes this engine the active one,
//! and runs a [`worker`] thread for each [`job`].

mod api;
mod catalogs;
mod children;
mod engine;
mod health;
mod job;
mod probe;
mod purge;
mod settings;
mod status;
mod supervisor;
mod term;
mod users;
mod worker;

use std::fmt::Display;
use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use coordinatool_system::file_limit::raise_file_limit;
use coordinatool_system::service::{self, Failure};
use coordinatool_system::supervisor as systemd;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::{LocalSet, spawn_blocking, spawn_local};

use self::engine::Engine;
use self::settings::Clients;
use self::supervisor::Reload;
use crate::options::Options;
use crate::setup;

/// How long workers may take to finish their steps at exit. Abandoning a step is as safe as a crash.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a purge may take to finish its batch at exit. If the batch were abandoned, a file that was used
/// meanwhile would lack its name until the next start. systemd allows 30 seconds.
const PURGE_STOP_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    raise_file_limit();
    let (config, rules_error) = settings::load_at_start(&options.policy).map_err(user_failure)?;
    // The file system may not be mounted yet, so systemd must try again.
    let lustre = setup::open_lustre(&config).map_err(system_failure)?;
    let clients = Clients::open(&config, &lustre).map_err(user_failure)?;
    let engine = Arc::new(Engine::new(options.policy.clone(), config, lustre, clients));
    *engine.rules_error.lock() = rules_error;

    let runtime = coordinatool_system::runtime().map_err(system_failure)?;
    let result = LocalSet::new().block_on(&runtime, serve(&engine));
    runtime.shutdown_background();
    result.map_err(system_failure)
}

fn user_failure(error: impl Display) -> Failure {
    Failure::User(vec![error.to_string()])
}

fn system_failure(error: impl Display) -> Failure {
    Failure::System(error.to_string())
}

/// Starts the API and the supervisor, and runs until a stop signal. SIGHUP requests a reload. systemd is told
/// that the service is ready without waiting for this engine to become the active one. After the stop signal,
/// this waits at most `STOP_TIMEOUT` for the workers. It then waits for a running purge and for running
/// undeletes.
async fn serve(engine: &Arc<Engine>) -> io::Result<()> {
    let mut stop = std::pin::pin!(service::stop()?);
    let mut hangups = signal(SignalKind::hangup())?;

    // Dropping this value at the end removes the API's socket.
    let _socket_file = api::start(engine)?;
    users::start(engine)?;
    let (reload_sender, reload_receiver) = mpsc::channel();
    let supervisor = supervisor::spawn(Arc::clone(engine), reload_receiver)?;
    spawn_local(status::log_alerts(Arc::clone(engine)));
    spawn_local(feed_watchdog());
    // A standby can wait forever to become active, so systemd must not wait for that.
    systemd::ready("starting");

    let signal = loop {
        tokio::select! {
            signal = &mut stop => break signal,
            _ = hangups.recv() => reload_sender.send(Reload).map_err(io::Error::other)?,
        }
    };

    tracing::info!("received {signal}; stopping");
    systemd::stopping();
    // Closing the channel makes the supervisor stop.
    drop(reload_sender);
    let has_stopped =
        tokio::time::timeout(STOP_TIMEOUT, spawn_blocking(move || supervisor.join())).await.is_ok();

    let purging_engine = Arc::clone(engine);
    let purge = spawn_blocking(move || wait_for_purge(&purging_engine));
    engine.children.stop().await;
    purge.await.map_err(io::Error::other)?;
    if !has_stopped {
        tracing::info!("exiting; the next start repeats any unfinished work");
    }
    Ok(())
}

fn wait_for_purge(engine: &Engine) {
    if engine.purge_turn.is_locked() {
        tracing::info!(stop = "waiting", "waiting for a purge to finish its batch");
    }
    // The lock is never released, so that no further batch starts.
    std::mem::forget(engine.purge_turn.try_lock_for(PURGE_STOP_TIMEOUT));
}

/// Feeds systemd's watchdog even while a worker hangs. Such a worker only raises an alert, because a restart
/// does not help while a Lustre server is down.
async fn feed_watchdog() {
    let Some(interval) = systemd::watchdog_interval() else { return };
    loop {
        systemd::alive();
        tokio::time::sleep(interval).await;
    }
}
