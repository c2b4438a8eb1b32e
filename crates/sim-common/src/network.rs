//! Simulated TCP: two ordered byte streams per connection that can be split at any byte, delayed and broken.
//!
//! The HSM simulator polls for arrivals and cuts single connections.

use crate::rng::Rng;
use crate::streams::{Connections, Piece, Stream};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// One of the two ends of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// The mover, client or manager that connected.
    Peer,
    /// The daemon or agent that accepted.
    Daemon,
}

impl End {
    /// Returns the opposite end.
    pub fn other(self) -> Self {
        match self {
            Self::Peer => Self::Daemon,
            Self::Daemon => Self::Peer,
        }
    }
}

/// An event that one end of a connection receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    Bytes(Vec<u8>),
    /// The connection was closed or broke.
    Broken,
}

#[derive(Debug)]
pub struct Network<T = ()>(Connections<T>);

impl Network {
    /// Creates a network without connections. Defined for `T = ()` only, so that callers need no type
    /// annotation.
    pub fn new(rng: Rng, max_delay: u64) -> Self {
        Self(Connections::new(rng, max_delay))
    }

    pub fn connect(&mut self) -> LinkId {
        LinkId(self.0.open(()))
    }

    /// Sends bytes from one end. They arrive in order, split at random points. On a broken or closed
    /// connection the bytes are silently dropped, as with a socket that has not yet detected the failure.
    pub fn send(&mut self, now: u64, link: LinkId, from: End, bytes: &[u8]) {
        let Some(state) = self.0.links.get_mut(&link.0).filter(|state| state.is_open(from)) else { return };
        let stream = state.towards(from.other());
        let mut at = stream.behind(now);
        let mut rest = bytes;
        while !rest.is_empty() {
            // Send mostly whole messages, and sometimes only a few bytes at a time.
            let len = match self.0.rng.below(4) {
                0 => 1 + self.0.rng.below(16),
                1 => 1 + self.0.rng.below(200),
                _ => rest.len() as u64,
            };
            let (chunk, tail) = rest.split_at((len as usize).min(rest.len()));
            at += self.0.rng.below(self.0.max_delay);
            stream.pieces.push_back((at, Piece::Bytes(chunk.to_vec())));
            rest = tail;
        }
    }

    /// Breaks a connection. Each end detects the failure after its own delay, and data in transit may be
    /// lost.
    ///
    /// Data that survives may be delayed until after data sent on a later connection. Returns the number of
    /// delayed pieces.
    pub fn cut(&mut self, now: u64, link: LinkId, peer_learns_after: u64, daemon_learns_after: u64) -> u64 {
        let Some(state) = self.0.links.get_mut(&link.0) else { return 0 };
        let mut late = 0;
        for (end, after) in [(End::Peer, peer_learns_after), (End::Daemon, daemon_learns_after)] {
            let lose = self.0.rng.one_in(2);
            state.shut(end);
            let stream = state.towards(end);
            stream.recall_end();
            if lose {
                stream.pieces.clear();
            } else if self.0.rng.one_in(2) {
                let delay = self.0.rng.below(after.max(1));
                stream.pieces.iter_mut().for_each(|(at, _)| *at += delay);
                late += stream.pieces.len() as u64;
            }
            stream.pieces.push_back((now + after, Piece::End));
        }
        late
    }

    /// Closes one end. The other end first receives the data in transit and then the close.
    pub fn close(&mut self, now: u64, link: LinkId, closer: End) {
        let Some(state) = self.0.links.get_mut(&link.0) else { return };
        state.hang_up(closer);
        state.shut(closer.other());
        let other = state.towards(closer.other());
        let at = other.recall_end().unwrap_or(u64::MAX).min(other.behind(now));
        other.pieces.push_back((at, Piece::End));
    }

    /// Returns whether the connection is broken, even if its ends have not detected that yet.
    pub fn is_cut(&self, link: LinkId) -> bool {
        self.0.links.get(&link.0).is_none_or(|state| !state.is_open(End::Peer))
    }

    /// Returns the time of the next arrival on any connection.
    pub fn next_arrival(&self) -> Option<u64> {
        self.0.links.values().flat_map(|link| &link.streams).filter_map(Stream::due).min()
    }

    /// Removes and returns one arrival that is due by `now`.
    pub fn take(&mut self, now: u64) -> Option<(LinkId, End, Arrival)> {
        let (id, end, link) = self.0.links.iter_mut().find_map(|(id, link)| {
            let is_due = |end: &End| link.towards(*end).due().is_some_and(|at| at <= now);
            Some((LinkId(*id), [End::Daemon, End::Peer].into_iter().find(is_due)?, link))
        })?;
        if let (_, Piece::Bytes(bytes)) = link.towards(end).pieces.pop_front()? {
            return Some((id, end, Arrival::Bytes(bytes)));
        }
        if link.towards(end.other()).pieces.is_empty() {
            self.0.links.remove(&id.0);
        }
        Some((id, end, Arrival::Broken))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_arrive_in_order_and_a_close_comes_last() {
        let mut net = Network::new(Rng::stream(3, "net"), 1000);
        let link = net.connect();
        net.send(0, link, End::Peer, b"hello ");
        net.send(0, link, End::Peer, &[b'x'; 500]);
        net.close(0, link, End::Peer);
        let mut got = Vec::new();
        let mut broken = false;
        while let Some(at) = net.next_arrival() {
            while let Some((id, end, arrival)) = net.take(at) {
                assert_eq!((id, end), (link, End::Daemon));
                match arrival {
                    Arrival::Bytes(bytes) => got.extend(bytes),
                    Arrival::Broken => broken = true,
                }
            }
        }
        assert!(broken);
        assert_eq!(got, [b"hello ".to_vec(), vec![b'x'; 500]].concat());
    }

    #[test]
    fn each_end_detects_a_cut_after_its_own_delay() {
        let mut net = Network::new(Rng::stream(4, "net"), 1);
        let link = net.connect();
        net.cut(0, link, 10, 1000);
        net.send(1, link, End::Peer, b"lost");
        assert_eq!(net.next_arrival(), Some(10));
        assert_eq!(net.take(10), Some((link, End::Peer, Arrival::Broken)));
        assert_eq!(net.take(999), None);
        assert_eq!(net.take(1000), Some((link, End::Daemon, Arrival::Broken)));
        assert_eq!(net.next_arrival(), None);
    }
}
