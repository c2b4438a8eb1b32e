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

/// Delay between two rounds of connection attempts if the servers are failover peers. It is short, so that
/// the mover reconnects soon after a takeover.
const FAILOVER_BACKOFF: Duration = Duration::from_millis(200);
/// The timeout of the first connection attempts if there are several servers and none has answered yet. It is
/// short, because one server may not respond while another server is the active one.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// With several servers, connection attempts start with a short timeout. Each time that this many rounds have
/// failed, the timeout grows by its initial value, so that a mover eventually connects to a slow server.
const ROUNDS_PER_TIMEOUT_STEP: u32 = 4;

/// The mover counts how often standbys have rejected it. When the count reaches this value multiplied by the
/// number of servers, the mover assumes that it cannot reach the active daemon directly. The mover then lets
/// a standby forward its connection.
const MAX_REDIRECTS_PER_SERVER: usize = 4;

/// The kind of server that last accepted a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServerKind {
    Unknown,
    Single,
    /// The server is the active daemon of a failover group. The value is the group's failover timeout.
    Failover(Duration),
}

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
    kind: ServerKind,
    servers: usize,
    resolved_at: Mono,
    /// Index of the server for the current or next attempt.
    current: usize,
    /// Number of failed attempts since the last successful one.
    failures: u32,
    /// How many of the attempts in `failures` a standby has rejected.
    redirects: usize,
    last_conn: u64,
    /// Per-mover extra delay, so that movers that lost the same server do not all reconnect simultaneously.
    jitter: Duration,
}

impl Link {
    pub(super) fn new(jitter: Duration) -> Self {
        Self {
            state: State::Idle { retry_at: Mono(0) },
            kind: ServerKind::Unknown,
            servers: 0,
            resolved_at: Mono(0),
            current: 0,
            failures: 0,
            redirects: 0,
            last_conn: 0,
            jitter,
        }
    }

    /// Starts a connection attempt if one is due.
    pub(super) fn start_attempt_if_due(&mut self, now: Mono, timeout: Duration) -> Option<Effect> {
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
        self.state = State::Connecting { conn, deadline: now + self.timeout(timeout) };
        Effect::Connect { conn, server: self.current }
    }

    /// Returns the timeout for connecting and for the handshake. It is shorter than `longest` if another
    /// server may have taken over.
    pub(super) fn timeout(&self, longest: Duration) -> Duration {
        let initial = match self.kind {
            ServerKind::Failover(timeout) => timeout,
            ServerKind::Unknown if self.servers > 1 => FIRST_CONTACT_TIMEOUT,
            ServerKind::Unknown | ServerKind::Single => return longest,
        };
        initial.saturating_mul(1 + self.rounds() / ROUNDS_PER_TIMEOUT_STEP).min(longest)
    }

    /// Returns the number of failed rounds since the last successful attempt. A round is one attempt per
    /// server.
    fn rounds(&self) -> u32 {
        self.failures / u32::try_from(self.servers.max(1)).unwrap_or(u32::MAX)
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
            let (stable_after, delay) = if let ServerKind::Failover(_) = self.kind {
                // The connection to the active daemon has failed, so another server has probably taken over.
                // Try the next server first.
                self.current = (self.current + 1) % self.servers.max(1);
                (FAILOVER_BACKOFF, Duration::ZERO)
            } else {
                (MAX_BACKOFF, self.jitter)
            };
            // Back off if the connection failed soon after its handshake, because every new connection may
            // fail in the same way.
            now + if now.since(since) >= stable_after { delay } else { self.backoff(1) }
        } else {
            self.failures = self.failures.saturating_add(1);
            if self.servers > 1 {
                self.current = (self.current + 1) % self.servers;
            }
            let mid_round = self.servers > 1 && !(self.failures as usize).is_multiple_of(self.servers);
            if mid_round { now } else { now + self.backoff(self.rounds()) }
        };
        self.state = State::Idle { retry_at };
    }

    /// Returns whether a standby should reject this mover instead of forwarding its connection. The mover
    /// then tries its other servers. A direct connection to the active daemon is better, because it does not
    /// depend on the standby.
    pub(super) fn wants_redirect(&self) -> bool {
        self.servers > 1 && self.redirects < self.servers * MAX_REDIRECTS_PER_SERVER
    }

    /// Records that a standby has rejected the handshake.
    pub(super) fn redirected(&mut self) {
        self.redirects += 1;
    }

    /// Records that the handshake succeeded.
    pub(super) fn ready(&mut self, now: Mono, conn: u64, failover_timeout: Option<Duration>) {
        self.redirects = 0;
        self.kind = failover_timeout.map_or(ServerKind::Single, ServerKind::Failover);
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
        match self.kind {
            ServerKind::Failover(_) => FAILOVER_BACKOFF + self.jitter / 4,
            ServerKind::Unknown | ServerKind::Single => {
                (BACKOFF_STEP * rounds.clamp(1, 5)).min(MAX_BACKOFF) + self.jitter
            }
        }
    }
}
