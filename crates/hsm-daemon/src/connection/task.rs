//! The per-connection task that reads a peer's messages and writes its replies.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::message::{Message, Reply};
use coordinatool_hsm_protocol::wire::decoder::{DecodeError, Found};
use coordinatool_hsm_protocol::wire::outbox::Next;
use coordinatool_hsm_protocol::wire::{Decoder, Limits, next_known, parse_message_with};
use coordinatool_http::access::Access;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Address, Connection, DEAD_AFTER, PeerIdentity};
use crate::inputs::{Holding, Inputs};
use crate::names::Names;
use crate::shell::{Said, Shell};

/// Maximum number of one peer's messages handled in one turn, before yielding to other tasks.
const MESSAGES_PER_TURN: usize = 64;

/// Maximum number of consecutive short turns before yielding. Most turns end early because no more input has
/// arrived.
const TURNS_PER_YIELD: u32 = 8;

/// Number of slices of a long reply to produce before yielding. This takes about 2 ms.
const SLICES_PER_YIELD: u32 = 4;

/// Maximum number of invalid requests in one message that are logged individually.
const BAD_ITEMS_LOGGED: u64 = 10;

/// After reading has stopped, the connection is closed if the peer accepts no output for this long.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces `DEAD_AFTER` during a probe, while another connection claims this mover's id.
const PROBE_DEAD_AFTER: Duration = Duration::from_millis(2000);

/// Duration of a probe. The core also waits 3 s for its result.
const PROBE_DURATION: Duration = Duration::from_secs(3);

/// The result of an attempt to send queued output.
enum WriteOutcome {
    /// All output that may be sent so far has been sent.
    AllForNow,
    /// The socket's send buffer is full.
    Blocked,
    /// Part of a long reply was sent, and more remains to be produced.
    Some,
}

/// Why a connection ended.
enum End {
    /// The peer closed the connection or the network failed.
    Peer,
    /// The daemon closed the connection, for this reason.
    Closed(&'static str),
}

/// Serves one peer until its connection ends.
pub async fn serve(
    shell: Rc<Shell>,
    connection: Rc<Connection>,
    peer: Address,
    names: Names,
    limits: Limits,
    handshake: Duration,
    inputs: Rc<Inputs>,
) {
    let conn = connection.id;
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
        holding: Holding::new(&inputs),
        inputs,
        more: false,
        held: None,
        turns: 0,
        eof: None,
        handshake: (!handshake.is_zero()).then(|| Instant::now() + handshake),
        probe_until: None,
    };
    let end = task.run().await;
    connection.transport.close();
    let label = connection.label.borrow().clone();
    match end {
        End::Peer => tracing::debug!("Clients: {label} has disconnected"),
        End::Closed(reason) => tracing::debug!("Clients: closing {label}: {reason}"),
    }
    shell.disconnected(conn);
}

struct Task {
    shell: Rc<Shell>,
    connection: Rc<Connection>,
    decoder: Decoder,
    holding: Holding,
    inputs: Rc<Inputs>,
    /// The decoder may hold a complete message.
    more: bool,
    /// A message that must wait until the store has been recovered. Reading pauses until then.
    held: Option<Message>,
    /// Turns since this task last yielded.
    turns: u32,
    /// Set once reading has stopped: the deadline by which the peer must accept more of the remaining output.
    eof: Option<Instant>,
    handshake: Option<Instant>,
    probe_until: Option<Instant>,
}

