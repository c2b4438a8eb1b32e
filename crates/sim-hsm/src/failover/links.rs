//! The movers' connections, and the standby's handling of them (`hsm-daemon/src/failover/forward.rs`).
//!
//! A partition or a pause delays data and loses none, as with TCP. Messages arrive whole, because the HSM
//! simulator covers their fragmentation.

use std::collections::VecDeque;

use coordinatool_hsm_core::failover::Epoch;
use coordinatool_hsm_core::{ConnId, Event};
use coordinatool_hsm_protocol::errno::EREMOTE;
use coordinatool_hsm_protocol::message::{Message, Reply};
use coordinatool_hsm_protocol::shim;
use coordinatool_hsm_protocol::wire::outbox::Outbox;
use coordinatool_hsm_protocol::wire::write_reply;
use coordinatool_sim_common::network::LinkId;

use super::daemon::name_of;
use super::scenario::MILLI;
use super::term::Phase;
use super::world::{Step, Task, TermId, World};

const LATENCY: u64 = MILLI;

pub struct Link {
    pub mover: usize,
    /// The mover's number for this connection.
    conn: u64,
    /// The node that the mover has connected to.
    pub host: usize,
    /// The node at the far end. It differs from `host` if a standby forwards the connection.
    pub target: usize,
    /// The epoch of the daemon to which `host` forwards.
    pub forwarded: Option<Epoch>,
    /// The term that has accepted the connection.
    pub term: Option<TermId>,
    pub to_daemon: VecDeque<Message>,
    to_mover: VecDeque<Vec<u8>>,
    pub closed_by_mover: bool,
    closed_by_daemon: bool,
    is_scheduled: bool,
}

impl World {
    /// Completes a connection attempt. The kernel accepts it even while the daemon is paused.
    pub fn connect(&mut self, mover: usize, incarnation: u64, conn: u64, host: usize) -> Step {
        // The attempt is outdated, or its packets are lost. The mover gets no reply in either case.
        let state = &self.movers[mover];
        if state.incarnation != incarnation
            || state.shim.conn() != Some(conn)
            || state.cut_until[host] > self.now
            || self.nodes[host].is_silent
        {
            return Ok(());
        }
        if self.nodes[host].process.is_none() {
            return self.shim(mover, shim::Event::Disconnected { conn, reason: "connection refused" });
        }

        self.last_link += 1;
        let id = LinkId(self.last_link);
        let link = Link {
            mover,
            conn,
            host,
            target: host,
            forwarded: None,
            term: None,
            to_daemon: VecDeque::new(),
            to_mover: VecDeque::new(),
            closed_by_mover: false,
            closed_by_daemon: false,
            is_scheduled: false,
        };
        self.links.insert(id, link);
        self.movers[mover].connection = Some((conn, id));
        self.shim(mover, shim::Event::Connected { conn })
    }

    pub fn schedule_delivery(&mut self, id: LinkId) {
        if self.links.get_mut(&id).is_some_and(|link| !std::mem::replace(&mut link.is_scheduled, true)) {
            self.after(LATENCY, Task::Deliver(id));
        }
    }

    /// Retries the deliveries that a fault or a missing daemon has blocked.
    pub fn deliver_all(&mut self) {
        self.deliver_where(|_| true);
    }

