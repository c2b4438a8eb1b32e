//! The mover state machine: its state, the handling of events, and the queries of its caller.

mod deferrals;
mod requests;
mod session;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::{Mono, earlier};

use self::deferrals::Deferrals;
use super::config::ShimConfig;
use super::epochs::Epochs;
use super::event::{Effect, Event, Level};
use super::in_flight::{InFlight, MdtReport};
use super::lease::Lease;
use super::link::Link;
use crate::action::RequestKey;
use crate::errno;
use crate::report::{MoverReport, UsedArchives};
use crate::wire::client::ReceivedList;
use crate::wire::{Decoder, Limits, client};

/// One mover's side of the protocol.
#[derive(Debug)]
pub struct Shim {
    config: ShimConfig,
    link: Link,
    decoder: Decoder,
    in_flight: InFlight,
    /// Lists received from the daemon that the copytool has not read yet.
    unread_lists: VecDeque<ReceivedList>,
    lease: Lease,
    epochs: Epochs,
    /// The copytool called `llapi_hsm_copytool_recv` and has not received a list yet.
    is_work_wanted: bool,
    /// A `recv` on this connection is waiting for its reply.
    is_recv_pending: bool,
    /// Requests that this mover must not run or complete any more, until the daemon dispatches them again.
    stopped_requests: BTreeSet<RequestKey>,
    /// When to reconnect in order to return abandoned requests, or to change the archive ids. The daemon
    /// takes back the requests that the new `ehlo` does not claim.
    reconnect_at: Option<Mono>,
    /// Causes of the latest failed connection attempts. Repeats of them are logged only at debug level.
    logged_failures: VecDeque<String>,
    /// The reply to the latest report, until the caller takes it.
    used_archives: Option<UsedArchives>,
    deferrals: Deferrals,
}

/// How long to collect abandoned requests before reconnecting to return them.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The status with which a copytool acknowledges a cancel request that it cannot perform.
const CANCEL_UNSUPPORTED: i32 = errno::ENOSYS;

impl Shim {
    /// Creates a disconnected mover. The first [`Event::Tick`] starts connecting.
    pub fn new(config: ShimConfig) -> Self {
        // Derive up to 250 ms of jitter from the mover id, so that movers do not all reconnect
        // simultaneously.
        let hash = config.client_id.bytes().fold(5381u64, |h, b| h.wrapping_mul(33) ^ u64::from(b));
        Self {
            link: Link::new(Duration::from_millis(hash % 250)),
            decoder: Decoder::new(Self::limits(&config)),
            config,
            in_flight: InFlight::default(),
            unread_lists: VecDeque::new(),
            lease: Lease::default(),
            epochs: Epochs::default(),
            is_work_wanted: false,
            is_recv_pending: false,
            stopped_requests: BTreeSet::new(),
            reconnect_at: None,
            logged_failures: VecDeque::new(),
            used_archives: None,
            deferrals: Deferrals::default(),
        }
    }

    /// Returns decoder limits well above the copytool's buffer size. Items are larger as JSON, which adds
    /// field names and escapes some characters as six bytes.
    fn limits(config: &ShimConfig) -> Limits {
        Limits {
            message_bytes: (config.max_bytes as usize).saturating_mul(8).max(8 << 20),
            ..Limits::default()
        }
    }

    /// Processes one event and appends the resulting effects to `effects`.
    ///
    /// After any event, it also handles the timeouts, reconnects if necessary, and sends the pending
    /// messages.
    pub fn handle(&mut self, now: Mono, event: Event<'_>, effects: &mut Vec<Effect>) {
        match event {
            Event::Resolved { servers } => {
                if servers == 0 {
                    self.log_connect_failure("cannot resolve its host name", effects);
                }
                effects.extend(self.link.resolved(now, servers, self.config.handshake_timeout));
            }
            Event::Connected { conn } => self.begin_handshake(now, conn, effects),
            Event::Disconnected { conn, reason } => {
                if self.link.conn() == Some(conn) {
                    self.connection_ended(now, reason, effects);
                }
            }
            Event::Received { conn, bytes } => self.receive_bytes(now, conn, bytes, effects),

            Event::WorkWanted => self.is_work_wanted = true,
            Event::Begun { key } => self.in_flight.mark_begun(&key),
            // The request was stopped before this completion was processed, so the daemon does not expect the
            // completion.
            Event::Ended(completion) | Event::Withheld(completion)
                if self.stopped_requests.contains(&completion.key) => {}
            Event::Ended(completion) => self.completed(completion, effects),
            // The completion was not reported to the MDT, so that the daemon can let another mover look for
            // the copy.
            Event::Withheld(completion) => self.in_flight.queue_completion(completion, MdtReport::Withheld),
            // The copytool will not run this request, so the daemon must dispatch it again.
            Event::Abandoned { key } => self.return_to_daemon(now, key),
            // The copytool has read this request but not begun it in time, so its file was looked up.
            Event::Probed { key, gone: is_file_gone } => {
                if self.was_dropped_by_copytool(&key, is_file_gone) {
                    self.fail_dropped(&key, is_file_gone, effects);
                }
            }

            // Check this only on a tick, which the caller sends after it has read the available replies.
            Event::Tick => {
                if self.is_ready() && self.lease.daemon_is_silent(now) {
                    self.close_connection(now, "no reply within the coordinator's failover timeout", effects);
                }
            }
        }

        self.advance(now, effects);
    }

