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
    total_bytes: Cell<usize>,
    /// Peers that buffer at least `LARGE_BUFFER_BYTES`, with their byte counts, oldest first.
    large_buffers: RefCell<BTreeMap<u64, (Rc<Connection>, usize)>>,
    last_arrival_number: Cell<u64>,
    warnings: RateLimitedLog,
    /// Rate limit for log lines about malformed messages. Each peer could send a thousand of them per second.
    pub nonsense: RateLimitedLog,
}

impl Inputs {
    /// `limit` is the number of bytes that the incomplete messages of all peers may use together.
    pub fn new(limit: usize) -> Self {
        Self {
            buffer: RefCell::new(vec![0; READ_BUFFER_BYTES]),
            limit,
            total_bytes: Cell::new(0),
            large_buffers: RefCell::default(),
            last_arrival_number: Cell::new(0),
            warnings: RateLimitedLog::default(),
            nonsense: RateLimitedLog::up_to(MAX_MALFORMED_LOG_LINES),
        }
    }

    /// Disconnects peers, oldest incomplete message first, until the total is within the limit.
    fn enforce_limit(&self) {
        while self.total_bytes.get() > self.limit {
            let Some((_, (connection, bytes))) = self.large_buffers.borrow_mut().pop_first() else { return };
            self.total_bytes.set(self.total_bytes.get() - bytes);
            let limit = self.limit;
            self.warnings.log_event(
                "input_buffers_exceeded",
                format_args!(
                    "Clients: incomplete messages exceed max_input_buffers ({limit} bytes); \
                     disconnecting {}, which has the oldest one ({bytes} bytes)",
                    connection.label()
                ),
            );
            connection.send_away("max_input_buffers is exceeded, and its incomplete message is the oldest");
        }
    }
}

/// One peer's share of the buffered input.
#[derive(Debug)]
pub struct BufferShare {
    inputs: Rc<Inputs>,
    bytes: usize,
    /// The peer's key in `Inputs::large_buffers`, if it has a large buffer.
    arrival_number: Option<u64>,
}

impl BufferShare {
    /// Creates the share of a peer that has not buffered any input yet.
    pub fn new(inputs: &Rc<Inputs>) -> Self {
        Self { inputs: Rc::clone(inputs), bytes: 0, arrival_number: None }
    }

    /// Records that this peer now buffers `bytes`, and enforces the total limit.
    ///
    /// Enforcing disconnects the peers whose large buffers are oldest, which may include this peer.
    pub fn set(&mut self, connection: &Rc<Connection>, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        let inputs = &self.inputs;

        let mut large_buffers = inputs.large_buffers.borrow_mut();
        if let Some(arrival_number) = self.arrival_number {
            // A peer that is being disconnected has already been subtracted from the total.
            let Some((_, listed_bytes)) = large_buffers.get_mut(&arrival_number) else { return };
            *listed_bytes = bytes;
            if bytes < LARGE_BUFFER_BYTES {
                large_buffers.remove(&arrival_number);
                self.arrival_number = None;
            }
        } else if bytes >= LARGE_BUFFER_BYTES {
            // The keys increase, so the first entry is always the oldest.
            let arrival_number = inputs.last_arrival_number.get() + 1;
            inputs.last_arrival_number.set(arrival_number);
            large_buffers.insert(arrival_number, (Rc::clone(connection), bytes));
            self.arrival_number = Some(arrival_number);
        }
        drop(large_buffers);

        inputs.total_bytes.set(inputs.total_bytes.get() - self.bytes + bytes);
        self.bytes = bytes;
        inputs.enforce_limit();
    }
}

impl Drop for BufferShare {
    fn drop(&mut self) {
        let counted = self.arrival_number.is_none_or(|arrival_number| {
            self.inputs.large_buffers.borrow_mut().remove(&arrival_number).is_some()
        });
        if counted {
            self.inputs.total_bytes.set(self.inputs.total_bytes.get() - self.bytes);
        }
    }
}
