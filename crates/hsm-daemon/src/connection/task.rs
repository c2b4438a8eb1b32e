//! The per-connection task that reads a peer's messages and writes its replies.
//!
//! The *shell* passes the messages to the coordinator's core, and puts the core's replies into the
//! connection's *outbox*.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::message::{Message, Reply};
use coordinatool_hsm_protocol::wire::decoder::{DecodeError, Found};
use coordinatool_hsm_protocol::wire::outbox::Next;
use coordinatool_hsm_protocol::wire::{Decoder, Limits, next_known};
use coordinatool_http::access::Access;
use tokio::time::{Instant, sleep_until, timeout};

use super::parsing::Parsing;
use super::{Address, Connection, PeerIdentity};
use crate::inputs::{BufferShare, Inputs};
use crate::names::Names;
use crate::shell::{PeerMessage, Shell};
use crate::transport::PeerSocket;

/// Maximum number of one peer's messages handled in one turn, before yielding to other tasks.
const MESSAGES_PER_TURN: usize = 64;

/// The task yields at least after this many turns, even if they were short. A turn handles up to
/// `MESSAGES_PER_TURN` messages, but most turns end early because no more input has arrived.
const TURNS_PER_YIELD: u32 = 8;

/// Number of slices of a long reply to produce before yielding. This takes about 2 ms.
const SLICES_PER_YIELD: u32 = 4;

/// After reading has stopped, the connection is closed if the peer accepts no output for this long.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces `DEAD_AFTER` during a probe. A probe checks whether this peer is still alive, because another
/// connection wants to use the same mover id.
const PROBE_DEAD_AFTER: Duration = Duration::from_millis(2000);

/// How long a task waits for a store that is behind before it checks again.
const STORE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Duration of a probe. The core also waits 3 s for its result.
const PROBE_DURATION: Duration = Duration::from_secs(3);

/// The longest time between two checks whether a copytool that has closed its connection has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The result of an attempt to send queued output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteOutcome {
    /// All output that may be sent so far has been sent.
    AllForNow,
    /// The socket's send buffer is full.
    Blocked,
    /// Part of a long reply was sent, and more remains to be produced.
    Partial,
}