impl Task {
    async fn run(&mut self) -> End {
        let connection = Rc::clone(&self.connection);
        loop {
            if let Some(reason) = connection.close_reason.get() {
                return End::Closed(reason);
            }
            if connection.probe.take() {
                self.begin_probe();
            }
            let blocked = match self.write() {
                Ok(WriteOutcome::AllForNow) => false,
                Ok(WriteOutcome::Blocked) => true,
                // Yield, so that a fast reader of a long reply does not starve other tasks.
                Ok(WriteOutcome::Some) => {
                    tokio::task::yield_now().await;
                    true
                }
                Err(end) => return end,
            };
            if let Some(until) = self.eof
                && (connection.all_sent() || Instant::now() >= until)
            {
                return End::Peer;
            }
            if let Some(message) = self.held.take_if(|message| self.shell.takes_now(message)) {
                self.shell.handle(Event::Message { conn: connection.id, message });
                continue;
            }
            if self.may_read() && self.more {
                self.messages();
                // The next iteration writes the replies. Yield first if this peer has used up its turn.
                self.turns += 1;
                if self.more || self.turns >= TURNS_PER_YIELD {
                    self.turns = 0;
                    tokio::task::yield_now().await;
                }
                continue;
            }
            if self.shell.store_is_behind() && self.eof.is_none() && !self.shell.stopping() {
                // Use a timeout, because the store may catch up between the check and the wait.
                let _ = timeout(Duration::from_millis(50), self.shell.stored.notified()).await;
                continue;
            }
            if self.may_read() && connection.transport.holds_input() {
                if let Some(end) = self.read() {
                    return end;
                }
                continue;
            }
            let deadline = self.deadline();
            tokio::select! {
                ready = connection.transport.readable(), if self.may_read() => {
                    if let Err(error) = ready {
                        return self.failed(&error);
                    }
                    if let Some(end) = self.read() {
                        return end;
                    }
                }
                ready = connection.transport.writable(), if blocked => {
                    if let Err(error) = ready {
                        return self.failed(&error);
                    }
                }
                () = connection.wake.notified() => {}
                () = wait_until(deadline) => {
                    if let Some(end) = self.expired() {
                        return end;
                    }
                }
            }
        }
    }

    fn may_read(&self) -> bool {
        self.eof.is_none() && self.held.is_none() && !self.shell.stopping() && !self.connection.paused()
    }

    fn deadline(&self) -> Option<Instant> {
        [self.eof, self.handshake, self.probe_until].into_iter().flatten().min()
    }

    fn expired(&mut self) -> Option<End> {
        let now = Instant::now();
        if self.handshake.is_some_and(|at| at <= now) {
            let label = self.connection.label.borrow();
            let bytes = self.decoder.pending_bytes();
            self.inputs.nonsense.log(format_args!(
                "Clients: {label}: no complete message within handshake_timeout_ms ({bytes} bytes \
                     received); closing the connection"
            ));
            return Some(End::Closed("no message within the handshake timeout"));
        }
        if self.probe_until.is_some_and(|at| at <= now) {
            self.probe_until = None;
            let tuned =
                self.connection.transport.tune(DEAD_AFTER, Duration::from_secs(30), Duration::from_secs(10));
            if let Err(error) = tuned {
                return Some(self.failed(&error));
            }
        }
        None
    }

    fn begin_probe(&mut self) {
        let second = Duration::from_secs(1);
        if let Err(error) = self.connection.transport.tune(PROBE_DEAD_AFTER, second, second) {
            tracing::debug!(
                "Clients: {}: cannot check whether the peer is alive: {error}",
                self.connection.label.borrow()
            );
        }
        self.probe_until = Some(Instant::now() + PROBE_DURATION);
    }

    fn failed(&self, error: &io::Error) -> End {
        tracing::debug!("Clients: {}: {error}", self.connection.label.borrow());
        End::Peer
    }

