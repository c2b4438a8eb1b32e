//! Event handling of the mover state machine.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::{Mono, earlier};
use lustreapi_sys::hal::{Item, ListBuilder};

use super::config::ShimConfig;
use super::epochs::{Epochs, StaleEpoch};
use super::event::{Effect, End, Event, Level};
use super::in_flight::{InFlight, MdtReport};
use super::lease::Lease;
use super::link::{Link, State};
use crate::action::{Action, ActionItem, RequestKey};
use crate::errno::{self, EALREADY, EIO, ENOENT, EREMOTE};
use crate::message::{Ehlo, EhloReply, Features};
use crate::report::{MoverReport, UsedArchives};
use crate::wire::client::{Failure, ReceivedList, ReplyError, ServerMessage};
use crate::wire::{DecodeError, Decoder, Limits, client};

/// Why the mover closes its connection to the server.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Decode(DecodeError),
    #[error(transparent)]
    Reply(ReplyError),
    #[error(transparent)]
    StaleEpoch(StaleEpoch),
    #[error("this host is a standby")]
    Standby,
    #[error("the coordinator rejected this mover's handshake: {0}")]
    EhloRefused(Failure),
    #[error("the coordinator rejected the request for work: {0}")]
    RecvRefused(Failure),
    #[error("the coordinator rejected the lease renewal: {0}")]
    LeaseRefused(Failure),
    #[error("the coordinator sent work that this mover did not request")]
    UnrequestedWork,
    #[error("the coordinator sent work for file system {received}, but this mover serves {expected}")]
    WrongFileSystem { received: String, expected: String },
    /// Holds the name of the command.
    #[error("unexpected {0} reply from the coordinator")]
    UnexpectedReply(&'static str),
}

/// One mover's side of the protocol.
#[derive(Debug)]
pub struct Shim {
    config: ShimConfig,
    link: Link,
    decoder: Decoder,
    in_flight: InFlight,
    /// Lists received from the daemon that the copytool has not read yet.
    lists: VecDeque<ReceivedList>,
    lease: Lease,
    epochs: Epochs,
    /// The copytool called `llapi_hsm_copytool_recv` and has not received a list yet.
    work_wanted: bool,
    /// A `recv` on this connection is waiting for its reply.
    recv_pending: bool,
    /// Requests that were refused and have not been dispatched to this mover again.
    refused: BTreeSet<RequestKey>,
    /// When to reconnect in order to return abandoned requests. The daemon releases them because the new
    /// `ehlo` does not claim them.
    give_back_at: Option<Mono>,
    /// Causes of the latest failed connection attempts. Repeats of them are logged only at debug level.
    logged_failures: VecDeque<String>,
    /// The reply to the latest report, until the caller takes it.
    used_archives: Option<UsedArchives>,
}

/// Each server can fail with a different cause in every round.
const MAX_LOGGED_FAILURES: usize = 8;

/// How long to collect abandoned requests before reconnecting to return them.
const GIVE_BACK_DELAY: Duration = Duration::from_millis(500);

