//! Handles the stop signals (SIGTERM, SIGINT, SIGQUIT) and the reload signal (SIGHUP).

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Stop signals within this interval count as one. The coreutils `timeout` sends its signal to the program
/// and then to the whole process group (`cleanup` in `src/timeout.c`), and a terminal and a service manager
/// may both signal the same stop.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);

/// The signal with which the systemd units announce a restart (`RestartKillSignal=`). Earlier versions of the
/// daemon also stop cleanly on this signal, so the restart after an upgrade works.
const RESTART_SIGNAL: SignalKind = SignalKind::interrupt();

pub(super) struct Signals {
    pub(super) stop: StopSignals,
    pub(super) hangup: Signal,
}

pub(super) struct StopSignals {
    term: Signal,
    int: Signal,
    quit: Signal,
    /// Arrival time of the last stop signal that was not a duplicate.
    last: Option<Instant>,
    /// Whether the last stop signal was [`RESTART_SIGNAL`].
    is_restart: bool,
}

impl Signals {
    pub(super) fn new() -> io::Result<Self> {
        let stop = StopSignals {
            term: signal(SignalKind::terminate())?,
            int: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
            last: None,
            is_restart: false,
        };
        Ok(Self { stop, hangup: signal(SignalKind::hangup())? })
    }
}

impl StopSignals {
    /// Returns whether [`Self::next`] has returned a signal.
    pub(super) fn was_received(&self) -> bool {
        self.last.is_some()
    }

    /// Returns whether the last signal was [`RESTART_SIGNAL`]. That signal announces a restart only if the
    /// service manager has sent it.
    pub(super) fn is_restart(&self) -> bool {
        self.is_restart
    }

    /// Waits for a stop signal and returns its name. Skips duplicates of the previous signal.
    pub(super) async fn next(&mut self) -> &'static str {
        loop {
            let (kind, name) = tokio::select! {
                _ = self.term.recv() => (SignalKind::terminate(), "TERM"),
                _ = self.int.recv() => (SignalKind::interrupt(), "INT"),
                _ = self.quit.recv() => (SignalKind::quit(), "QUIT"),
            };
            let now = Instant::now();
            if is_new_request(self.last, now) {
                self.last = Some(now);
                self.is_restart = kind == RESTART_SIGNAL;
                return name;
            }
            tracing::debug!("Got signal {name} right after another stop signal; ignoring it");
        }
    }
}

/// Returns whether a signal at `now` is a new stop request rather than a duplicate.
fn is_new_request(last: Option<Instant>, now: Instant) -> bool {
    last.is_none_or(|last| now.duration_since(last) >= DUPLICATE_SIGNAL_WINDOW)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_after_the_duplicate_window_counts_again() {
        let first = Instant::now();
        let after = |millis| is_new_request(Some(first), first + Duration::from_millis(millis));
        assert!(is_new_request(None, first));
        assert_eq!([after(0), after(100), after(1000), after(5000)], [false, false, true, true]);
    }
}
