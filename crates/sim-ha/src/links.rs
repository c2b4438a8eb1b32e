//! Connections between managers and agents. A network path can be blocked in one direction or both.
//!
//! Bytes sent over a blocked path stay in the sender's socket and arrive when the path recovers, even if the
//! sender has died by then. An agent can therefore receive an operation from a dead manager.

use coordinatool_ha_api::ids::LinkId;
use coordinatool_ha_core::engine::ConnectError;
use coordinatool_ha_model::protocol::frame::Decoder;
use coordinatool_sim_common::network::End;
use coordinatool_sim_common::streams::Piece;
use coordinatool_sim_common::violation::GeneralCheck;
use serde::de::DeserializeOwned;

use super::agents::AgentInput;
use super::clock::{MILLI, SECOND};
use super::managers::ManagerInput;
use super::world::{Task, World};

/// A connection breaks when data stays unacknowledged for this long (TCP_USER_TIMEOUT and keepalive).
const TCP_USER_TIMEOUT_NS: u64 = 60 * SECOND;

/// Managers connect to agents.
pub(super) const MANAGER: End = End::Peer;
pub(super) const AGENT: End = End::Daemon;

/// The processes at the ends of a connection.
#[derive(Debug)]
pub(super) struct Ends {
    pub(super) manager: usize,
    pub(super) manager_incarnation: u64,
    /// The manager's id for this connection.
    pub(super) manager_link: LinkId,
    pub(super) host: usize,
    pub(super) boot: u64,
    pub(super) agent_incarnation: u64,
    decoders: [Decoder; 2],
}

impl Ends {
    fn node(&self, side: End) -> usize {
        match side {
            MANAGER => self.manager,
            AGENT => super::managers::MANAGERS + self.host,
        }
    }
}

impl World {
    pub(super) fn net_delay(&mut self) -> u64 {
        let longest = self.net.max_delay;
        let rng = &mut self.net.rng;
        if rng.one_in(50) { rng.below(longest * 8) } else { 20_000 + rng.below(longest) }
    }

    /// Establishes a connection and returns its key, or `None` if no agent is running on the host.
    pub(super) fn open_link(&mut self, manager: usize, manager_link: LinkId, host: usize) -> Option<u64> {
        let agent_incarnation = self.hosts[host].agent.as_ref()?.incarnation;
        Some(self.net.open(Ends {
            manager,
            manager_incarnation: self.managers[manager].incarnation,
            manager_link,
            host,
            boot: self.hosts[host].boot,
            agent_incarnation,
            decoders: Default::default(),
        }))
    }

    /// Sends bytes to one end of a connection.
    pub(super) fn send_bytes(&mut self, key: u64, to: End, bytes: Vec<u8>) {
        let now = self.now;
        let Some(link) = self.net.links.get_mut(&key).filter(|link| link.is_open(to.other())) else { return };
        if link.towards(to).due().is_some_and(|at| at + TCP_USER_TIMEOUT_NS < now) {
            return self.break_link(key, to.other(), ConnectError::TimedOut);
        }
        if bytes.len() > 8 && self.net.rng.one_in(30) {
            let cut = 1 + self.net.rng.below(bytes.len() as u64 - 1) as usize;
            let (first, rest) = bytes.split_at(cut);
            self.push(key, to, Piece::Bytes(first.to_vec()));
            self.push(key, to, Piece::Bytes(rest.to_vec()));
        } else {
            self.push(key, to, Piece::Bytes(bytes));
        }
    }

    fn push(&mut self, key: u64, to: End, piece: Piece) {
        let delay = self.net_delay();
        let now = self.now;
        let Some(link) = self.net.links.get_mut(&key) else { return };
        let stream = link.towards(to);
        let at = stream.behind(now + delay);
        stream.pieces.push_back((at, piece));
        self.at(at, Task::Deliver { link: key, to });
    }

    /// Closes one end, as on `close` or process exit. Data that was already sent still arrives.
    pub(super) fn close_link(&mut self, key: u64, by: End) {
        let Some(link) = self.net.links.get_mut(&key).filter(|link| link.is_open(by)) else { return };
        link.hang_up(by);
        self.push(key, by.other(), Piece::End);
    }

    /// Handles the crash of the host at one end. That end sends nothing more, not even a FIN.
    pub(super) fn abandon_link(&mut self, key: u64, by: End) {
        let late = self.net.rng.one_in(2);
        let Some(link) = self.net.links.get_mut(&key) else { return };
        link.shut(by);
        if !late {
            link.towards(by.other()).pieces.clear();
        }
        // Data sent to the crashed host stays in the sender's socket and is retransmitted.
    }

    /// Reports a broken connection to one end.
    pub(super) fn break_link(&mut self, key: u64, side: End, error: ConnectError) {
        let Some(link) = self.net.links.get_mut(&key).filter(|link| link.is_open(side)) else { return };
        link.hang_up(side);
        let gone = !link.is_open(side.other());
        let Ends { manager, manager_incarnation, manager_link, host, boot, agent_incarnation, .. } =
            link.ends;
        match side {
            MANAGER => self.manager_lost_link(manager, manager_incarnation, manager_link, error),
            AGENT => self.agent_lost_link(host, boot, agent_incarnation, LinkId(key)),
        }
        if gone {
            self.net.links.remove(&key);
        }
    }

