//! Tracks which mover holds each request, from the messages on the connections of one daemon process.
//!
//! The daemon may ignore a `done` from a mover that has lost the request. The checker must not ask the daemon
//! which messages those are, because a daemon that ignores too many would then switch the check off.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::message::{Done, Ehlo, Message};
use coordinatool_sim_common::network::LinkId;
use lustreapi_sys::Fid;

/// Identifies a request by its FID and the low half of its cookie, because the C library truncates cookies.
type ShortKey = (Fid, u32);

fn short_key(key: RequestKey) -> ShortKey {
    (key.fid, key.cookie as u32)
}

#[derive(Debug, Default)]
pub(super) struct Holders {
    /// The mover id of each connection.
    movers: BTreeMap<LinkId, Option<String>>,
    /// The connection on which each request was last sent or claimed.
    held_on: BTreeMap<ShortKey, LinkId>,
    /// The requests that their holder has reported as done.
    done: BTreeSet<ShortKey>,
    unheard: BTreeSet<Fid>,
}

impl Holders {
    /// Records that the daemon has sent a request to a mover.
    pub(super) fn sent(&mut self, link: LinkId, item: &ActionItem) {
        self.held_on.insert(short_key(item.key()), link);
    }

    /// Records that the daemon has told a mover to stop a request that it had claimed.
    pub(super) fn refused(&mut self, link: LinkId, key: RequestKey) {
        self.release(link, short_key(key));
    }

    /// Records a message that the daemon has received.
    pub(super) fn received(&mut self, link: LinkId, message: &Message) {
        match message {
            Message::Ehlo(ehlo) => self.claim(link, ehlo),
            Message::Done(done) => {
                let was_holder = self.release(link, key_in(done));
                if was_holder {
                    self.done.insert(key_in(done));
                }
            }
            Message::Unheard(done) => {
                self.release(link, key_in(done));
                self.unheard.insert(done.dfid);
            }
            Message::Withheld(done) => {
                self.release(link, key_in(done));
            }
            Message::Report(report) => {
                for restore in &report.cold_restores {
                    self.release(link, short_key(restore.key()));
                }
            }
            _ => {}
        }
    }

    /// Returns whether a mover has reported that the MDT rejected a completion for this file.
    pub(super) fn has_unheard_report(&self, fid: Fid) -> bool {
        self.unheard.contains(&fid)
    }

    /// Returns whether any request has been reported as done.
    pub(super) fn has_done_reports(&self) -> bool {
        !self.done.is_empty()
    }

    /// Returns whether the holder of a request has reported it as done.
    pub(super) fn is_reported_done(&self, key: RequestKey) -> bool {
        self.done.contains(&short_key(key))
    }

    /// Moves the claimed requests to a new connection, except those that another mover has got in the
    /// meantime.
    fn claim(&mut self, link: LinkId, ehlo: &Ehlo) {
        self.movers.insert(link, ehlo.id.clone());
        for item in ehlo.hai_list.iter().flatten() {
            let key = short_key(item.key());
            let holder = self.held_on.get(&key).and_then(|earlier| self.movers.get(earlier));
            if holder.is_none_or(|holder| *holder == ehlo.id) {
                self.held_on.insert(key, link);
            }
        }
    }

    /// Takes a request from the mover on `link`. Returns whether that mover held it.
    fn release(&mut self, link: LinkId, key: ShortKey) -> bool {
        let is_holder = self.held_on.get(&key) == Some(&link);
        if is_holder {
            self.held_on.remove(&key);
        }
        is_holder
    }
}

fn key_in(done: &Done) -> ShortKey {
    short_key(RequestKey { cookie: done.cookie, fid: done.dfid })
}
