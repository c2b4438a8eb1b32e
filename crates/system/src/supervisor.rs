//! What the service manager is told: ready, alive, stopping.

use std::time::Duration;

use sd_notify::NotifyState;

/// Says that the daemon serves.
pub fn ready(status: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    send(&[NotifyState::Status(text)]);
}

/// Says that the daemon stops.
pub fn stopping() {
    send(&[NotifyState::Stopping]);
}

/// Says that the daemon is alive.
pub fn alive() {
    send(&[NotifyState::Watchdog]);
}

/// How often [`alive`] is to be called; `None` when nobody asks.
pub fn watchdog_interval() -> Option<Duration> {
    // Half of the time allowed, as sd_watchdog_enabled(3) advises.
    sd_notify::watchdog_enabled().map(|allowed| allowed / 2).filter(|half| !half.is_zero())
}

fn send(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!("cannot notify the service manager: {error}");
    }
}
