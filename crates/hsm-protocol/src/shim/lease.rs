//! The mover's lease, which limits how long it may keep working without a reply from the daemon.

use std::collections::VecDeque;
use std::time::Duration;

use coordinatool_base::time::{Mono, earlier};

/// Lower bound on the renewal interval, so that a very short lease cannot cause a busy loop.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_millis(100);

/// A lease is counted from when the mover *sent* the message that the daemon confirmed. It therefore never
/// expires later on the mover than on the daemon, regardless of network delays.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// Expiry time; `None` if the daemon grants no leases.
    until: Option<Mono>,
    /// The lease duration that the daemon last granted.
    granted: Duration,
    /// Time of the next renewal. Set only while connected to a daemon that granted a lease.
    renew_at: Option<Mono>,
    /// The failover timeout of the daemon, if it has standbys. Renewals then also serve as heartbeats.
    failover_timeout: Option<Duration>,
    serial: u64,
    /// Serial number and send time of each unconfirmed renewal on this connection, oldest first.
    pending: VecDeque<(u64, Mono)>,
}

impl Lease {
    /// Starts the lease granted in reply to an `ehlo` that was sent at `sent`. A zero duration means no
    /// lease.
    pub(super) fn granted(&mut self, sent: Mono, granted: Duration, failover_timeout: Option<Duration>) {
        self.failover_timeout = failover_timeout;
        self.pending.clear();
        self.granted = granted;
        if granted.is_zero() {
            self.until = None;
            self.renew_at = None;
        } else {
            self.until = Some(sent + granted);
            self.renew_at = Some(sent + self.renewal_interval());
        }
    }

    /// Returns the serial number of a new renewal if one is due.
    pub(super) fn start_renewal_if_due(&mut self, now: Mono) -> Option<u64> {
        if self.renew_at? > now {
            return None;
        }
        self.serial += 1;
        self.pending.push_back((self.serial, now));
        self.renew_at = Some(now + self.renewal_interval());
        Some(self.serial)
    }

    fn renewal_interval(&self) -> Duration {
        (self.granted.min(self.failover_timeout.unwrap_or(Duration::MAX)) / 3).max(MIN_RENEWAL_INTERVAL)
    }

    /// Extends the lease after the daemon confirmed the renewal with this serial number.
    pub(super) fn renewed(&mut self, serial: u64, granted: Duration) {
        let Some(position) = self.pending.iter().position(|(number, _)| *number == serial) else { return };
        let (_, sent) = self.pending[position];
        self.pending.drain(..=position);
        self.granted = granted;
        self.until = Some(self.until.map_or(sent + granted, |until| until.max(sent + granted)));
    }

    /// Returns the time at which to close the connection if the daemon has not confirmed the oldest pending
    /// renewal. This leaves a third of the lease, or more, for reconnecting.
    pub(super) fn reply_deadline(&self) -> Option<Mono> {
        self.pending.front().map(|(_, sent)| *sent + self.granted / 3)
    }

    /// Returns whether the daemon has not replied for so long that a standby is probably replacing it.
    pub(super) fn daemon_is_silent(&self, now: Mono) -> bool {
        self.silence_deadline().is_some_and(|at| at <= now)
    }

    /// Returns the time at which the daemon counts as silent if it has not confirmed the oldest pending
    /// renewal. A third of the failover timeout can pass before a renewal is sent, so the daemon gets the
    /// other two thirds to reply.
    fn silence_deadline(&self) -> Option<Mono> {
        let (_, sent) = self.pending.front()?;
        Some(*sent + self.failover_timeout? / 3 * 2)
    }

    /// Stops renewals after a disconnect. The lease stays valid until it expires.
    pub(super) fn disconnected(&mut self) {
        self.pending.clear();
        self.renew_at = None;
    }

    /// Returns the expiry time.
    pub(super) fn until(&self) -> Option<Mono> {
        self.until
    }

    /// Returns the time of the next renewal or renewal timeout.
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        earlier(self.renew_at, earlier(self.reply_deadline(), self.silence_deadline()))
    }
}