    pub fn deliver_where(&mut self, selects: impl Fn(&Link) -> bool) {
        let selected = self.links.iter().filter(|(_, link)| selects(link));
        for id in selected.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.schedule_delivery(id);
        }
    }

    /// Closes connections at the daemons' end.
    pub fn close_links(&mut self, selects: impl Fn(&Link) -> bool) {
        let selected: Vec<LinkId> =
            self.links.iter().filter(|(_, link)| selects(link)).map(|(id, _)| *id).collect();
        for id in selected {
            self.close_link(id);
        }
    }

    /// Closes one connection at the daemon's end.
    pub fn close_link(&mut self, id: LinkId) {
        if let Some(link) = self.links.get_mut(&id).filter(|link| !link.closed_by_daemon) {
            link.closed_by_daemon = true;
            link.to_daemon.clear();
            self.schedule_delivery(id);
        }
    }

    pub fn send_to_mover(&mut self, id: LinkId, bytes: Vec<u8>) {
        if let Some(link) = self.links.get_mut(&id).filter(|link| !link.closed_by_daemon) {
            link.to_mover.push_back(bytes);
            self.schedule_delivery(id);
        }
    }

    /// Delivers the data of a connection in both directions, as far as the faults allow.
    pub fn deliver(&mut self, id: LinkId) -> Step {
        let Some(link) = self.links.get_mut(&id) else { return Ok(()) };
        link.is_scheduled = false;

        // A forwarded connection passes through the standby's process, so it also stalls while that is
        // paused.
        let host = &self.nodes[link.host];
        let is_cut = self.movers[link.mover].cut_until[link.host] > self.now
            || host.is_silent
            || (link.forwarded.is_some() && host.paused_until() > self.now);
        if is_cut {
            return Ok(());
        }
        self.deliver_to_mover(id)?;

        // Deliver from the mover to the daemon. A closed connection is removed only when no term is waiting
        // to be notified of the close.
        let Some(link) = self.links.get(&id) else { return Ok(()) };
        let target = &self.nodes[link.target];
        let is_closed = link.closed_by_daemon || link.closed_by_mover;
        let is_open_in_term = target.term().is_some_and(|term| term.outboxes.of.contains_key(&id));
        if link.closed_by_daemon && !is_open_in_term || link.closed_by_mover && link.term.is_none() {
            self.links.remove(&id);
        } else if target.process.is_some() && target.paused_until() <= self.now {
            let node = link.target;
            if link.term.is_none() {
                self.accept(node, id)?;
            }
            self.deliver_to_term(node, id)?;
            if is_closed {
                self.disconnect(node, id)?;
            }
        }
        Ok(())
    }

    fn deliver_to_mover(&mut self, id: LinkId) -> Step {
        while let Some(link) = self.links.get_mut(&id).filter(|link| !link.closed_by_mover) {
            let (mover, conn, term) = (link.mover, link.conn, link.term);
            if let Some(bytes) = link.to_mover.pop_front() {
                self.receive(mover, conn, term, &bytes)?;
            } else if link.closed_by_daemon {
                link.closed_by_mover = true;
                self.shim(mover, shim::Event::Disconnected { conn, reason: "closed" })?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Hands a new connection to the node's term, or redirects or forwards it.
    fn accept(&mut self, node: usize, id: LinkId) -> Step {
        let clock = self.nodes[node].clock(self.now);
        let (Some(process), Some(link)) = (&mut self.nodes[node].process, self.links.get_mut(&id)) else {
            return Ok(());
        };

        if let Some(term) = &mut process.term {
            if matches!(term.phase, Phase::Stopping { .. }) {
                return Ok(());
            }
            link.term = Some(term.id);
            term.outboxes.of.insert(id, Outbox::default());
            let peer = format!("mover{}", link.mover);
            return self.feed(node, Event::Connected { conn: ConnId(id.0), peer });
        }

        // A standby waits until it knows the active daemon, and has the `ehlo` with the mover's features.
        let (Some(active), Some(Message::Ehlo(ehlo))) =
            (process.election.other_active(clock.mono), link.to_daemon.front())
        else {
            return Ok(());
        };
        let target = (0..self.nodes.len()).find(|other| name_of(*other) == active.name);

        // A mover that knows other hosts gets an error, so that it tries one of them. For any other mover,
        // the standby forwards the connection.
        if ehlo.features.other_hosts {
            self.report.redirected += 1;
            let mut reply = Vec::new();
            write_reply(
                &Reply::Error { command: "ehlo", status: EREMOTE, error: "it is a standby" },
                &mut reply,
            );
            link.to_mover.push_back(reply);
            link.closed_by_daemon = true;
        } else if link.forwarded.is_none()
            && let Some(target) = target
        {
            self.report.forwarded += 1;
            link.forwarded = Some(active.epoch);
            link.target = target;
            link.closed_by_daemon = self.nodes[target].process.is_none() && !self.nodes[target].is_silent;
        } else {
            // The model forwards a connection only once, so the mover must connect again.
            link.closed_by_daemon = true;
        }
        self.schedule_delivery(id);
        Ok(())
    }

    /// Passes the mover's messages to the term, for as long as its coordinator accepts them.
    fn deliver_to_term(&mut self, node: usize, id: LinkId) -> Step {
        let ignores_reports = self.scenario.ignores_reports && self.redis.replaced.is_some();
        while let (Some(link), Some(term)) = (self.links.get_mut(&id), self.nodes[node].term_mut()) {
            let is_open = link.term == Some(term.id) && !matches!(term.phase, Phase::Stopping { .. });
            if !is_open || !link.to_daemon.front().is_some_and(|message| term.core.takes_now(message)) {
                break;
            }
            let Some(message) = link.to_daemon.pop_front() else { break };
            let mover = link.mover;

            if matches!(message, Message::Recv(_)) {
                term.working_movers.asked_for_work(mover, id);
            }
            if let Message::Ehlo(ehlo) = &message {
                self.checker.introduced(self.now, term.id, mover);
                term.working_movers.introduced(self.now, mover, id);

                // A mover that has seen a higher epoch proves that this term is superseded.
                let higher = ehlo.features.highest_epoch.filter(|epoch| *epoch > term.elected.epoch);
                if higher.is_some() && !ignores_reports {
                    term.superseded_by = term.superseded_by.max(higher);
                    self.end_tenure(node);
                }
            }

            if !matches!(message, Message::Lease { .. }) {
                self.note(format_args!("daemon{node}: from mover{mover}: {message:?}"));
            }
            self.feed(node, Event::Message { conn: ConnId(id.0), message })?;
        }
        Ok(())
    }

    /// Closes the daemon's end of a connection that the mover has closed, even if a partition separates the
    /// two.
    pub fn probed(&mut self, node: usize, id: LinkId) -> Step {
        let is_dead = self.links.get(&id).is_some_and(|link| link.closed_by_mover);
        if is_dead { self.disconnect(node, id) } else { Ok(()) }
    }

    fn disconnect(&mut self, node: usize, id: LinkId) -> Step {
        let Some(link) = self.links.remove(&id) else { return Ok(()) };
        let Some(term) = self.nodes[node].term_mut() else { return Ok(()) };
        if term.outboxes.of.remove(&id).is_none() {
            return Ok(());
        }
        self.checker.disconnected(self.now, term.id, link.mover);

        // The active daemon cannot tell whether the mover or the standby has closed a forwarded connection.
        let is_closed_by_peer = link.forwarded.is_some() || !link.closed_by_daemon;
        if !is_closed_by_peer || !link.to_daemon.is_empty() {
            term.core.peer_may_be_running(ConnId(id.0));
        }
        term.working_movers.disconnected(self.now, link.mover, id, &self.scenario);
        self.feed(node, Event::Disconnected { conn: ConnId(id.0) })
    }
}
