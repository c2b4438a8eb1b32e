//! The mover's session with the daemon: the handshake, the messages in both directions, and the end of a
//! connection.
//!
//! A mover *claims* a request by listing it in its `ehlo` as one that it still has. The daemon takes back the
//! requests that are not claimed, so this is also how a mover returns a request that it has *abandoned*.

use std::time::Duration;

use coordinatool_base::time::Mono;

use super::{CANCEL_UNSUPPORTED, Deferrals, Shim, log};
use crate::action::ActionItem;
use crate::errno::EREMOTE;
use crate::message::{Ehlo, EhloReply, Features, RECONNECT_NOTICE};
use crate::shim::config::ShimConfig;
use crate::shim::epochs::StaleEpoch;
use crate::shim::event::{Effect, Level, MoverCompletion};
use crate::shim::in_flight::MdtReport;
use crate::shim::link::State;
use crate::wire::client::{Failure, LeaseReply, ReceivedList, ReplyError, ServerMessage};
use crate::wire::{DecodeError, Decoder, client};

/// How many recent causes of failed connection attempts are remembered. Each server can fail with a different
/// cause in every round.
const MAX_LOGGED_FAILURES: usize = 8;
/// A lower limit for the failover timeout that a daemon announces, so that the mover always has time to
/// connect.
const MIN_FAILOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// Why the mover closes its connection to the server.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Decode(DecodeError),
    #[error(transparent)]
    Reply(ReplyError),
    #[error(transparent)]
    StaleEpoch(StaleEpoch),
    #[error("the daemon at this address is a standby")]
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
    /// The value is the name of the command to which the reply belongs.
    #[error("unexpected {0} reply from the coordinator")]
    UnexpectedReply(&'static str),
}

impl Shim {
    /// Starts the handshake on a new connection by sending `ehlo`. Does nothing unless `conn` is the
    /// connection attempt in progress.
    pub(super) fn begin_handshake(&mut self, now: Mono, conn: u64, effects: &mut Vec<Effect>) {
        let State::Connecting { conn: current, .. } = self.link.state else { return };
        if current != conn {
            return;
        }
        self.decoder = Decoder::new(Self::limits(&self.config));

        // With `failover on`, the daemon may have given this mover's REMOVE requests to another mover after
        // the lease expired. A REMOVE that runs twice can destroy data.
        self.drop_expired_removes(now, effects);

        // Claim the requests that this mover still has, so that the daemon does not give them to another
        // mover.
        let claims: Vec<ActionItem> = self.in_flight.claims().cloned().collect();
        if !claims.is_empty() {
            log(
                effects,
                Level::Info,
                format!("claiming {} requests from the previous connection", claims.len()),
            );
        }

        let mut bytes = Vec::new();
        client::write_ehlo(&self.ehlo(claims), &mut bytes);
        effects.push(Effect::Send { conn, bytes });

        // This `ehlo` does not claim the abandoned and the deferred requests, so the daemon takes them back.
        self.reconnect_at = None;
        self.deferrals = Deferrals::default();
        let deadline = now + self.link.timeout(self.config.handshake_timeout);
        self.link.state = State::Handshake { conn, sent: now, deadline };
    }

    fn ehlo(&self, claims: Vec<ActionItem>) -> Ehlo {
        Ehlo {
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
        }
    }

    /// Sends each of these messages if it is due: the completions that have not been sent on this connection,
    /// a lease renewal, and a request for work.
    ///
    /// A completion stays queued until the daemon acknowledges it. If the connection ends before that, the
    /// completion is sent again on the next connection.
    pub(super) fn send_pending(&mut self, now: Mono, conn: u64, effects: &mut Vec<Effect>) {
        let mut bytes = Vec::new();
        while let Some((completion, report)) = self.in_flight.take_next_unsent() {
            write_completion(&completion, report, &mut bytes);
        }
        if let Some(serial) = self.lease.start_renewal_if_due(now) {
            client::write_lease(serial, &mut bytes);
        }

        // Request the next list only when the copytool has read the previous ones.
        let fetches_in_advance = self.config.eager;
        let wants_list = self.is_work_wanted || fetches_in_advance;
        if wants_list && !self.is_recv_pending && self.unread_lists.is_empty() {
            let ShimConfig { max_archive, max_restore, max_remove, max_bytes, .. } = self.config;
            client::write_recv(
                wire_limit(max_archive),
                wire_limit(max_restore),
                wire_limit(max_remove),
                max_bytes,
                &mut bytes,
            );
            self.is_recv_pending = true;
        }

        if !bytes.is_empty() {
            effects.push(Effect::Send { conn, bytes });
        }
    }

