//! Server selection and reconnect backoff.

use std::time::Duration;

use coordinatool_base::time::Mono;

use super::event::Effect;

/// Delay after every server has failed once. Each further failed round adds this amount, up to
/// [`MAX_BACKOFF`].
const BACKOFF_STEP: Duration = Duration::from_secs(1);
/// Maximum delay between two rounds. The C library always uses this delay.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Addresses older than this are resolved again after a failed round.
const MAX_ADDRESS_AGE: Duration = Duration::from_secs(30);

/// State of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Not connected. The next attempt starts at `retry_at`.
    Idle { retry_at: Mono },
    /// Names are being resolved.
    Resolving,
    /// A connection attempt is in progress.
    Connecting { conn: u64, deadline: Mono },
    /// `ehlo` was sent and its reply is pending.
    Handshake { conn: u64, sent: Mono, deadline: Mono },
    /// The handshake succeeded.
    Ready { conn: u64, since: Mono },
}

/// The connection and the order in which servers are tried.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) state: State,
    servers: usize,
    resolved_at: Mono,
    /// Index of the server for the current or next attempt.
    current: usize,
    /// Number of failed attempts since the last successful one.
    failures: u32,
    last_conn: u64,
    /// Per-mover extra delay, so that movers that lost the same server do not all reconnect simultaneously.
    jitter: Duration,
}

impl Link {
    pub(super) fn new(jitter: Duration) -> Self {
        Self {
            state: State::Idle { retry_at: Mono(0) },
            servers: 0,
            resolved_at: Mono(0),
            current: 0,
            failures: 0,
            last_conn: 0,
            jitter,
        }
    }

    /// Starts an attempt if one is due.
    pub(super) fn attempt(&mut self, now: Mono, timeout: Duration) -> Option<Effect> {
        let State::Idle { retry_at } = self.state else { return None };
        if retry_at > now {
            return None;
        }
        let round_failed =
            self.servers > 0 && self.failures > 0 && (self.failures as usize).is_multiple_of(self.servers);
        if self.servers == 0 || (round_failed && now.since(self.resolved_at) >= MAX_ADDRESS_AGE) {
            self.state = State::Resolving;
            return Some(Effect::Resolve);
        }
        Some(self.connect(now, timeout))
    }

    fn connect(&mut self, now: Mono, timeout: Duration) -> Effect {
        self.last_conn += 1;
        let conn = self.last_conn;
        self.state = State::Connecting { conn, deadline: now + timeout };
        Effect::Connect { conn, server: self.current }
    }

    /// Handles a name lookup that returned `servers` addresses.
    pub(super) fn resolved(&mut self, now: Mono, servers: usize, timeout: Duration) -> Option<Effect> {
        if self.state != State::Resolving {
            return None;
        }
        self.resolved_at = now;
        if servers == 0 {
            // Keep the previous addresses, so that a DNS outage does not prevent reconnecting.
            self.failures = self.failures.saturating_add(1);
            if self.servers == 0 {
                self.state = State::Idle { retry_at: now + self.backoff(self.failures) };
                return None;
            }
        } else {
            self.servers = servers;
            self.current %= servers;
        }
        Some(self.connect(now, timeout))
    }

    /// Schedules the next attempt after the current connection or attempt has failed.
    pub(super) fn failed(&mut self, now: Mono) {
        let retry_at = if let State::Ready { since, .. } = self.state {
            self.failures = 0;
            // Back off if the connection failed soon after its handshake, because that may happen every time.
            now + if now.since(since) >= MAX_BACKOFF { self.jitter } else { self.backoff(1) }
        } else {
            self.failures = self.failures.saturating_add(1);
            if self.servers > 1 {
                self.current = (self.current + 1) % self.servers;
            }
            let rounds = self.failures / u32::try_from(self.servers.max(1)).unwrap_or(u32::MAX);
            let mid_round = self.servers > 1 && !(self.failures as usize).is_multiple_of(self.servers);
            if mid_round { now } else { now + self.backoff(rounds) }
        };
        self.state = State::Idle { retry_at };
    }

    /// Records that the handshake succeeded.
    pub(super) fn ready(&mut self, now: Mono, conn: u64) {
        self.state = State::Ready { conn, since: now };
    }

    /// Returns the id of the current connection, in any state.
    pub(super) fn conn(&self) -> Option<u64> {
        match self.state {
            State::Idle { .. } | State::Resolving => None,
            State::Connecting { conn, .. } | State::Handshake { conn, .. } | State::Ready { conn, .. } => {
                Some(conn)
            }
        }
    }

    /// Returns the id of the connection if its handshake has succeeded.
    pub(super) fn ready_conn(&self) -> Option<u64> {
        match self.state {
            State::Ready { conn, .. } => Some(conn),
            _ => None,
        }
    }

    /// Returns the time of the next attempt or connection timeout.
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        match self.state {
            State::Idle { retry_at } => Some(retry_at),
            State::Connecting { deadline, .. } | State::Handshake { deadline, .. } => Some(deadline),
            State::Resolving | State::Ready { .. } => None,
        }
    }

    fn backoff(&self, rounds: u32) -> Duration {
        (BACKOFF_STEP * rounds.clamp(1, 5)).min(MAX_BACKOFF) + self.jitter
    }
}
