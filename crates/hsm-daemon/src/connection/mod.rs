//! The state of one peer connection: its socket, identity and pending output.

mod parsing;
mod task;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_hsm_core::ConnId;
use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::wire::outbox::{Next, Outbox};
use coordinatool_hsm_store::Tenure;
use coordinatool_http::access::Access;
use tokio::sync::Notify;

pub use self::task::serve;
use super::security::policy::AccessDenied;
use super::security::{Policy, Principal};
use super::transport::Transport;

/// Reading from a peer pauses while more than this much output is queued for it.
const PAUSE_BYTES: usize = 256 << 10;
/// Reading from a peer also pauses while more than this many replies are queued for it.
const PAUSE_PARTS: usize = 64;
/// How long a peer may fail to acknowledge TCP packets before it is considered dead.
const DEAD_AFTER: Duration = Duration::from_secs(60);
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A peer's authenticated identity and its permissions.
#[derive(Debug)]
pub struct PeerIdentity {
    principal: Principal,
    access: Cell<Access>,
    policy: RefCell<Arc<Policy>>,
    /// A refusal has already been logged as a warning, so further ones are logged at debug level.
    refused: Cell<bool>,
}

impl PeerIdentity {
    /// Creates the identity of a peer to which `policy` grants `access`.
    pub fn new(principal: Principal, access: Access, policy: Arc<Policy>) -> Self {
        Self { principal, access: Cell::new(access), policy: RefCell::new(policy), refused: Cell::new(false) }
    }

    fn apply(&self, policy: &Arc<Policy>) -> Result<(), AccessDenied> {
        *self.policy.borrow_mut() = Arc::clone(policy);
        self.access.set(policy.access_of(&self.principal)?);
        Ok(())
    }
}

/// A peer's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A TCP peer.
    Inet(SocketAddr),
    /// A local process, connected through the Unix socket.
    Local(String),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inet(peer) => f.write_str(&address(*peer)),
            Self::Local(name) => f.write_str(name),
        }
    }
}

/// The connection state that the shell and the connection's task share.
#[derive(Debug)]
pub struct Connection {
    pub id: ConnId,
    /// Output that is queued for the peer.
    pub outbox: RefCell<Outbox>,
    /// Wakes the connection's task.
    pub wake: Notify,
    transport: Transport,
    identity: PeerIdentity,
    label: RefCell<String>,
    half_closed: Cell<bool>,
    close_reason: Cell<Option<&'static str>>,
    is_probe_requested: Cell<bool>,
    /// How long this daemon may act as the active daemon, with failover. It is checked before each write.
    tenure: Option<Tenure>,
}

impl Connection {
    /// Wraps a newly accepted connection and sets its TCP options.
    pub fn new(id: ConnId, transport: Transport, label: String, identity: PeerIdentity) -> Self {
        let connection = Self {
            id,
            outbox: RefCell::default(),
            wake: Notify::new(),
            transport,
            identity,
            label: RefCell::new(label),
            half_closed: Cell::new(false),
            close_reason: Cell::new(None),
            is_probe_requested: Cell::new(false),
            tenure: None,
        };
        if let Err(error) = connection.set_normal_keepalive() {
            tracing::debug!("Clients: {}: cannot set socket options: {error}", connection.label.borrow());
        }
        connection
    }

    pub(crate) fn with_tenure(self, tenure: Option<Tenure>) -> Self {
        Self { tenure, ..self }
    }

    fn may_send(&self) -> bool {
        self.tenure.as_ref().is_none_or(Tenure::is_valid)
    }

    fn set_normal_keepalive(&self) -> std::io::Result<()> {
        self.transport.tune(DEAD_AFTER, KEEPALIVE_IDLE_TIME, KEEPALIVE_INTERVAL)
    }

    /// Applies a new access policy. Disconnects the peer if the policy gives it no access.
    pub fn apply(&self, policy: &Arc<Policy>) {
        if let Err(why) = self.identity.apply(policy) {
            tracing::warn!("Clients: {}: {why}; closing the connection", self.label.borrow());
            self.close_reason.set(Some("its access was revoked"));
            self.wake.notify_one();
        }
    }

    /// Returns whether the peer has closed the connection, and all its messages have been read.
    pub fn was_closed_by_peer(&self) -> bool {
        self.transport.was_closed_by_peer()
    }

    /// Returns whether all output has been sent.
    pub fn all_sent(&self) -> bool {
        self.outbox.borrow().is_empty() && !self.transport.holds_output()
    }

    /// Checks whether the peer is still alive. The kernel sends a TCP keepalive every second, and the
    /// connection fails if the peer does not respond.
    pub fn probe(&self) {
        if self.half_closed.get() {
            self.close_reason.set(Some(
                "the peer has closed its side of the connection, and another mover has connected with the \
                 peer's id",
            ));
        }
        self.is_probe_requested.set(true);
        self.wake.notify_one();
    }

    /// Disconnects a peer whose unread output exceeds the limit.
    pub fn overflow(&self, bytes: usize, limit: usize) {
        if self.close_reason.get().is_none() {
            tracing::warn!(
                "Clients: {}: {bytes} bytes of unread output exceed max_client_buffer ({limit}); \
                     closing the connection",
                self.label.borrow()
            );
        }
        self.close_reason.set(Some("the peer is not reading the daemon's replies"));
        self.wake.notify_one();
    }

    /// Disconnects a peer that uses too many resources.
    pub fn send_away(&self, reason: &'static str) {
        self.close_reason.set(Some(reason));
        self.wake.notify_one();
    }

    /// Sends the output whose commits are durable. `at_once` limits how many connections are written to
    /// directly. If `at_once` is above 0, this function decrements it and writes to the socket. The
    /// connection's task sends the remaining output.
    pub fn send_soon(&self, durable: u64, at_once: &mut usize) {
        if *at_once > 0 && self.close_reason.get().is_none() {
            *at_once -= 1;
            let mut outbox = self.outbox.borrow_mut();
            while let Next::Write(bytes) = outbox.next(durable)
                && self.may_send()
                // Errors are ignored here, because the connection's task will get the same error.
                && let Ok(written) = self.transport.try_write(bytes)
            {
                outbox.wrote(written);
            }
        }
        self.wake.notify_one();
    }

    /// Returns the name of this peer for log messages.
    pub fn label(&self) -> String {
        self.label.borrow().clone()
    }

    fn paused(&self) -> bool {
        let outbox = self.outbox.borrow();
        outbox.bytes() > PAUSE_BYTES || outbox.parts() > PAUSE_PARTS
    }

    fn remember_id(&self, message: &Message) {
        if let Message::Ehlo(ehlo) = message
            && let Some(id) = &ehlo.id
        {
            let shown: String = id.chars().take(64).collect();
            let peer = self.label.borrow().clone();
            *self.label.borrow_mut() = format!("{shown} ({peer})");
        }
    }
}

/// Formats a peer's address as `ip:port`.
pub fn address(peer: SocketAddr) -> String {
    format!("{}:{}", peer.ip().to_canonical(), peer.port())
}