    /// Sends as much output as possible without blocking.
    fn write(&mut self) -> Result<WriteOutcome, End> {
        let connection = &self.connection;
        let mut slices = 0;
        loop {
            if !connection.may_send() {
                return Err(End::Closed("this daemon is no longer active"));
            }
            let durable = self.shell.durable();
            let mut outbox = connection.outbox.borrow_mut();
            match outbox.next(durable) {
                Next::Write(bytes) => match connection.transport.try_write(bytes) {
                    Ok(written) => {
                        outbox.wrote(written);
                        if self.eof.is_some() {
                            self.eof = Some(Instant::now() + LINGER_TIMEOUT);
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        return Ok(WriteOutcome::Blocked);
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(self.failed(&error)),
                },
                Next::Produce(cursor) => {
                    if slices == SLICES_PER_YIELD {
                        return Ok(WriteOutcome::Some);
                    }
                    slices += 1;
                    outbox.feed(|out| self.shell.status_chunk(cursor, out));
                }
                Next::Wait => {
                    drop(outbox);
                    let blocked = connection.transport.flush().map_err(|error| self.failed(&error))?;
                    return Ok(if blocked { WriteOutcome::Blocked } else { WriteOutcome::AllForNow });
                }
                Next::Close(reason) => return Err(End::Closed(reason)),
            }
        }
    }

    /// Reads the available input into the decoder. Returns `Some` if the connection failed.
    fn read(&mut self) -> Option<End> {
        let inputs = Rc::clone(&self.inputs);
        let mut buffer = inputs.buffer.borrow_mut();
        match self.connection.transport.try_read(&mut buffer) {
            Ok(0) => {
                self.stop_reading();
                self.connection.half_closed.set(true);
                None
            }
            Ok(len) => {
                self.decoder.push(&buffer[..len]);
                self.more = true;
                None
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                None
            }
            Err(error) => Some(self.failed(&error)),
        }
    }

    fn stop_reading(&mut self) {
        self.more = false;
        self.handshake = None;
        self.eof = Some(Instant::now() + LINGER_TIMEOUT);
    }

    /// Returns the error reply if the peer is not permitted to send this message.
    fn refusal(&self, message: &Message) -> Option<Reply> {
        let PeerIdentity { principal, access, policy, refused } = &self.connection.identity;
        if access.get() == Access::Admin {
            return None;
        }
        let refusal = policy.borrow().may(principal, access.get(), message).err()?;
        let label = self.connection.label.borrow();
        match message {
            _ if refused.replace(true) => {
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

    /// Handles up to one turn of complete messages.
    fn messages(&mut self) {
        let shell = Rc::clone(&self.shell);
        let mut left = MESSAGES_PER_TURN;
        self.held = shell.hear(self.connection.id, || {
            left = left.checked_sub(1)?;
            self.next_message()
        });
    }

    /// Returns the next complete message, or `None` if there is none or reading is paused.
    fn next_message(&mut self) -> Option<Said> {
        if self.connection.paused() {
            return None;
        }
        let message = next_known(&mut self.decoder).or_else(|| self.read_message())?;
        self.handshake = None;
        if let Some(reply) = self.refusal(&message) {
            return Some(Said::Refused(reply));
        }
        self.connection.remember_id(&message);
        if let (Message::Ehlo(ehlo), Some(tenure)) = (&message, &self.connection.tenure)
            && let Some(epoch) = ehlo.features.highest_epoch
            && self.connection.identity.access.get() != Access::ReadOnly
        {
            tenure.mover_has_seen(epoch);
        }
        Some(Said::Message(message))
    }

    fn read_message(&mut self) -> Option<Message> {
        let label = &self.connection.label;
        let object = match self.decoder.next_object() {
            Ok(Some(object)) => object,
            Ok(None) => {
                self.more = false;
                self.holding.set(&self.connection, self.decoder.capacity());
                return None;
            }
            Err(error) => {
                let hint = if is_tls(&error) { "the peer is using TLS on the plain port: " } else { "" };
                self.inputs
                    .nonsense
                    .log(format_args!("Clients: {}: {hint}{error}; closing the connection", label.borrow()));
                self.stop_reading();
                return None;
            }
        };
        let nonsense = &self.inputs.nonsense;
        let mut bad = 0u64;
        let bad_item = |member: &'static str, index: usize, error: &_| {
            bad += 1;
            if bad <= BAD_ITEMS_LOGGED {
                nonsense.log(format_args!(
                    "{}: Could not process invalid hai: skipping {member}[{index}]: {error}",
                    label.borrow()
                ));
            }
        };
        let parsed = parse_message_with(object, bad_item);
        if bad > BAD_ITEMS_LOGGED {
            let more = bad - BAD_ITEMS_LOGGED;
            nonsense
                .log(format_args!("{}: {more} more invalid hai skipped in the same message", label.borrow()));
        }
        match parsed {
            Ok(message) => Some(message),
            Err(error) => {
                nonsense.log(format_args!("{}: {error}; closing the connection", label.borrow()));
                self.stop_reading();
                None
            }
        }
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
