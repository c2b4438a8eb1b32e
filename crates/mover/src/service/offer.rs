//! Decides for which archive ids the mover requests work. Requests for an unavailable archive stay queued in the
//! coordinator or go to other movers, instead of failing here.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::report::{UnavailableDestination, UsedArchives};
use coordinatool_system::logging::NOTICE;

use super::mailbox::{Mailbox, Message};
use crate::availability::ServedArchive;
use crate::worker::Shared;

/// How long the first probes and adoptions may take before a destination is reported as unavailable.
const STARTUP_PERIOD: Duration = Duration::from_secs(3);

struct Watcher {
    /// All archive ids with a copy in this destination; empty for all ids.
    archive_ids: Vec<u32>,
    never_used: SyncSender<()>,
}

pub struct Offer {
    shared: Arc<Shared>,
    watchers: Vec<Watcher>,
    starting_until: Mono,
    /// `None` for no work, and an empty list for all ids.
    pub archive_ids: Option<Vec<u32>>,
    pub unavailable: Vec<UnavailableDestination>,
}

impl Offer {
    /// Starts the threads that watch the destinations.
    pub fn start(shared: &Arc<Shared>, mailbox: &Arc<Mailbox>, now: Mono) -> io::Result<Self> {
        let mut watchers = Vec::new();
        for (archive, served) in shared.archives.iter().enumerate() {
            for (destination, location) in served.location.all().enumerate() {
                let is_same = |other: &str| Path::new(other) == Path::new(location);
                let users = shared.archives.iter().filter(|other| other.location.all().any(is_same));
                let (never_used, receiver) = sync_channel(1);
                watchers.push(Watcher { archive_ids: ids_of(users), never_used });
                let shared = Arc::clone(shared);
                let mailbox = Arc::clone(mailbox);
                super::spawn("probe", move || {
                    shared.archives[archive].watch(destination, &receiver, || mailbox.post(Message::Probed));
                })?;
            }
        }
        let starting_until = now + STARTUP_PERIOD;
        Ok(Self {
            shared: Arc::clone(shared),
            watchers,
            starting_until,
            archive_ids: None,
            unavailable: Vec::new(),
        })
    }

    pub fn adopt_unused(&self, used: &UsedArchives) {
        for watcher in self.watchers.iter().filter(|watcher| !used.includes_any(&watcher.archive_ids)) {
            let _ = watcher.never_used.try_send(());
        }
    }

    /// Applies the results of the latest probes.
    pub fn refresh(&mut self, now: Mono) {
        let unavailable: Vec<_> = self.shared.archives.iter().flat_map(ServedArchive::unavailable).collect();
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
        self.archive_ids = usable.peek().is_some().then(|| ids_of(usable));
    }
}

fn ids_of<'a>(archives: impl Iterator<Item = &'a ServedArchive>) -> Vec<u32> {
    archives.flat_map(|served| served.location.ids.iter().copied()).collect()
}
