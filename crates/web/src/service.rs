//! Starts all parts of the web UI and runs until SIGTERM.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustix::fs::{FlockOperation, Mode, flock};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use tokio::signal::unix::{SignalKind, signal};

use crate::collect::{self, SharedState};
use crate::config::Config;
use crate::files::at;
use crate::history::History;
use crate::http::{self, App};
use crate::notify;
use crate::time::DAY;

/// Runs the web UI with its state in `directory`, until SIGTERM. Fails if another web UI uses the directory.
pub(crate) fn run(config: &Config, directory: &Path) -> io::Result<()> {
    set_up_process()?;

    let history = Arc::new(History::open(directory)?);
    let _lock = lock_state_directory(directory)?;
    let state = Arc::new(SharedState::open(directory)?);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(serve(config, directory, state, history));

    // Dropping the runtime would wait for a DNS lookup that is still in progress.
    runtime.shutdown_background();
    result
}

/// Sets up logging, the reaction to a panic, the umask and the limit of open files.
fn set_up_process() -> io::Result<()> {
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal())
        .with_target(false)
        .without_time()
        .init();

    // If a task panics, exit and let systemd restart the service. Otherwise the web UI would show that task's
    // last data forever.
    coordinatool_system::logging::exit_on_panic();
    umask(Mode::RWXG | Mode::RWXO);

    // The history keeps one file open per target.
    let files = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?)
}

/// Locks out other web UI processes until the returned file is dropped. The lock is on the subdirectory
/// `history`, because changes of accounts lock the state directory itself.
fn lock_state_directory(directory: &Path) -> io::Result<File> {
    let lock = File::open(directory.join("history")).map_err(at(directory))?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| at(directory)("the state directory is in use by another coordinatool-web process"))?;
    Ok(lock)
}

/// Starts all tasks and waits for SIGTERM.
async fn serve(
    config: &Config,
    directory: &Path,
    state: Arc<SharedState>,
    history: Arc<History>,
) -> io::Result<()> {
    let mut stop = signal(SignalKind::terminate())?;
    let apis = collect::start(config, &state, &history)?;
    let receivers = notify::read_receivers(config)?;
    tokio::spawn(delete_forgotten_history(history.clone()));

    let app = App::new(config, directory, state.clone(), history, apis)?;
    let own_url = http::listen(config, directory, app).await?;
    notify::start(receivers, config.public_url.clone().or(own_url), state);

    // Ignore errors: the process may run without systemd.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    stop.recv().await;
    Ok(())
}

/// Deletes the expired history of forgotten targets, at the start and then once a day.
async fn delete_forgotten_history(history: Arc<History>) {
    loop {
        let history = history.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = history.delete_long_forgotten(SystemTime::now()) {
                tracing::warn!("cannot delete the history of a forgotten target: {error}");
            }
        });
        tokio::time::sleep(Duration::from_secs(DAY)).await;
    }
}
