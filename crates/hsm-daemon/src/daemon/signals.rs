//! Signals: those that mean to stop, and the one that means to read the configuration again.

use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Signals within this time are one: `timeout` of coreutils sends its signal to the program and then to the whole process group
/// (`cleanup` in `src/timeout.c`), and a terminal and a service manager may both mean the same stop.
const TOGETHER: Duration = Duration::from_secs(1);

pub(super) struct Signals {
    pub(super) stop: StopSignals,
    pub(super) hangup: Signal,
}

pub(super) struct StopSignals {
    term: Signal,
    int: Signal,
    quit: Signal,
    /// When the last one came.
    last: Option<Instant>,
}

impl Signals {
    pub(super) fn new() -> io::Result<Self> {
        let stop = StopSignals {
            term: signal(SignalKind::terminate())?,
            int: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
            last: None,
        };
        Ok(Self { stop, hangup: signal(SignalKind::hangup())? })
    }
}

impl StopSignals {
    /// Waits for one that means to stop, and was not sent together with the last one.
    pub(super) async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                _ = self.term.recv() => "TERM",
                _ = self.int.recv() => "INT",
                _ = self.quit.recv() => "QUIT",
            };
            let now = Instant::now();
            if is_another(self.last, now) {
                self.last = Some(now);
                return name;
            }
            tracing::debug!("Got signal {name} together with the last one");
        }
    }
}

/// Whether a signal is meant for itself.
fn is_another(last: Option<Instant>, now: Instant) -> bool {
    last.is_none_or(|last| now.duration_since(last) >= TOGETHER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_signal_some_time_later_still_means_hurry() {
        let first = Instant::now();
        let after = |millis| is_another(Some(first), first + Duration::from_millis(millis));
        assert!(is_another(None, first));
        assert_eq!([after(0), after(100), after(1000), after(5000)], [false, false, true, true]);
    }
}