    /// Runs after every event: handles timeouts, reconnects and sends pending messages.
    fn advance(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if let Some(reason) = self.reason_to_close(now) {
            self.close_connection(now, reason, effects);
        }
        effects.extend(self.link.start_attempt_if_due(now, self.config.handshake_timeout));

        if let Some(conn) = self.link.ready_conn() {
            self.send_pending(now, conn, effects);
        }

        if !self.config.begin_timeout.is_zero() {
            let overdue = self.in_flight.restart_expired_begin_timeouts(now, self.config.begin_timeout);
            effects.extend(overdue.into_iter().map(|key| Effect::Probe { key }));
        }
    }

    /// Returns the latest time at which the caller must send [`Event::Tick`].
    pub fn next_deadline(&self) -> Option<Mono> {
        let overdue =
            if self.config.begin_timeout.is_zero() { None } else { self.in_flight.next_begin_deadline() };
        let give_back = self.link.ready_conn().and(self.reconnect_at);
        let connection = earlier(self.link.next_deadline(), self.lease.next_deadline());
        earlier(connection, earlier(overdue, give_back))
    }

    /// From now on, the mover asks for work even while the copytool is not in `llapi_hsm_copytool_recv`. This
    /// is needed for copytools that poll a descriptor.
    pub fn set_eager(&mut self) {
        self.config.eager = true;
    }

    /// Sets the archive ids for which the mover asks for work. An empty list means all archives, and `None`
    /// means that the mover asks for no work.
    ///
    /// The protocol can neither change an `ehlo` nor withdraw a `recv`, so this may cause a reconnect.
    pub fn serve(&mut self, now: Mono, archive_ids: Option<Vec<u32>>) {
        self.config.eager = archive_ids.is_some();
        let must_reconnect = match archive_ids {
            Some(ids) => std::mem::replace(&mut self.config.archive_ids, ids) != self.config.archive_ids,
            None => self.is_recv_pending,
        };
        if must_reconnect {
            self.reconnect_at = self.reconnect_at.or(Some(now + RECONNECT_DELAY));
        }
    }

    /// Returns the effect that sends a report, if the daemon accepts one now. The C daemon never does.
    pub fn report(&self, report: &MoverReport) -> Option<Effect> {
        let conn = self.link.ready_conn()?;
        // A daemon that grants no lease may be the C daemon, which closes the connection if it receives a
        // report.
        self.lease.until()?;
        let mut bytes = Vec::new();
        client::write_report(report, &mut bytes);
        Some(Effect::Send { conn, bytes })
    }

    /// Returns the daemon's reply to the latest report, and clears it.
    pub fn take_used_archives(&mut self) -> Option<UsedArchives> {
        self.used_archives.take()
    }

    /// Returns whether the mover is connected and has nothing left to do: it holds no request, the daemon has
    /// acknowledged all completions, and all abandoned or deferred requests have been given back to the
    /// daemon.
    pub fn is_settled(&self) -> bool {
        self.is_ready()
            && self.reconnect_at.is_none()
            && self.deferrals.are_all_sent()
            && self.in_flight() + self.unacknowledged() == 0
    }

    /// Returns when the lease expires. `None` means that the daemon grants no leases, so work never has to
    /// stop.
    pub fn lease_until(&self) -> Option<Mono> {
        self.lease.until()
    }

    /// Returns whether the handshake on the current connection has succeeded.
    pub fn is_ready(&self) -> bool {
        self.link.ready_conn().is_some()
    }

    /// Returns the id of the current connection, in any state.
    pub fn conn(&self) -> Option<u64> {
        self.link.conn()
    }

    /// Returns whether an attempt at this request may begin or continue: the daemon dispatched it to this
    /// mover and has not refused it since.
    pub fn holds(&self, key: &RequestKey) -> bool {
        self.in_flight.holds(key)
    }

    /// Returns the number of requests that were received and have not completed.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns the number of completions that the daemon has not acknowledged.
    pub fn unacknowledged(&self) -> usize {
        self.in_flight.unacknowledged()
    }
}

fn log(effects: &mut Vec<Effect>, level: Level, text: String) {
    effects.push(Effect::Log { level, text });
}
