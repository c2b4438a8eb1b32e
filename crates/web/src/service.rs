//! Starts all parts of the web UI and runs until SIGTERM.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{FlockOperation, Mode, flock};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use tokio::signal::unix::{SignalKind, signal};

use crate::collect::{self, SharedState};
use crate::config::Config;
use crate::files::at;
use crate::history::History;
use crate::http::{self, App};

/// Runs the web UI with its state in `directory`. Also sets up the process: logging, the umask and the open
/// file limit. Fails if another web UI uses the directory.
pub(crate) fn run(config: &Config, directory: &Path) -> io::Result<()> {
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
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;

    let history = Arc::new(History::open(directory)?);
    let lock = File::open(directory.join("history")).map_err(at(directory))?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| at(directory)("the state directory is in use by another coordinatool-web process"))?;
    let state = Arc::new(SharedState::open(directory)?);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async {
        let mut stop = signal(SignalKind::terminate())?;
        let apis = collect::start(config, &state, &history)?;
        crate::notify::start(config, &state)?;
        http::listen(config, directory, App::new(config, directory, state, history, apis)?).await?;
        // Ignore errors: the process may run without systemd.
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
        stop.recv().await;
        Ok(())
    });
    // Do not wait for a DNS lookup that is still in progress.
    runtime.shutdown_background();
    result
}
