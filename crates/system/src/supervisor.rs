//! Notifications to systemd (sd_notify): readiness, status, watchdog and shutdown.

use std::time::Duration;

use sd_notify::NotifyState;

/// Reports that the daemon is ready to serve requests.
pub fn ready(status: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Sets the line that `systemctl status` shows.
pub fn status(text: &str) {
    send(&[NotifyState::Status(text)]);
}

/// Reports that the daemon is shutting down.
pub fn stopping() {
    send(&[NotifyState::Stopping]);
}

/// Resets systemd's watchdog timer.
pub fn alive() {
    send(&[NotifyState::Watchdog]);
}

/// Returns the interval at which [`alive`] must be called, or `None` if the watchdog is disabled.
pub fn watchdog_interval() -> Option<Duration> {
    // Use half of the watchdog timeout, as sd_watchdog_enabled(3) recommends.
    sd_notify::watchdog_enabled().map(|allowed| allowed / 2).filter(|half| !half.is_zero())
}

fn send(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::debug!("cannot notify the service manager: {error}");
    }
}
