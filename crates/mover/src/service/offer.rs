//! Decides for which archive ids the mover requests work. Requests for an unavailable archive stay queued in
//! the coordinator or go to other movers, instead of failing here.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::report::{UnavailableDestination, UsedArchives};
use coordinatool_system::logging::NOTICE;

use super::mailbox::{Mailbox, Message};
use super::shared::Shared;
use crate::availability::ServedArchive;

/// How long the first probes and adoptions may take before a destination is reported as unavailable.
const STARTUP_PERIOD: Duration = Duration::from_secs(3);

struct ServedDestination {
    archive_index: usize,
    /// The position of this destination among the destinations of its archive.
    index: usize,
    /// All archive ids with a copy in this destination; empty for all ids.
    archive_ids: Vec<u32>,
}

pub(super) struct Offer {
    shared: Arc<Shared>,
    mailbox: Arc<Mailbox>,
    destinations: Vec<ServedDestination>,
    starting_until: Mono,
    /// `None` for no work, and an empty list for all ids.
    pub archive_ids: Option<Vec<u32>>,
    pub unavailable: Vec<UnavailableDestination>,
}

impl Offer {
    /// Starts the threads that clean the destinations.
    pub(super) fn start(shared: &Arc<Shared>, mailbox: &Arc<Mailbox>, now: Mono) -> io::Result<Self> {
        let mut destinations = Vec::new();
        for (archive_index, served) in shared.archives.iter().enumerate() {
            for (index, location) in served.location.all().enumerate() {
                let is_same = |other: &str| Path::new(other) == Path::new(location);
                let users = shared.archives.iter().filter(|other| other.location.all().any(is_same));
                destinations.push(ServedDestination { archive_index, index, archive_ids: ids_of(users) });

                let shared = Arc::clone(shared);
                super::spawn("clean", move || shared.archives[archive_index].clean_forever(index))?;
            }
        }

        Ok(Self {
            shared: Arc::clone(shared),
            mailbox: Arc::clone(mailbox),
            destinations,
            starting_until: now + STARTUP_PERIOD,
            archive_ids: None,
            unavailable: Vec::new(),
        })
    }

    pub(super) fn adopt_unused(&self, now: Mono, used: &UsedArchives) {
        for ServedDestination { archive_index, index, archive_ids } in &self.destinations {
            if !used.includes_any(archive_ids) {
                self.shared.archives[*archive_index].health[*index].lock().permit_adoption(now);
            }
        }
    }

    pub(super) fn start_due_probes(&self, now: Mono) {
        for (archive_index, served) in self.shared.archives.iter().enumerate() {
            for index in 0..served.health.len() {
                self.start_probe_if_due(now, archive_index, index);
            }
        }
    }

    fn start_probe_if_due(&self, now: Mono, archive_index: usize, index: usize) {
        // The lock makes the new thread wait until it is recorded as a probe.
        let mut health = self.shared.archives[archive_index].health[index].lock();
        let Some(adopt) = health.due_probe(now) else { return };

        let shared = Arc::clone(&self.shared);
        let mailbox = Arc::clone(&self.mailbox);
        let probe = move || {
            shared.archives[archive_index].probe(index, adopt);
            mailbox.post(Message::Probed);
        };
        match super::spawn("probe", probe) {
            Ok(thread) => health.begin_probe(now, thread),
            Err(error) => tracing::error!("cannot start a thread to probe an archive: {error}"),
        }
    }

    /// Applies the results of the latest probes.
    pub(super) fn refresh(&mut self, now: Mono) {
        let unavailable: Vec<_> = self.shared.archives.iter().flat_map(ServedArchive::problems).collect();
        if !unavailable.is_empty() && now < self.starting_until {
            return;
        }
        self.starting_until = now;
        let lacks =
            |list: &[UnavailableDestination], location: &str| list.iter().all(|one| one.location != location);
        for new in unavailable.iter().filter(|new| lacks(&self.unavailable, &new.location)) {
            tracing::error!("{}", new.reason);
        }
        for old in self.unavailable.iter().filter(|old| lacks(&unavailable, &old.location)) {
            tracing::info!(target: NOTICE, "the archive {} is available", old.location);
        }
        self.unavailable = unavailable;
        let mut usable = self.shared.archives.iter().filter(|served| served.is_usable()).peekable();
        self.archive_ids = if usable.peek().is_some() { Some(ids_of(usable)) } else { None };
    }
}

fn ids_of<'a>(archives: impl Iterator<Item = &'a ServedArchive>) -> Vec<u32> {
    archives.flat_map(|served| served.location.ids.iter().copied()).collect()
}
