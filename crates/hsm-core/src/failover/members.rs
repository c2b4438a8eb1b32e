//! Tracks the member records of the other daemons, to find out which of them could take over.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::records::{self, Member};

/// The record of a daemon that has been silent for this long is deleted.
const FORGET_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);

/// Another daemon.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub record: Member,
    /// When the record was first read with its current content.
    pub changed_at: Mono,
    /// The time since which this daemon has been healthy: it has updated its record in time, and has reported
    /// no problem.
    healthy_since: Option<Mono>,
}

impl Peer {
    pub(crate) fn is_silent(&self, now: Mono, timeout: Duration) -> bool {
        now.since(self.changed_at) >= timeout
    }

    /// Returns for how long this peer has been healthy enough to take over. Returns `None` if the peer is not
    /// known to be healthy.
    pub(crate) fn healthy_for(&self, now: Mono, timeout: Duration) -> Option<Duration> {
        if self.is_silent(now, timeout) {
            return None;
        }
        self.healthy_since.map(|since| now.since(since))
    }
}

/// The other daemons, by name.
#[derive(Debug, Default)]
pub(super) struct Members {
    peers: BTreeMap<String, Peer>,
    /// Whether the records have been read before. In the first read, any record may be that of a dead daemon.
    has_read: bool,
}

impl Members {
    /// Replaces the records with those that redis has. Invalid records are ignored.
    pub(crate) fn update(
        &mut self,
        now: Mono,
        timeout: Duration,
        own_name: &str,
        found: Vec<(String, String)>,
    ) {
        let mut before = std::mem::take(&mut self.peers);
        for (name, text) in found.into_iter().filter(|(name, _)| name != own_name) {
            let Some(record) = records::parse::<Member>(&text) else { continue };
            let peer = match before.remove(&name) {
                Some(old) if old.record == record => old,
                old => {
                    let continued = old.filter(|old| !old.is_silent(now, timeout));
                    let since = continued.and_then(|old| old.healthy_since).unwrap_or(now);
                    let healthy_since = (self.has_read && record.problem.is_none()).then_some(since);
                    Peer { record, changed_at: now, healthy_since }
                }
            };
            self.peers.insert(name, peer);
        }
        self.has_read = true;
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Peer> {
        self.peers.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Peer)> {
        self.peers.iter()
    }

    /// Returns the first daemon that has been healthy for at least `minimum`.
    pub(crate) fn first_healthy(&self, now: Mono, timeout: Duration, minimum: Duration) -> Option<&String> {
        let (name, _) = self
            .iter()
            .find(|(_, peer)| peer.healthy_for(now, timeout).is_some_and(|time| time >= minimum))?;
        Some(name)
    }

    /// Returns the names of the records to delete.
    pub(crate) fn abandoned(&self, now: Mono) -> Vec<String> {
        self.iter()
            .filter(|(_, peer)| peer.is_silent(now, FORGET_AFTER))
            .map(|(name, _)| name.clone())
            .collect()
    }
}