    /// Delivers the next piece of a stream, unless the path or the host is down.
    pub(super) fn deliver(&mut self, key: u64, to: End) {
        let Some(link) = self.net.links.get_mut(&key) else { return };
        let from_node = link.ends.node(to.other());
        let to_node = link.ends.node(to);
        let now = self.now;
        if link.towards(to).due().is_none_or(|at| at > now) {
            return;
        }
        if self.blocked.contains(&(from_node, to_node)) {
            self.report.stuck += 1;
            return;
        }
        let Ends { manager, manager_incarnation, manager_link, host, boot, agent_incarnation, .. } =
            link.ends;
        if to == AGENT && !self.hosts[host].is_responsive() {
            // The host does not acknowledge the data, so the sender keeps retransmitting it.
            return;
        }
        let lives = match to {
            AGENT => {
                self.hosts[host].boot == boot
                    && self.hosts[host]
                        .agent
                        .as_ref()
                        .is_some_and(|agent| agent.incarnation == agent_incarnation)
            }
            MANAGER => {
                self.managers[manager].incarnation == manager_incarnation
                    && self.managers[manager].process.is_some()
            }
        };
        let Some(link) = self.net.links.get_mut(&key) else { return };
        let Some((_, piece)) = link.towards(to).pieces.pop_front() else { return };
        let open = link.is_open(to) && lives;
        match piece {
            Piece::Bytes(_) if !open => {
                link.shut(to);
                if link.is_open(to.other()) {
                    self.push(key, to.other(), Piece::Reset);
                } else {
                    self.net.links.remove(&key);
                }
            }
            // Decoding here is equivalent to decoding later, even if the process is paused.
            Piece::Bytes(bytes) if to == AGENT => {
                for message in self.decode(key, to, &bytes) {
                    self.agent_input(host, agent_incarnation, AgentInput::Message { link: key, message });
                }
            }
            Piece::Bytes(bytes) => {
                for message in self.decode(key, to, &bytes) {
                    self.observe_received(manager, host, &message);
                    self.manager_input(manager, ManagerInput::Message { link: manager_link, message });
                }
            }
            Piece::End | Piece::Reset => {
                if matches!(piece, Piece::Reset) {
                    link.shut(to.other());
                }
                if open {
                    self.break_link(key, to, ConnectError::Refused("reset by peer".to_owned()));
                } else {
                    self.net.links.remove(&key);
                }
            }
        }
    }

    /// Feeds bytes to the decoder of one end and returns the complete messages.
    fn decode<M: DeserializeOwned>(&mut self, key: u64, at: End, bytes: &[u8]) -> Vec<M> {
        let Some(link) = self.net.links.get_mut(&key) else { return Vec::new() };
        let decoder = &mut link.ends.decoders[at as usize];
        decoder.push(bytes);
        let messages: Result<_, _> = std::iter::from_fn(|| decoder.pop().transpose()).collect();
        messages
            .inspect_err(|error| {
                self.fail(
                    GeneralCheck::NoUnexpectedError,
                    format!("connection {key}: cannot decode the stream: {error}"),
                )
            })
            .unwrap_or_default()
    }

    /// Schedules the delivery of data that was stalled between the nodes selected by `concerns`.
    pub(super) fn flush(&mut self, concerns: impl Fn(usize, usize) -> bool) {
        let mut due = Vec::new();
        for (key, link) in &mut self.net.links {
            for side in [AGENT, MANAGER] {
                let from = link.ends.node(side.other());
                let to = link.ends.node(side);
                let waiting = link.towards(side).pieces.len();
                if waiting > 0 && (concerns(from, to) || concerns(to, from)) {
                    due.push((*key, side, waiting));
                }
            }
        }
        for (key, side, waiting) in due {
            // The data arrives with the next retransmission.
            let delay = self.net.rng.below(3 * SECOND);
            for _ in 0..waiting {
                self.after(delay + MILLI, Task::Deliver { link: key, to: side });
            }
        }
    }

    /// Unblocks the path between two nodes.
    pub(super) fn heal(&mut self, one: usize, other: usize) {
        let cut = self.blocked.remove(&(one, other)) | self.blocked.remove(&(other, one));
        if cut {
            self.log_trace(format_args!("path {one} - {other} is restored"));
            self.flush(|from, to| (from, to) == (one, other));
        }
    }

    /// Resets a random connection, as a middlebox might. Returns false if no connection is open.
    pub(super) fn reset_some_link(&mut self) -> bool {
        let keys: Vec<u64> = self
            .net
            .links
            .iter()
            .filter(|(_, link)| link.is_open(MANAGER) && link.is_open(AGENT))
            .map(|(key, _)| *key)
            .collect();
        let Some(key) = self.rng.faults.pick(&keys).copied() else { return false };
        let sides = if self.rng.faults.one_in(2) {
            vec![MANAGER]
        } else if self.rng.faults.one_in(2) {
            vec![AGENT]
        } else {
            vec![MANAGER, AGENT]
        };
        self.log_trace(format_args!("connection {key} is reset for {sides:?}"));
        for side in sides {
            self.break_link(key, side, ConnectError::Refused("reset by the network".to_owned()));
        }
        true
    }
}