    pub(super) fn receive_bytes(&mut self, now: Mono, conn: u64, bytes: &[u8], effects: &mut Vec<Effect>) {
        if self.link.conn() != Some(conn) {
            return;
        }
        self.decoder.push(bytes);
        loop {
            let message = match self.decoder.next_object() {
                Ok(None) => return,
                Ok(Some(object)) => {
                    let reply = client::parse_reply(object);
                    if reply.as_ref().is_ok_and(answers_report) && !client::takes_cold_restores(object) {
                        self.daemon_ignores_deferrals(now);
                    }
                    reply.map_err(SessionError::Reply)
                }
                Err(error) => Err(SessionError::Decode(error)),
            };

            match message.and_then(|message| self.handle_message(now, message, effects)) {
                Ok(()) => {}
                // A rejection by a standby is normal with failover, so it is never logged as a warning.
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
            (State::Ready { .. }, ServerMessage::Done(outcome)) => {
                self.completion_acknowledged(outcome, effects)
            }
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
        // Check the epoch first. The mover must not accept a lease or a refusal from a daemon that has been
        // replaced.
        self.epochs.accept(reply.leadership).map_err(SessionError::StaleEpoch)?;
        log(effects, Level::Info, "the coordinator accepted the handshake".to_owned());
        self.logged_failures.clear();

        let failover_timeout = reply.leadership.map(|term| term.timeout.max(MIN_FAILOVER_TIMEOUT));
        self.link.ready(now, conn, failover_timeout);
        self.lease.granted(sent, Duration::from_millis(reply.lease_ms), failover_timeout);

        for key in reply.refused {
            self.stop_unassigned(&key, effects);
        }
        // Deferrals are sent in reports, and the mover sends no reports to a daemon that grants no lease.
        if reply.lease_ms == 0 {
            self.daemon_ignores_deferrals(now);
        }
        Ok(())
    }

    fn list_received(&mut self, list: ReceivedList, effects: &mut Vec<Effect>) -> Result<(), SessionError> {
        if !self.is_recv_pending {
            // Accepting unsolicited lists would let the server exhaust this process's memory.
            return Err(SessionError::UnrequestedWork);
        }
        // Reject work for another file system: its FIDs would refer to the wrong files in this one.
        if *list.fsname != *self.config.fsname {
            return Err(SessionError::WrongFileSystem {
                received: list.fsname.to_string(),
                expected: self.config.fsname.clone(),
            });
        }

        self.is_recv_pending = false;
        self.queue_list(list, effects);
        Ok(())
    }

    fn completion_acknowledged(&mut self, outcome: Result<(), Failure>, effects: &mut Vec<Effect>) {
        let (level, text) = match (self.in_flight.pop_acknowledged(), outcome) {
            (Some(completion), Ok(())) => {
                (Level::Debug, format!("the coordinator acknowledged the completion of {}", completion.key))
            }
            // Do not resend the completion: it would be rejected again.
            (Some(completion), Err(failure)) => (
                Level::Error,
                format!("the coordinator rejected the completion of {}: {failure}", completion.key),
            ),
            (None, _) => (
                Level::Warn,
                "the coordinator acknowledged a completion that this mover did not send".to_owned(),
            ),
        };
        log(effects, level, text);
    }

    /// Returns why the connection must be closed now, if one of its deadlines has passed.
    pub(super) fn reason_to_close(&self, now: Mono) -> Option<&'static str> {
        match self.link.state {
            State::Connecting { deadline, .. } if deadline <= now => Some("connection attempt timed out"),
            State::Handshake { deadline, .. } if deadline <= now => Some("no reply to the handshake (ehlo)"),
            State::Ready { .. } if self.lease.reply_deadline().is_some_and(|at| at <= now) => {
                Some("no reply to a lease renewal")
            }
            State::Ready { .. } if self.reconnect_at.is_some_and(|at| at <= now) => {
                Some("this mover closed the connection to give back requests that it will not run")
            }
            _ => None,
        }
    }

    pub(super) fn close_connection(&mut self, now: Mono, reason: &str, effects: &mut Vec<Effect>) {
        if let Some(conn) = self.link.conn() {
            self.announce_reconnect(conn, effects);
            effects.push(Effect::Close { conn });
            self.connection_ended(now, reason, effects);
        }
    }

    /// Tells the daemon that this mover keeps running, if it may be writing to the archive. The daemon would
    /// otherwise give its ARCHIVEs and REMOVEs to another mover, should this one freeze before it has reconnected.
    fn announce_reconnect(&self, conn: u64, effects: &mut Vec<Effect>) {
        let has_sent_ehlo = matches!(self.link.state, State::Handshake { .. } | State::Ready { .. });
        // A daemon that grants no lease may be the C daemon, which does not know the message.
        if has_sent_ehlo && self.lease.until().is_some() && self.in_flight.has_archive_or_remove() {
            let mut bytes = Vec::new();
            client::write_lease(RECONNECT_NOTICE, &mut bytes);
            effects.push(Effect::Send { conn, bytes });
        }
    }

    /// Logs the end of a connection that is already closed, and prepares for the next one.
    pub(super) fn connection_ended(&mut self, now: Mono, reason: &str, effects: &mut Vec<Effect>) {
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
        self.is_recv_pending = false;
    }

    pub(super) fn log_connect_failure(&mut self, reason: &str, effects: &mut Vec<Effect>) {
        let is_new = !self.logged_failures.iter().any(|logged| logged == reason);
        let level = if is_new { Level::Warn } else { Level::Debug };
        log(effects, level, connect_failure_text(reason));
        if is_new {
            self.logged_failures.truncate(MAX_LOGGED_FAILURES - 1);
            self.logged_failures.push_front(reason.to_owned());
        }
    }
}

/// Returns whether this reply answers a report. An older daemon, which does not know reports, treats a report
/// as a lease renewal without a serial number.
fn answers_report(reply: &ServerMessage) -> bool {
    matches!(reply, ServerMessage::Report(_) | ServerMessage::Lease(Ok(LeaseReply { serial: 0, .. })))
}

fn write_completion(completion: &MoverCompletion, report: MdtReport, out: &mut Vec<u8>) {
    let write = if report == MdtReport::Withheld {
        client::write_withheld
    } else if completion.cancel && completion.status == CANCEL_UNSUPPORTED {
        client::write_goes_on
    } else if completion.unheard && !completion.cancel {
        client::write_unheard
    } else {
        client::write_done
    };
    write(completion.key.cookie, completion.dfid, completion.status, out);
}

/// Converts a limit to its form in `recv`, where -1 means unlimited.
fn wire_limit(max: Option<u32>) -> i32 {
    max.map_or(-1, |max| i32::try_from(max).unwrap_or(i32::MAX))
}

fn connect_failure_text(reason: &str) -> String {
    format!("cannot connect to the coordinator: {reason}; retrying")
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