/// Why a connection ended.
enum CloseCause {
    /// The peer closed the connection or the network failed.
    Peer,
    /// The daemon closed the connection, for this reason.
    Closed(&'static str),
}

/// Serves one peer until its connection ends.
///
/// The caller must have registered the connection with `Shell::connected`. A `first_message_timeout`
/// of zero disables that timeout.
pub async fn serve(
    shell: Rc<Shell>,
    connection: Rc<Connection>,
    peer: Address,
    names: Names,
    limits: Limits,
    first_message_timeout: Duration,
    inputs: Rc<Inputs>,
) {
    let conn = connection.id;
    // So far, the connection is labeled with the peer's address. Finding the host name needs a reverse DNS
    // lookup.
    let name = match peer {
        Address::Inet(peer) => names.of(peer).await,
        Address::Local(name) => name,
    };
    tracing::debug!("Clients: new connection {name}");
    if name != *connection.label.borrow() {
        connection.label.replace(name.clone());
        shell.handle(Event::PeerNamed { conn, peer: name });
    }

    let mut task = Task {
        shell: Rc::clone(&shell),
        connection: Rc::clone(&connection),
        decoder: Decoder::new(limits),
        buffer_share: BufferShare::new(&inputs),
        inputs,
        may_have_message: false,
        parsing: None,
        deferred_message: None,
        turns: 0,
        flush_deadline: None,
        first_message_deadline: if first_message_timeout.is_zero() {
            None
        } else {
            Some(Instant::now() + first_message_timeout)
        },
        probe_ends_at: None,
    };
    let Err(cause) = task.run().await;

    // A write can fail before a read has seen that the peer has closed the connection. Messages that are not
    // handled yet could say that the peer keeps running.
    if !task.may_have_message && task.deferred_message.is_none() && task.flush_deadline.is_none() {
        let _ = connection.transport.try_read(&mut [0]);
    }

    connection.transport.close();
    let label = connection.label.borrow().clone();
    match cause {
        CloseCause::Peer => tracing::debug!("Clients: {label} has disconnected"),
        CloseCause::Closed(reason) => tracing::debug!("Clients: closing {label}: {reason}"),
    }
    shell.disconnected(conn);

    drop(task);
    report_exit(&shell, &connection).await;
}

/// Tells the core when the processes of a copytool that has closed its connection are gone, if the core waits for that.
async fn report_exit(shell: &Shell, connection: &Connection) {
    if !shell.awaits_exit(connection.id) {
        return;
    }

    let probed_at = Instant::now();
    let mut state = connection.transport.probe_closed_peer();
    let mut delay = Duration::from_millis(1);
    while state == PeerSocket::MayBeOpen && shell.awaits_exit(connection.id) {
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(EXIT_POLL_INTERVAL);
        state = connection.transport.closed_peer_state();
    }

    if !state.shows_exit(connection.transport.trusts_resets(), probed_at.elapsed()) {
        shell.exit_is_unknown(connection.id);
    } else if shell.awaits_exit(connection.id) {
        shell.handle(Event::Disconnected { conn: connection.id });
    }
}

struct Task {
    shell: Rc<Shell>,
    connection: Rc<Connection>,
    decoder: Decoder,
    buffer_share: BufferShare,
    inputs: Rc<Inputs>,
    /// The decoder may hold a complete message.
    may_have_message: bool,
    /// The next message, which has left the decoder. `may_have_message` is true meanwhile.
    parsing: Option<Parsing>,
    /// A message that must wait until the store has been recovered. Reading pauses until then.
    deferred_message: Option<Message>,
    /// Turns since this task last yielded.
    turns: u32,
    /// Set once reading has stopped: the deadline by which the peer must accept more of the remaining output.
    flush_deadline: Option<Instant>,
    first_message_deadline: Option<Instant>,
    probe_ends_at: Option<Instant>,
}

impl Task {
    /// Serves the connection. Each iteration sends what it can, and then does the first thing that is
    /// possible: handling messages, reading, or waiting. It returns only with the cause of the connection's
    /// end.
    async fn run(&mut self) -> Result<!, CloseCause> {
        loop {
            if let Some(reason) = self.connection.close_reason.get() {
                return Err(CloseCause::Closed(reason));
            }
            // Another connection wants to use this mover's id. A probe shortens the TCP timeouts for a few
            // seconds, to find out whether this peer is still alive.
            if self.connection.is_probe_requested.take() {
                self.begin_probe();
            }

            let written = self.write()?;
            if written == WriteOutcome::Partial {
                // Yield, so that a fast reader of a long reply does not starve other tasks.
                tokio::task::yield_now().await;
            }
            // After reading has stopped, the connection stays open only until the remaining output is sent.
            if self.has_finished_flushing() {
                return Err(CloseCause::Peer);
            }

            // A message is deferred while the store is being recovered.
            if let Some(message) = self.deferred_message.take_if(|message| self.shell.takes_now(message)) {
                self.shell.handle(Event::Message { conn: self.connection.id, message });
            } else if let Some(Parsing::Running(thread)) = &mut self.parsing {
                let parsed =
                    thread.await.map_err(|_| CloseCause::Closed("its message could not be parsed"))?;
                self.parsing = Some(Parsing::Done(parsed));
            } else if self.may_read() && self.may_have_message {
                self.handle_messages_and_yield().await;
            } else if self.shell.store_is_behind() && self.flush_deadline.is_none() && !self.shell.stopping()
            {
                // Stop reading, so that peers cannot produce changes faster than the store writes them.
                // Use a timeout, because the store may catch up between the check and the wait.
                let _ = timeout(STORE_POLL_INTERVAL, self.shell.stored.notified()).await;
            } else if self.may_read() && self.connection.transport.holds_input() {
                self.read()?;
            } else {
                self.wait(written).await?;
            }
        }
    }

    /// Returns whether reading has stopped, and the remaining output is sent or has timed out.
    fn has_finished_flushing(&self) -> bool {
        self.flush_deadline.is_some_and(|until| self.connection.all_sent() || Instant::now() >= until)
    }

    /// Handles some of the received messages, and yields if this peer has used up its turn.
    async fn handle_messages_and_yield(&mut self) {
        self.handle_messages();

        self.turns += 1;
        if self.may_have_message || self.turns >= TURNS_PER_YIELD {
            self.turns = 0;
            tokio::task::yield_now().await;
        }
    }

    /// Waits for the socket, a wakeup or a deadline. Reads the input that has arrived.
    async fn wait(&mut self, written: WriteOutcome) -> Result<(), CloseCause> {
        let deadline = self.deadline();
        tokio::select! {
            ready = self.connection.transport.readable(), if self.may_read() => {
                ready.map_err(|error| self.log_socket_error(&error))?;
                self.read()
            }
            ready = self.connection.transport.writable(), if written != WriteOutcome::AllForNow => {
                ready.map_err(|error| self.log_socket_error(&error))
            }
            () = self.connection.wake.notified() => Ok(()),
            () = wait_until(deadline) => self.handle_deadlines(),
        }
    }

