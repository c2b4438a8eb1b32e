//! Where answers are gathered, and from where all pages are told of changes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::alerts::{Alert, Ledger, Silence, rules};
use crate::events::{Event, EventLog, Events};
use crate::site::Site;
use crate::{files, time};

/// Changes within this time become one.
const GATHER: Duration = Duration::from_millis(250);

/// All that a page is made of, at one moment.
#[derive(Debug, Default)]
pub struct Snapshot {
    pub site: Site,
    /// The most urgent first.
    pub alerts: Vec<Alert>,
    pub events: Events,
    /// Another one for each snapshot.
    pub hsm_revision: u64,
    /// The same but for the flow of HSM requests, which never rests and matters to one page only.
    pub revision: u64,
}

#[derive(Debug, Default)]
struct Draft {
    site: Site,
    events: Vec<Event>,
    /// More than the flow of HSM requests has changed.
    is_news: bool,
}

/// What is kept in files. It has a lock of its own, so that nobody who gathers waits for a disk.
#[derive(Debug)]
struct Records {
    ledger: Ledger,
    ledger_path: PathBuf,
    log: EventLog,
}

#[derive(Debug)]
pub struct State {
    draft: Mutex<Draft>,
    records: Mutex<Records>,
    changed: Notify,
    published: watch::Sender<Arc<Snapshot>>,
}

impl State {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let ledger_path = directory.join("alerts.json");
        let records =
            Records { ledger: files::load(&ledger_path)?, ledger_path, log: EventLog::open(directory)? };
        // None that a browser has from before a restart.
        let revision = time::now() * 1000;
        let first = Snapshot { revision, hsm_revision: revision, ..Snapshot::default() };
        Ok(Self {
            draft: Mutex::default(),
            records: records.into(),
            changed: Notify::new(),
            published: watch::Sender::new(first.into()),
        })
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.published.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.published.subscribe()
    }

    /// Changes the site. Open pages show it at once.
    pub fn change<T>(&self, change: impl FnOnce(&mut Site) -> T) -> T {
        let mut draft = self.draft.lock();
        draft.is_news = true;
        self.changed.notify_one();
        change(&mut draft.site)
    }

    /// The same for figures, which open pages show with the next slot of the history, unless an alert comes of them.
    pub fn change_figures<T>(&self, change: impl FnOnce(&mut Site) -> T) -> T {
        let mut draft = self.draft.lock();
        self.changed.notify_one();
        change(&mut draft.site)
    }

    pub fn tell(&self, events: impl IntoIterator<Item = Event>) {
        self.draft.lock().events.extend(events);
        self.changed.notify_one();
    }

    /// Acknowledges or mutes an alert. Blocks.
    pub fn silence(&self, key: &str, silence: Option<Silence>) -> io::Result<()> {
        let mut records = self.records.lock();
        records.ledger.silence(key, silence);
        files::save(&records.ledger_path, &records.ledger)
    }

    /// Makes a snapshot of what is known. Blocks.
    pub fn publish(&self) {
        let mut records = self.records.lock();
        let Draft { site, mut events, mut is_news } = {
            let mut draft = self.draft.lock();
            let next = Draft { site: draft.site.clone(), ..Draft::default() };
            std::mem::replace(&mut *draft, next)
        };
        let mut alerts = rules::find(&site);
        events.extend(records.ledger.follow(&mut alerts, site.is_complete(), time::now()));
        if !events.is_empty() {
            is_news = true;
            let saved =
                records.log.add(events).and_then(|()| files::save(&records.ledger_path, &records.ledger));
            self.trouble("events", saved.err().map(|error| format!("are not kept: {error}")));
        }
        let last = self.snapshot();
        let revision = last.revision + u64::from(is_news);
        let hsm_revision = last.hsm_revision + 1;
        self.published.send_replace(
            Snapshot { site, alerts, events: records.log.events(), revision, hsm_revision }.into(),
        );
    }

    /// Says what is wrong with a part of the page itself, or that nothing is.
    pub fn trouble(&self, subject: &'static str, text: Option<String>) {
        let troubles = &mut self.draft.lock().site.troubles;
        if let (None, Some(text)) = (troubles.remove(subject), &text) {
            tracing::warn!("{subject}: {text}");
        }
        troubles.extend(text.map(|text| (subject, text)));
    }

    /// Publishes changes for as long as the process runs.
    pub async fn keep_publishing(self: Arc<Self>) {
        loop {
            self.changed.notified().await;
            let state = self.clone();
            if let Err(error) = tokio::task::spawn_blocking(move || state.publish()).await {
                tracing::error!("pages are not told of a change: {error}");
            }
            tokio::time::sleep(GATHER).await;
        }
    }
}
