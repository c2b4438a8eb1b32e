//! The state of simulated TCP connections: the data in transit, and which ends are shut down.
//!
//! The HA simulator uses these types directly. It schedules each delivery as a task, because a partition or a
//! hung host can stall a stream. The HSM simulator uses [`crate::network::Network`].

use std::collections::{BTreeMap, VecDeque};

use crate::network::End;
use crate::rng::Rng;

/// A unit in transit on a stream.
#[derive(Debug, PartialEq, Eq)]
pub enum Piece {
    Bytes(Vec<u8>),
    /// The other end closed, or the connection broke.
    End,
    /// A TCP reset: the other end has no such connection.
    Reset,
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub struct Stream {
    /// The pieces in transit, each with its arrival time in nanoseconds. They arrive in order.
    pub pieces: VecDeque<(u64, Piece)>,
    /// Whether the end that reads this stream is shut down. That end can then send nothing either.
    shut: bool,
}

impl Stream {
    /// Returns the arrival time of the next piece.
    pub fn due(&self) -> Option<u64> {
        self.pieces.front().map(|(at, _)| *at)
    }

    /// Returns the earliest time, not before `at`, at which a new piece would not overtake one in transit.
    pub fn behind(&self, at: u64) -> u64 {
        self.pieces.back().map_or(at, |(last, _)| at.max(*last))
    }

    /// Removes a trailing [`Piece::End`] that is still in transit, and returns its arrival time.
    pub(crate) fn recall_end(&mut self) -> Option<u64> {
        self.pieces.back().filter(|(_, piece)| *piece == Piece::End)?;
        self.pieces.pop_back().map(|(at, _)| at)
    }
}

/// A connection, with one stream per direction.
#[derive(Debug)]
pub struct Link<T> {
    /// The simulator's data about the two endpoints.
    pub ends: T,
    pub(crate) streams: [Stream; 2],
}

impl<T> Link<T> {
    pub fn towards(&mut self, end: End) -> &mut Stream {
        &mut self.streams[end as usize]
    }

    pub fn is_open(&self, end: End) -> bool {
        !self.streams[end as usize].shut
    }

    pub fn shut(&mut self, end: End) {
        self.towards(end).shut = true;
    }

    /// Shuts down one end and drops the data in transit to it.
    pub fn hang_up(&mut self, end: End) {
        self.shut(end);
        self.towards(end).pieces.clear();
    }
}

/// All connections of one run.
#[derive(Debug)]
pub struct Connections<T> {
    pub links: BTreeMap<u64, Link<T>>,
    last: u64,
    pub rng: Rng,
    /// Longest usual delay of a piece, in nanoseconds.
    pub max_delay: u64,
}

impl<T> Connections<T> {
    pub fn new(rng: Rng, max_delay: u64) -> Self {
        Self { links: BTreeMap::new(), last: 0, rng, max_delay }
    }

    /// Opens a connection between `ends` and returns its number.
    pub fn open(&mut self, ends: T) -> u64 {
        self.last += 1;
        self.links.insert(self.last, Link { ends, streams: Default::default() });
        self.last
    }
}
