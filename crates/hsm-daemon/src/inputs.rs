//! Limits the total memory that incomplete messages from all peers use.
//!
//! Each peer may buffer up to `max_message_size`, which is far more than its fair share when many peers do
//! so. Above the total limit, the peers with the oldest incomplete messages are disconnected, as with TLS
//! handshakes. This favors peers that send a message promptly over peers that leave one incomplete.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coordinatool_system::rate_limited_log::RateLimitedLog;

use super::connection::Connection;

/// Maximum size of one read from a peer.
const READ_BUFFER_BYTES: usize = 256 << 10;
/// Maximum number of log lines about malformed messages per ten seconds.
const MAX_MALFORMED_LOG_LINES: u32 = 50;
/// Peers that buffer less than this are never disconnected, because that would free too little memory.
const LARGE_BUFFER_BYTES: usize = 64 << 10;

/// Accounts for the input buffers of all peers.
#[derive(Debug)]
pub struct Inputs {
    /// Scratch buffer for socket reads, shared by all connections.
    pub buffer: RefCell<Vec<u8>>,
    limit: usize,
    held: Cell<usize>,
    /// Peers that buffer at least `LARGE_BUFFER_BYTES`, with their byte counts, oldest first.
    large: RefCell<BTreeMap<u64, (Rc<Connection>, usize)>>,
    last: Cell<u64>,
    warnings: RateLimitedLog,
    /// Rate limit for log lines about malformed messages. Each peer could send a thousand of them per second.
    pub nonsense: RateLimitedLog,
}

impl Inputs {
    /// Creates the accounting with a total limit of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self {
            buffer: RefCell::new(vec![0; READ_BUFFER_BYTES]),
            limit,
            held: Cell::new(0),
            large: RefCell::default(),
            last: Cell::new(0),
            warnings: RateLimitedLog::default(),
            nonsense: RateLimitedLog::up_to(MAX_MALFORMED_LOG_LINES),
        }
    }

    /// Disconnects peers, oldest incomplete message first, until the total is within the limit.
    fn enforce_limit(&self) {
        while self.held.get() > self.limit {
            let Some((_, (connection, bytes))) = self.large.borrow_mut().pop_first() else { return };
            self.held.set(self.held.get() - bytes);
            let limit = self.limit;
            self.warnings.log(format_args!(
                "Clients: incomplete messages exceed max_input_buffers ({limit} bytes); \
                     disconnecting {}, which has the oldest one ({bytes} bytes)",
                connection.label()
            ));
            connection.send_away("its message was incomplete for too long");
        }
    }
}

/// One peer's share of the buffered input.
#[derive(Debug)]
pub struct BufferShare {
    inputs: Rc<Inputs>,
    bytes: usize,
    /// The peer's key in `Inputs::large`, if it has a large buffer.
    place: Option<u64>,
}

impl BufferShare {
    /// Creates an empty share.
    pub fn new(inputs: &Rc<Inputs>) -> Self {
        Self { inputs: Rc::clone(inputs), bytes: 0, place: None }
    }

    /// Records that this peer now buffers `bytes`, and enforces the total limit.
    ///
    /// Enforcing disconnects the peers whose large buffers are oldest, which may include this peer.
    pub fn set(&mut self, connection: &Rc<Connection>, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        let inputs = &self.inputs;

        let mut large = inputs.large.borrow_mut();
        if let Some(place) = self.place {
            // A peer that is being disconnected has already been subtracted from the total.
            let Some((_, listed_bytes)) = large.get_mut(&place) else { return };
            *listed_bytes = bytes;
            if bytes < LARGE_BUFFER_BYTES {
                large.remove(&place);
                self.place = None;
            }
        } else if bytes >= LARGE_BUFFER_BYTES {
            // The keys increase, so the first entry is always the oldest.
            let place = inputs.last.get() + 1;
            inputs.last.set(place);
            large.insert(place, (Rc::clone(connection), bytes));
            self.place = Some(place);
        }
        drop(large);

        inputs.held.set(inputs.held.get() - self.bytes + bytes);
        self.bytes = bytes;
        inputs.enforce_limit();
    }
}

impl Drop for BufferShare {
    fn drop(&mut self) {
        let counted = self.place.is_none_or(|place| self.inputs.large.borrow_mut().remove(&place).is_some());
        if counted {
            self.inputs.held.set(self.inputs.held.get() - self.bytes);
        }
    }
}
