//! Starts daemons for the rows, with the embedded store or without a store.

use harness::{Daemon, Settings, Testbed};

/// Starts the daemon with a store.
pub fn start<'bed>(bed: &'bed Testbed, settings: &Settings) -> Daemon<'bed> {
    Daemon::start(bed, settings)
}

/// Starts a daemon that loses its queue in [`restart_forgetful`].
pub fn start_forgetful(bed: &Testbed, settings: Settings) -> Daemon<'_> {
    Daemon::start(bed, &settings.line("store none"))
}

/// Restarts a daemon from [`start_forgetful`], with an empty queue.
pub fn restart_forgetful(daemon: &mut Daemon<'_>) {
    daemon.restart();
}