    fn may_read(&self) -> bool {
        self.flush_deadline.is_none()
            && self.deferred_message.is_none()
            && !self.shell.stopping()
            && !self.connection.paused()
    }

    fn deadline(&self) -> Option<Instant> {
        [self.flush_deadline, self.first_message_deadline, self.probe_ends_at].into_iter().flatten().min()
    }

    fn handle_deadlines(&mut self) -> Result<(), CloseCause> {
        let now = Instant::now();
        if self.first_message_deadline.is_some_and(|at| at <= now) {
            let label = self.connection.label.borrow();
            let bytes = self.decoder.pending_bytes();
            self.inputs.nonsense.log(format_args!(
                "Clients: {label}: no complete message within handshake_timeout_ms ({bytes} bytes \
                     received); closing the connection"
            ));
            return Err(CloseCause::Closed("no message within the handshake timeout"));
        }

        if self.probe_ends_at.is_some_and(|at| at <= now) {
            self.probe_ends_at = None;
            self.connection.set_normal_keepalive().map_err(|error| self.log_socket_error(&error))?;
        }
        Ok(())
    }

    fn begin_probe(&mut self) {
        let second = Duration::from_secs(1);
        if let Err(error) = self.connection.transport.tune(PROBE_DEAD_AFTER, second, second) {
            tracing::debug!(
                "Clients: {}: cannot check whether the peer is alive: {error}",
                self.connection.label.borrow()
            );
        }
        self.probe_ends_at = Some(Instant::now() + PROBE_DURATION);
    }

    fn log_socket_error(&self, error: &io::Error) -> CloseCause {
        tracing::debug!("Clients: {}: {error}", self.connection.label.borrow());
        CloseCause::Peer
    }

