//! One peer: its socket, what it sent so far, what it is still to be sent.

mod task;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_hsm_core::ConnId;
use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::wire::outbox::{Next, Outbox};
use coordinatool_http::access::Access;
use tokio::sync::Notify;

pub use self::task::serve;
use super::security::{Policy, Principal};
use super::transport::Transport;

/// A peer is not read while this much waits to be sent to it.
const PAUSE_BYTES: usize = 256 << 10;
/// Nor while it has this many answers to come.
const PAUSE_PARTS: usize = 64;
/// How long a peer may be silent below TCP before it counts as dead.
const DEAD_AFTER: Duration = Duration::from_secs(60);

/// Who a peer is, and what it may do.
#[derive(Debug)]
pub struct PeerIdentity {
    principal: Principal,
    access: Cell<Access>,
    policy: RefCell<Arc<Policy>>,
    /// Something was refused and logged: the rest only matters to whoever looks for it.
    refused: Cell<bool>,
}

impl PeerIdentity {
    /// For somebody with this access by this policy.
    pub fn new(principal: Principal, access: Access, policy: Arc<Policy>) -> Self {
        Self { principal, access: Cell::new(access), policy: RefCell::new(policy), refused: Cell::new(false) }
    }

    fn apply(&self, policy: &Arc<Policy>) -> Result<(), String> {
        *self.policy.borrow_mut() = Arc::clone(policy);
        self.access.set(policy.access(&self.principal)?);
        Ok(())
    }
}

/// Where a peer comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// Another host, or this one by TCP.
    Inet(SocketAddr),
    /// A process of this host.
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

/// The part of a connection that others reach.
#[derive(Debug)]
pub struct Connection {
    /// Its number.
    pub id: ConnId,
    /// What it is to be sent.
    pub outbox: RefCell<Outbox>,
    /// Something for its task to do.
    pub wake: Notify,
    transport: Transport,
    identity: PeerIdentity,
    label: RefCell<String>,
    half_closed: Cell<bool>,
    gone: Cell<Option<&'static str>>,
    probe: Cell<bool>,
}

impl Connection {
    /// A connection that was just accepted.
    pub fn new(id: ConnId, transport: Transport, label: String, identity: PeerIdentity) -> Self {
        let connection = Self {
            id,
            outbox: RefCell::default(),
            wake: Notify::new(),
            transport,
            identity,
            label: RefCell::new(label),
            half_closed: Cell::new(false),
            gone: Cell::new(None),
            probe: Cell::new(false),
        };
        if let Err(error) =
            connection.transport.tune(DEAD_AFTER, Duration::from_secs(30), Duration::from_secs(10))
        {
            tracing::debug!("Clients: {}: socket options: {error}", connection.label.borrow());
        }
        connection
    }

    /// Another policy holds: the peer goes on with what that allows, or is sent away.
    pub fn apply(&self, policy: &Arc<Policy>) {
        if let Err(why) = self.identity.apply(policy) {
            tracing::warn!("Clients: {}: {why}: closing", self.label.borrow());
            self.gone.set(Some("it is not allowed any more"));
            self.wake.notify_one();
        }
    }

    /// Whether nothing is left to be sent.
    pub fn all_sent(&self) -> bool {
        self.outbox.borrow().is_empty() && !self.transport.holds_output()
    }

    /// Finds out whether the peer is still there: the kernel asks it every second, and the connection fails when no
    /// answer comes.
    pub fn probe(&self) {
        if self.half_closed.get() {
            self.gone.set(Some("it has closed the connection, and another claims its id"));
        }
        self.probe.set(true);
        self.wake.notify_one();
    }

    /// Ends a connection whose peer does not read.
    pub fn overflow(&self, bytes: usize, limit: usize) {
        if self.gone.get().is_none() {
            tracing::warn!(
                "Clients: {}: {bytes} bytes wait for it to read, more than max_client_buffer {limit}: closing",
                self.label.borrow()
            );
        }
        self.gone.set(Some("it does not read"));
        self.wake.notify_one();
    }

    /// Ends a connection that costs too much.
    pub fn send_away(&self, reason: &'static str) {
        self.gone.set(Some(reason));
        self.wake.notify_one();
    }

    /// Sends what need not wait any more, at once while `at_once` lasts; its task does what is left.
    pub fn send_soon(&self, durable: u64, at_once: &mut usize) {
        if *at_once > 0 && self.gone.get().is_none() {
            *at_once -= 1;
            let mut outbox = self.outbox.borrow_mut();
            while let Next::Write(bytes) = outbox.next(durable)
                // Its task meets the same error.
                && let Ok(written) = self.transport.try_write(bytes)
            {
                outbox.wrote(written);
            }
        }
        self.wake.notify_one();
    }

    /// What the log calls it.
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

/// A peer's address as `host:port`, the host in digits.
pub fn address(peer: SocketAddr) -> String {
    format!("{}:{}", peer.ip().to_canonical(), peer.port())
}