/// A lower limit for the failover timeout that a daemon announces, so that the mover always has time to
/// connect.
const MIN_FAILOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// If the copytool is idle for this many `begin_timeout` periods, it has dropped the requests that it has not
/// begun. They cannot be waiting in an internal queue.
const MAX_IDLE_TIMEOUTS: u32 = 10;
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
            lists: VecDeque::new(),
            lease: Lease::default(),
            epochs: Epochs::default(),
            work_wanted: false,
            recv_pending: false,
            refused: BTreeSet::new(),
            give_back_at: None,
            logged_failures: VecDeque::new(),
            used_archives: None,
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
            Event::Connected { conn } => self.connected(now, conn, effects),
            Event::Disconnected { conn, reason } => {
                if self.link.conn() == Some(conn) {
                    self.drop_connection(now, reason, effects);
                }
            }
            Event::Received { conn, bytes } => self.received(now, conn, bytes, effects),

            Event::WorkWanted => self.work_wanted = true,
            Event::Begun { key } => self.in_flight.begun(&key),
            // The request was refused before this completion was processed, so the daemon does not expect it.
            Event::Ended(end) | Event::Withheld(end) if self.refused.contains(&end.key) => {}
            Event::Ended(end) => {
                self.in_flight.queue_completion(end, MdtReport::Sent);
                // This completion acknowledges a cancel. Keep the cancelled request from beginning, if it has
                // not begun.
                if end.cancel && end.status != CANCEL_UNSUPPORTED {
                    self.cancel_acknowledged(end.key, effects);
                }
            }
            Event::Withheld(end) => self.in_flight.queue_completion(end, MdtReport::Withheld),
            Event::Abandoned { key } => self.abandoned(now, key),
            Event::Probed { key, gone } => {
                // The copytool has read this request but not begun it in time. `gone` means that its file no
                // longer exists.
                if self.was_dropped(&key, gone) {
                    self.fail_dropped(&key, gone, effects);
                }
            }

            // Check this only on a tick, which the caller sends after it has read the available replies.
            Event::Tick => {
                if self.is_ready() && self.lease.daemon_is_silent(now) {
                    self.close_connection(now, "no reply within its failover timeout", effects);
                }
            }
        }

        self.advance(now, effects);
    }

    /// Returns an abandoned request to the daemon, which takes back the requests that an `ehlo` does not
    /// claim.
    fn abandoned(&mut self, now: Mono, key: RequestKey) {
        if self.in_flight.forget(&key).is_none() {
            return;
        }
        self.refused.insert(key);

        // If this connection's `ehlo` was already sent, only a reconnect can return the request.
        if matches!(self.link.state, State::Handshake { .. } | State::Ready { .. }) {
            self.give_back_at = self.give_back_at.or(Some(now + GIVE_BACK_DELAY));
        }
    }

    /// Runs after every event: handles timeouts, reconnects and sends pending messages.
    fn advance(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if let Some(reason) = self.reason_to_close(now) {
            self.close_connection(now, reason, effects);
        }
        effects.extend(self.link.attempt(now, self.config.handshake_timeout));

        if let Some(conn) = self.link.ready_conn() {
            self.send_pending(now, conn, effects);
        }

        if !self.config.begin_timeout.is_zero() {
            let overdue = self.in_flight.overdue(now, self.config.begin_timeout);
            effects.extend(overdue.into_iter().map(|key| Effect::Probe { key }));
        }
    }

    /// Returns why the connection must be closed now, if one of its deadlines has passed.
    fn reason_to_close(&self, now: Mono) -> Option<&'static str> {
        match self.link.state {
            State::Connecting { deadline, .. } if deadline <= now => Some("connection attempt timed out"),
            State::Handshake { deadline, .. } if deadline <= now => Some("no reply to the handshake (ehlo)"),
            State::Ready { .. } if self.lease.reply_deadline().is_some_and(|at| at <= now) => {
                Some("no reply to a lease renewal")
            }
            State::Ready { .. } if self.give_back_at.is_some_and(|at| at <= now) => {
                Some("closed the connection to return abandoned requests")
            }
            _ => None,
        }
    }

    /// Sends the new completions, a lease renewal and a request for work, as far as they are due.
    ///
    /// A completion stays queued until the daemon acknowledges it, and is sent again on the next connection
    /// otherwise.
    fn send_pending(&mut self, now: Mono, conn: u64, effects: &mut Vec<Effect>) {
        let mut bytes = Vec::new();
        while let Some((end, report)) = self.in_flight.next_unsent() {
            write_completion(&end, report, &mut bytes);
        }
        if let Some(serial) = self.lease.renewal(now) {
            client::write_lease(serial, &mut bytes);
        }

        // Request the next list only when the copytool has read the previous ones.
        if (self.work_wanted || self.config.eager) && !self.recv_pending && self.lists.is_empty() {
            let ShimConfig { max_archive, max_restore, max_remove, max_bytes, .. } = self.config;
            client::write_recv(
                wire_limit(max_archive),
                wire_limit(max_restore),
                wire_limit(max_remove),
                max_bytes,
                &mut bytes,
            );
            self.recv_pending = true;
        }

        if !bytes.is_empty() {
            effects.push(Effect::Send { conn, bytes });
        }
    }

    /// Starts the handshake on a new connection by sending `ehlo`. Does nothing unless `conn` is the
    /// connection attempt in progress. If a lease from a failover daemon has expired, the removes that have
    /// not begun are given up first.
    fn connected(&mut self, now: Mono, conn: u64, effects: &mut Vec<Effect>) {
        let State::Connecting { conn: current, .. } = self.link.state else { return };
        if current != conn {
            return;
        }
        self.decoder = Decoder::new(Self::limits(&self.config));

        // Claim the requests that this mover still has, so that the daemon does not give them to another
        // mover.
        self.drop_expired_removes(now, effects);
        let claims: Vec<ActionItem> = self.in_flight.claims().cloned().collect();
        if !claims.is_empty() {
            log(
                effects,
                Level::Info,
                format!("claiming {} requests from the previous connection", claims.len()),
            );
        }

        let ehlo = Ehlo {
            id: Some(self.config.client_id.clone()),
            fsname: Some(self.config.fsname.clone()),
            archive_ids: self.config.archive_ids.clone(),
            hai_list: Some(claims),
            features: Features {
                binary_data: true,
                lease: true,
                // This asks a standby to reject the mover, so that the mover tries its other servers.
                other_hosts: self.link.wants_redirect(),
                highest_epoch: self.epochs.highest(),
            },
        };
        let mut bytes = Vec::new();
        client::write_ehlo(&ehlo, &mut bytes);
        effects.push(Effect::Send { conn, bytes });

        // This `ehlo` has returned the abandoned requests by not claiming them.
        self.give_back_at = None;
        let deadline = now + self.link.timeout(self.config.handshake_timeout);
        self.link.state = State::Handshake { conn, sent: now, deadline };
    }

    /// Gives up the removes that have not begun, if the lease from a failover daemon has expired. Another
    /// mover may have received them since, and a daemon whose redis has lost that assignment would accept the
    /// claim.
    fn drop_expired_removes(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.epochs.highest().is_none() || self.lease.until().is_none_or(|until| now < until) {
            return;
        }
        let removes = self.in_flight.claims().filter(|item| item.action == Action::Remove);
        let keys: Vec<_> =
            removes.map(ActionItem::key).filter(|key| self.in_flight.awaits_begin(key)).collect();
        for key in keys {
            self.refuse(&key, effects);
        }
    }

    fn received(&mut self, now: Mono, conn: u64, bytes: &[u8], effects: &mut Vec<Effect>) {
        if self.link.conn() != Some(conn) {
            return;
        }
        self.decoder.push(bytes);
        loop {
            let message = match self.decoder.next_object() {
                Ok(None) => return,
                Ok(Some(object)) => client::parse_reply(object).map_err(SessionError::Reply),
                Err(error) => Err(SessionError::Decode(error)),
            };

            match message.and_then(|message| self.handle_message(now, message, effects)) {
                Ok(()) => {}
                // This is normal with failover, so it is never a warning.
                Err(standby @ SessionError::Standby) => {
                    effects.push(Effect::Close { conn });
                    log(effects, Level::Debug, connect_failure_text(&standby.to_string()));
                    return self.reset_connection(now);
                }
                Err(error) => return self.close_connection(now, &error.to_string(), effects),
            }
        }
    }

    /// Handles one message from the daemon. The caller closes the connection on error.
    ///
    /// A message that does not fit the state of the connection is an error, as is a failed `ehlo`, `recv` or
    /// `lease`. A rejected `done` is only logged.
    fn handle_message(
        &mut self,
        now: Mono,
        message: ServerMessage,
        effects: &mut Vec<Effect>,
    ) -> Result<(), SessionError> {
        match (self.link.state, message) {
            (State::Handshake { conn, sent, .. }, ServerMessage::Ehlo(Ok(reply))) => {
                self.handshake_accepted(now, conn, sent, reply, effects)?;
            }
            // A standby sends EREMOTE, so that the mover tries its next server.
            (State::Handshake { .. }, ServerMessage::Ehlo(Err(failure)))
                if failure.status == i64::from(EREMOTE) =>
            {
                self.link.redirected();
                return Err(SessionError::Standby);
            }
            // The C coordinatool rejects an `ehlo` with invalid archive ids by sending a `done` error.
            (
                State::Handshake { .. },
                ServerMessage::Ehlo(Err(failure)) | ServerMessage::Done(Err(failure)),
            ) => {
                return Err(SessionError::EhloRefused(failure));
            }

            (State::Ready { .. }, ServerMessage::Recv(Ok(list))) => self.list_received(list, effects)?,
            (State::Ready { .. }, ServerMessage::Recv(Err(failure))) => {
                return Err(SessionError::RecvRefused(failure));
            }
            (State::Ready { .. }, ServerMessage::Done(outcome)) => self.acknowledged(outcome, effects),
            (State::Ready { .. }, ServerMessage::Lease(Ok(reply))) => {
                self.lease.renewed(reply.serial, Duration::from_millis(reply.lease_ms));
            }
            (State::Ready { .. }, ServerMessage::Lease(Err(failure))) => {
                return Err(SessionError::LeaseRefused(failure));
            }
            (State::Ready { .. }, ServerMessage::Report(used)) => self.used_archives = used,

            (_, message) => return Err(unexpected(&message)),
        }
        Ok(())
    }

    /// Starts the session after the reply to an `ehlo` that was sent at `sent`.
    fn handshake_accepted(
        &mut self,
        now: Mono,
        conn: u64,
        sent: Mono,
        reply: EhloReply,
        effects: &mut Vec<Effect>,
    ) -> Result<(), SessionError> {
        // A replaced daemon must neither grant a lease nor refuse a request.
        self.epochs.accept(reply.leadership).map_err(SessionError::StaleEpoch)?;
        log(effects, Level::Info, "the coordinator accepted the handshake".to_owned());
        self.logged_failures.clear();

        let failover_timeout = reply.leadership.map(|term| term.timeout.max(MIN_FAILOVER_TIMEOUT));
        self.link.ready(now, conn, failover_timeout);
        self.lease.granted(sent, Duration::from_millis(reply.lease_ms), failover_timeout);

        for key in reply.refused {
            self.refuse(&key, effects);
        }
        Ok(())
    }

    fn list_received(&mut self, list: ReceivedList, effects: &mut Vec<Effect>) -> Result<(), SessionError> {
        if !self.recv_pending {
            // Accepting unsolicited lists would let the server exhaust this process's memory.
            return Err(SessionError::UnrequestedWork);
        }
        // The same FID names another file in another file system.
        if *list.fsname != *self.config.fsname {
            return Err(SessionError::WrongFileSystem {
                received: list.fsname.to_string(),
                expected: self.config.fsname.clone(),
            });
        }

        self.recv_pending = false;
        self.queue_list(list, effects);
        Ok(())
    }

    fn acknowledged(&mut self, outcome: Result<(), Failure>, effects: &mut Vec<Effect>) {
        let (level, text) = match (self.in_flight.acknowledged(), outcome) {
            (Some(end), Ok(())) => {
                (Level::Debug, format!("the coordinator acknowledged the completion of {}", end.key))
            }
            // Do not resend the completion: it would be rejected again.
            (Some(end), Err(failure)) => {
                (Level::Error, format!("the coordinator rejected the completion of {}: {failure}", end.key))
            }
            (None, _) => (
                Level::Warn,
                "the coordinator acknowledged a completion that this mover did not send".to_owned(),
            ),
        };
        log(effects, level, text);
    }

    /// Queues a received list for the copytool, without the requests that the copytool already holds.
    fn queue_list(&mut self, mut work: ReceivedList, effects: &mut Vec<Effect>) {
        work.items.retain(|item| {
            if item.action == Action::Cancel {
                return true;
            }
            let key = item.key();
            let is_new = self.in_flight.receive(item);
            if !is_new {
                let text = format!("ignoring a duplicate request for {}: it is already running", item.fid);
                log(effects, Level::Warn, text);
            } else if self.refused.remove(&key) {
                effects.push(Effect::Revived { key });
            }
            is_new
        });
        log(effects, Level::Info, format!("received {} requests", work.items.len()));
        if !work.items.is_empty() {
            self.lists.push_back(work);
        }
    }

    fn refuse(&mut self, key: &RequestKey, effects: &mut Vec<Effect>) {
        self.in_flight.forget_completions(key);
        if self.in_flight.forget(key).is_some() {
            log(effects, Level::Warn, format!("{key} is no longer assigned to this mover; stopping it"));
            self.refused.insert(*key);
            effects.push(Effect::Refused { key: *key });
        }
    }

    /// Prevents a request from beginning once the MDT and the daemon consider it cancelled.
    fn cancel_acknowledged(&mut self, key: RequestKey, effects: &mut Vec<Effect>) {
        if self.in_flight.awaits_begin(&key) {
            self.in_flight.forget(&key);
            self.refused.insert(key);
            effects.push(Effect::Refused { key });
        } else {
            // The library blocked new attempts before it acknowledged the cancel. No attempt is pending, so
            // lift the block.
            effects.push(Effect::Revived { key });
        }
    }

    /// Returns whether the copytool has silently dropped a request that it read. This is assumed if the file
    /// no longer exists (except for a REMOVE, where that is normal), or if the copytool has been idle for too
    /// long to have the request in an internal queue.
    fn was_dropped(&self, key: &RequestKey, gone: bool) -> bool {
        let Some(item) = self.in_flight.dropped(key) else { return false };
        gone && item.action != Action::Remove || self.in_flight.idle_timeouts(key) >= MAX_IDLE_TIMEOUTS
    }

    /// Fails a request that the copytool has dropped, because nothing else would complete it.
    fn fail_dropped(&mut self, key: &RequestKey, gone: bool, effects: &mut Vec<Effect>) {
        let Some(item) = self.in_flight.dropped(key) else { return };
        let item = Box::new(item.clone());
        let status = if gone && item.action != Action::Remove { ENOENT } else { EIO };
        // A failed ARCHIVE can mark a file dirty that another request has archived in the meantime. EALREADY
        // avoids that.
        let errno = if status == EIO && item.action == Action::Archive { EALREADY } else { status };

        let why = if status == ENOENT { "its file no longer exists" } else { "the copytool is idle" };
        log(
            effects,
            Level::Warn,
            format!("failing request {key}: the copytool received it but never began it, and {why}"),
        );

        let end = End { key: *key, dfid: item.dfid, status, unheard: false, cancel: false };
        self.in_flight.queue_completion(end, MdtReport::Sent);
        self.refused.insert(*key);
        effects.push(Effect::Refused { key: *key });
        effects.push(Effect::EndAtLustre { item, errno });
    }

    fn close_connection(&mut self, now: Mono, reason: &str, effects: &mut Vec<Effect>) {
        if let Some(conn) = self.link.conn() {
            effects.push(Effect::Close { conn });
            self.drop_connection(now, reason, effects);
        }
    }

    /// Logs the end of a connection that is already closed, and prepares for the next one.
    fn drop_connection(&mut self, now: Mono, reason: &str, effects: &mut Vec<Effect>) {
        if self.link.ready_conn().is_some() {
            log(effects, Level::Warn, format!("disconnected from the coordinator: {reason}; reconnecting"));
        } else {
            self.log_connect_failure(reason, effects);
        }
        self.reset_connection(now);
    }

    fn reset_connection(&mut self, now: Mono) {
        self.link.failed(now);
        self.in_flight.disconnected();
        self.lease.disconnected();
        self.recv_pending = false;
    }

    fn log_connect_failure(&mut self, reason: &str, effects: &mut Vec<Effect>) {
        let is_new = !self.logged_failures.iter().any(|logged| logged == reason);
        let level = if is_new { Level::Warn } else { Level::Debug };
        log(effects, level, connect_failure_text(reason));
        if is_new {
            self.logged_failures.truncate(MAX_LOGGED_FAILURES - 1);
            self.logged_failures.push_front(reason.to_owned());
        }
    }

    /// Returns the latest time at which the caller must send [`Event::Tick`].
    pub fn next_deadline(&self) -> Option<Mono> {
        let overdue = if self.config.begin_timeout.is_zero() { None } else { self.in_flight.next_overdue() };
        let give_back = self.link.ready_conn().and(self.give_back_at);
        let connection = earlier(self.link.next_deadline(), self.lease.next_deadline());
        earlier(connection, earlier(overdue, give_back))
    }

    /// Returns the next action list in the binary format that the copytool reads. If there is none, send
    /// [`Event::WorkWanted`].
    pub fn take_list(&mut self, now: Mono) -> Option<Vec<u8>> {
        let work = self.take_work(now)?;
        let mut list =
            ListBuilder::new(work.fsname.as_bytes(), work.archive_id, work.flags, self.config.item_length);
        for item in &work.items {
            list.push(&Item {
                action: item.action.hsma(),
                fid: item.fid,
                dfid: item.dfid,
                extent_offset: item.extent_offset,
                extent_length: item.extent_length,
                cookie: item.cookie,
                gid: item.gid,
                data: &item.data,
            });
        }
        Some(list.finish())
    }

    /// Like [`Self::take_list`], but does not encode the list.
    pub fn take_work(&mut self, now: Mono) -> Option<ReceivedList> {
        while let Some(mut work) = self.lists.pop_front() {
            // Skip requests that were refused after the list arrived.
            work.items.retain(|item| item.action == Action::Cancel || self.in_flight.holds(&item.key()));
            if work.items.is_empty() {
                continue;
            }
            let requests = work.items.iter().filter(|item| item.action != Action::Cancel);
            self.in_flight.taken(now, self.config.begin_timeout, requests.map(ActionItem::key));
            self.work_wanted = false;
            return Some(work);
        }
        None
    }

    /// Returns whether a list is queued for [`Self::take_list`].
    pub fn has_list(&self) -> bool {
        !self.lists.is_empty()
    }

    /// Requests work from now on even while the copytool is not in `llapi_hsm_copytool_recv`. For copytools
    /// that poll a descriptor.
    pub fn set_eager(&mut self) {
        self.config.eager = true;
    }

    /// Requests work for these archive ids from now on (all if empty), or no work at all for `None`.
    ///
    /// The protocol can neither change an `ehlo` nor withdraw a `recv`, so this may cause a reconnect.
    pub fn serve(&mut self, now: Mono, archive_ids: Option<Vec<u32>>) {
        self.config.eager = archive_ids.is_some();
        let must_reconnect = match archive_ids {
            Some(ids) => std::mem::replace(&mut self.config.archive_ids, ids) != self.config.archive_ids,
            None => self.recv_pending,
        };
        if must_reconnect {
            self.give_back_at = self.give_back_at.or(Some(now + GIVE_BACK_DELAY));
        }
    }

    /// Returns the effect that sends a report, if the daemon accepts one now. The C daemon never does.
    pub fn report(&self, report: &MoverReport) -> Option<Effect> {
        let conn = self.link.ready_conn()?;
        // A daemon that grants no lease may be the C daemon, which would close the connection.
        self.lease.until()?;
        let mut bytes = Vec::new();
        client::write_report(report, &mut bytes);
        Some(Effect::Send { conn, bytes })
    }

    /// Returns the daemon's reply to a report, once.
    pub fn take_used_archives(&mut self) -> Option<UsedArchives> {
        self.used_archives.take()
    }

    /// Returns whether the daemon has acknowledged all completions and got back all abandoned requests.
    pub fn is_settled(&self) -> bool {
        self.is_ready() && self.give_back_at.is_none() && self.in_flight() + self.unacknowledged() == 0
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

fn write_completion(end: &End, report: MdtReport, out: &mut Vec<u8>) {
    let write = if report == MdtReport::Withheld {
        client::write_withheld
    } else if end.cancel && end.status == CANCEL_UNSUPPORTED {
        client::write_goes_on
    } else if end.unheard && !end.cancel {
        client::write_unheard
    } else {
        client::write_done
    };
    write(end.key.cookie, end.dfid, end.status, out);
}

/// Converts a limit to its form in `recv`, where -1 means unlimited.
fn wire_limit(max: Option<u32>) -> i32 {
    max.map_or(-1, |max| i32::try_from(max).unwrap_or(i32::MAX))
}

fn connect_failure_text(reason: &str) -> String {
    format!("cannot connect to the coordinator: {reason}; retrying")
}

fn log(effects: &mut Vec<Effect>, level: Level, text: String) {
    effects.push(Effect::Log { level, text });
}

fn unexpected(message: &ServerMessage) -> SessionError {
    let name = match message {
        ServerMessage::Ehlo(_) => "ehlo",
        ServerMessage::Recv(_) => "recv",
        ServerMessage::Done(_) => "done",
        ServerMessage::Queue { .. } => "queue",
        ServerMessage::Lock(_) => "lock",
        ServerMessage::Status(_) => "status",
        ServerMessage::Lease(_) => "lease",
        ServerMessage::Report(_) => "report",
    };
    SessionError::UnexpectedReply(name)
}