    /// Sends as much output as possible without blocking.
    ///
    /// Returns `Blocked` if the socket is full, and `AllForNow` if nothing more may be sent yet. Stops early
    /// with `Partial` after `SLICES_PER_YIELD` slices of a long reply. Fails, which closes the connection,
    /// once the failover term has ended.
    fn write(&mut self) -> Result<WriteOutcome, CloseCause> {
        let connection = &self.connection;
        let mut slices = 0;
        loop {
            // Check before every write, because the process may have been paused since the previous one.
            if !connection.may_send() {
                return Err(CloseCause::Closed("this daemon is no longer active"));
            }

            // The outbox holds back each reply until the commit that it depends on is durable.
            let durable = self.shell.durable();
            let mut outbox = connection.outbox.borrow_mut();
            match outbox.next(durable) {
                Next::Write(bytes) => match connection.transport.try_write(bytes) {
                    Ok(written) => {
                        outbox.wrote(written);
                        // If the daemon has stopped reading, extend the deadline for the remaining output,
                        // because the peer still accepts output.
                        if self.flush_deadline.is_some() {
                            self.flush_deadline = Some(Instant::now() + FLUSH_TIMEOUT);
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        return Ok(WriteOutcome::Blocked);
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(self.log_socket_error(&error)),
                },

                // A long `status` reply is produced while it is sent, a few slices at a time.
                Next::Produce(cursor) => {
                    if slices == SLICES_PER_YIELD {
                        return Ok(WriteOutcome::Partial);
                    }
                    slices += 1;
                    outbox.feed(|out| self.shell.status_chunk(cursor, out));
                }

                // TLS may still have encrypted output of its own.
                Next::Wait => {
                    drop(outbox);
                    let has_unsent_output =
                        connection.transport.flush().map_err(|error| self.log_socket_error(&error))?;
                    return Ok(if has_unsent_output {
                        WriteOutcome::Blocked
                    } else {
                        WriteOutcome::AllForNow
                    });
                }
                Next::Close(reason) => return Err(CloseCause::Closed(reason)),
            }
        }
    }

    /// Reads the available input into the decoder.
    fn read(&mut self) -> Result<(), CloseCause> {
        let inputs = Rc::clone(&self.inputs);
        let mut buffer = inputs.buffer.borrow_mut();
        match self.connection.transport.try_read(&mut buffer) {
            Ok(0) => {
                self.stop_reading();
                self.connection.half_closed.set(true);
            }
            Ok(len) => {
                self.decoder.push(&buffer[..len]);
                self.may_have_message = true;
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(self.log_socket_error(&error)),
        }
        Ok(())
    }

    fn stop_reading(&mut self) {
        self.may_have_message = false;
        self.first_message_deadline = None;
        self.flush_deadline = Some(Instant::now() + FLUSH_TIMEOUT);
    }

    /// Logs a refusal and returns the error reply if the peer is not permitted to send this message.
    fn check_permission(&self, message: &Message) -> Option<Reply> {
        let PeerIdentity { principal, access, policy, refused } = &self.connection.identity;
        if access.get() == Access::Admin {
            return None;
        }
        let refusal = policy.borrow().may(principal, access.get(), message).err()?;

        let label = self.connection.label.borrow();
        let was_refused_before = refused.replace(true);
        match message {
            _ if was_refused_before => {
                tracing::debug!("Clients: {label}: {} refused: {}", refusal.command, refusal.why);
            }
            Message::Ehlo(ehlo) if ehlo.id.is_some() => {
                let id: String = ehlo.id.iter().flat_map(|id| id.chars()).take(64).collect();
                tracing::warn!("Clients: {label}: ehlo as {id:?} refused: {} ({principal})", refusal.why);
            }
            _ => {
                tracing::warn!("Clients: {label}: {} refused: {} ({principal})", refusal.command, refusal.why)
            }
        }
        Some(refusal.reply())
    }

    /// Handles up to `MESSAGES_PER_TURN` complete messages.
    fn handle_messages(&mut self) {
        let shell = Rc::clone(&self.shell);
        let mut left = MESSAGES_PER_TURN;
        self.deferred_message = shell.receive(self.connection.id, || {
            left = left.checked_sub(1)?;
            self.next_message()
        });
    }

    /// Returns the next complete message, or `None` if there is none or reading is paused.
    fn next_message(&mut self) -> Option<PeerMessage> {
        if self.connection.paused() {
            return None;
        }
        let known = if self.parsing.is_none() { next_known(&mut self.decoder) } else { None };
        let message = known.or_else(|| self.parse_next_message())?;
        self.first_message_deadline = None;

        if let Some(reply) = self.check_permission(&message) {
            return Some(PeerMessage::Refused(reply));
        }
        self.connection.remember_id(&message);

        // A mover that has seen a higher epoch proves that this daemon has been replaced.
        if let (Message::Ehlo(ehlo), Some(tenure)) = (&message, &self.connection.tenure)
            && let Some(epoch) = ehlo.features.highest_epoch
            && self.connection.identity.access.get() != Access::ReadOnly
        {
            tenure.mover_has_seen(epoch);
        }
        Some(PeerMessage::Message(message))
    }

    /// Decodes the next message with the general parser. Invalid input stops reading.
    ///
    /// Returns `None` for invalid input, if no message is complete, and while another thread parses it.
    fn parse_next_message(&mut self) -> Option<Message> {
        let parsed = match self.parsing.take().or_else(|| self.start_parsing())? {
            Parsing::Done(parsed) => parsed,
            running @ Parsing::Running(_) => {
                self.parsing = Some(running);
                return None;
            }
        };

        // A peer can send invalid input very often, so this log has a rate limit.
        let (label, log) = (&self.connection.label, &self.inputs.nonsense);
        match parsed.log_bad_items(&label.borrow(), log) {
            Ok(message) => return Some(message),
            Err(error) => log.log(format_args!("{}: {error}; closing the connection", label.borrow())),
        }
        self.stop_reading();
        None
    }

    /// If no message is complete, the buffer is counted against the limit for all peers, which can disconnect this
    /// peer or others.
    fn start_parsing(&mut self) -> Option<Parsing> {
        match Parsing::start(&mut self.decoder) {
            Ok(Some(parsing)) => return Some(parsing),
            Ok(None) => {
                self.may_have_message = false;
                self.buffer_share.set(&self.connection, self.decoder.capacity());
            }
            Err(error) => {
                let (label, log) = (&self.connection.label, &self.inputs.nonsense);
                let hint = if is_tls(&error) { "the peer is using TLS on the plain port: " } else { "" };
                log.log(format_args!("Clients: {}: {hint}{error}; closing the connection", label.borrow()));
                self.stop_reading();
            }
        }
        None
    }
}

/// Returns whether the undecodable input starts with a TLS handshake record (RFC 8446, section 5.1).
fn is_tls(error: &DecodeError) -> bool {
    const HANDSHAKE: Found = Found(22);
    match error {
        DecodeError::NotAnObject { found, at: 0 } | DecodeError::Unexpected { found, at: 0 } => {
            *found == HANDSHAKE
        }
        _ => false,
    }
}

async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
