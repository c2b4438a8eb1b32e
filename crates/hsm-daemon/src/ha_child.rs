//! Runs the HA manager as a child process of the HSM daemon. The child starts before any mount is accessed,
//! so that a hung Lustre cannot block it.

use std::ffi::OsString;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coordinatool_system::service::EXIT_USAGE;
use rustix::process::{Pid, Signal, kill_process};

/// Interval between checks whether the child has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Initial delay before a restart. It doubles after each run that is shorter than `STABLE_RUN_TIME`.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(500);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);
const STABLE_RUN_TIME: Duration = Duration::from_secs(60);
/// How long the manager has to exit after SIGTERM, and again after SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Handle to the thread that supervises and restarts the HA manager process.
#[derive(Debug)]
pub struct HaChild {
    control: Sender<Control>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Clone, Copy)]
enum Control {
    Reload,
    Stop,
}

impl HaChild {
    /// Starts `coordinatool ha-manager` with these arguments. If a manager started by a previous daemon still
    /// listens on `socket`, that manager keeps running, and the new manager starts only after the old one has
    /// exited.
    ///
    /// # Errors
    /// Fails if the supervisor thread cannot be created.
    pub fn start(arguments: Vec<OsString>, socket: PathBuf) -> io::Result<Self> {
        let (control, received) = channel();
        let thread = std::thread::Builder::new()
            .name("ha-child".to_owned())
            .spawn(move || Supervisor { arguments, socket, received }.run_until_stopped())?;
        Ok(Self { control, thread: Some(thread) })
    }

    /// Makes the HA manager reload its configuration.
    pub fn reload(&self) {
        let _ = self.control.send(Control::Reload);
    }
}

impl Drop for HaChild {
    /// Stops the HA manager. Resources on the servers keep running.
    fn drop(&mut self) {
        let _ = self.control.send(Control::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Supervisor {
    arguments: Vec<OsString>,
    socket: PathBuf,
    received: Receiver<Control>,
}

impl Supervisor {
    fn run_until_stopped(&self) {
        let mut delay = MIN_RESTART_DELAY;
        while self.run_once(&mut delay).is_continue() {}
    }

    /// Runs the manager until it exits, and then waits for the restart delay. Returns `Break` if a stop is
    /// requested.
    fn run_once(&self, restart_delay: &mut Duration) -> ControlFlow<()> {
        if UnixStream::connect(&self.socket).is_ok() {
            tracing::debug!("another HA manager is already listening on {}", self.socket.display());
            return self.wait(MAX_RESTART_DELAY);
        }

        let started_at = Instant::now();
        match self.command().spawn() {
            Ok(mut child) => self.supervise(&mut child)?,
            Err(error) => tracing::error!("cannot start the HA manager: {error}"),
        }

        *restart_delay = if started_at.elapsed() > STABLE_RUN_TIME {
            MIN_RESTART_DELAY
        } else {
            (*restart_delay * 2).min(MAX_RESTART_DELAY)
        };
        self.wait(*restart_delay)
    }

    fn command(&self) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg("ha-manager").args(&self.arguments);
        // Only the daemon may send notifications to the service manager.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID");
        command
    }

    /// Sleeps for `time`. Breaks early if a stop is requested.
    fn wait(&self, time: Duration) -> ControlFlow<()> {
        let until = Instant::now() + time;
        loop {
            match self.received.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(Control::Reload) => {}
                Ok(Control::Stop) | Err(RecvTimeoutError::Disconnected) => return ControlFlow::Break(()),
                Err(RecvTimeoutError::Timeout) => return ControlFlow::Continue(()),
            }
        }
    }

    /// Forwards reload and stop commands to the child until it exits. Breaks if a stop was requested.
    ///
    /// `Continue` tells the caller to start a new manager.
    fn supervise(&self, child: &mut Child) -> ControlFlow<()> {
        loop {
            match child.try_wait() {
                Ok(None) => {}
                Ok(Some(status)) => {
                    // This exit code means an error that the user must fix. The manager has logged that
                    // error.
                    let help = if status.code() == Some(i32::from(EXIT_USAGE)) {
                        " (see its earlier log messages)"
                    } else {
                        ""
                    };
                    tracing::error!("the HA manager exited with {status}{help}; restarting it");
                    return ControlFlow::Continue(());
                }
                Err(error) => {
                    tracing::error!("cannot check whether the HA manager is running: {error}");
                    return ControlFlow::Continue(());
                }
            }

            match self.received.recv_timeout(POLL_INTERVAL) {
                Ok(Control::Reload) => signal(child, Signal::HUP),
                Ok(Control::Stop) | Err(RecvTimeoutError::Disconnected) => {
                    stop(child);
                    return ControlFlow::Break(());
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }
}

fn signal(child: &Child, signal: Signal) {
    let _ = kill_process(Pid::from_child(child), signal);
}

fn stop(child: &mut Child) {
    signal(child, Signal::TERM);
    if wait_for_exit(child) {
        return;
    }

    // A process that is blocked on a hung disk survives SIGKILL. It must not keep the daemon from exiting.
    tracing::warn!("the HA manager did not exit after SIGTERM; killing it");
    let _ = child.kill();
    if !wait_for_exit(child) {
        tracing::error!("the HA manager did not exit after SIGKILL; check the disk of its state directory");
    }
}

/// Returns `false` if the child is still running after [`STOP_TIMEOUT`].
fn wait_for_exit(child: &mut Child) -> bool {
    let until = Instant::now() + STOP_TIMEOUT;
    while Instant::now() < until {
        if !matches!(child.try_wait(), Ok(None)) {
            return true;
        }
        std::thread::sleep(POLL_INTERVAL / 4);
    }
    false
}
