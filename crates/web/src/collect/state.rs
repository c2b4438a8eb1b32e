//! Collects the results of the polling tasks and publishes them to the pages as snapshots.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::alerts::{Alert, AlertLedger, Silence, rules};
use crate::events::{Event, EventLog, Events};
use crate::incidents::{self, IncidentJournal, Incidents};
use crate::logs::Logs;
use crate::planned::{self, Schedule, ScheduleError};
use crate::site::Site;
use crate::{files, time};

/// Changes within this interval are combined into one snapshot.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(250);

/// An immutable view of all data that pages are rendered from.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub site: Site,
    /// Sorted by urgency, most urgent first.
    pub alerts: Vec<Alert>,
    pub incidents: Incidents,
    pub events: Events,
    pub schedule: Arc<Schedule>,
    /// Increases with every snapshot. Only the HSM and Data pages use it.
    pub hsm_revision: u64,
    /// Like `hsm_revision`, but ignores changes that only affect metrics. HSM request counts change
    /// constantly and would otherwise refresh every page.
    pub revision: u64,
}

#[derive(Debug, Default)]
struct PendingChanges {
    site: Site,
    events: Vec<Event>,
    /// Whether anything other than metrics has changed, so that all pages must be refreshed.
    needs_refresh: bool,
}

/// The state that is stored in files. It has its own lock, so that polling tasks never wait for disk I/O.
#[derive(Debug)]
struct Records {
    ledger: AlertLedger,
    ledger_path: PathBuf,
    journal: IncidentJournal,
    journal_path: PathBuf,
    schedule: Arc<Schedule>,
    schedule_path: PathBuf,
    log: EventLog,
}

impl Records {
    fn save_events_and_alerts(&mut self, new_events: Vec<Event>) -> io::Result<()> {
        self.log.add(new_events)?;
        files::save(&self.ledger_path, &self.ledger)
    }
}

/// The state that the polling tasks write and the pages read.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub logs: Logs,
    pending: Mutex<PendingChanges>,
    records: Mutex<Records>,
    changed: Notify,
    published: watch::Sender<Arc<Snapshot>>,
}

impl SharedState {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let ledger_path = directory.join("alerts.json");
        let journal_path = directory.join("incidents.json");
        let schedule_path = directory.join("planned.json");
        let records = Records {
            ledger: files::load::<AlertLedger>(&ledger_path)?.restarted(time::now()),
            ledger_path,
            journal: files::load(&journal_path)?,
            journal_path,
            schedule: files::load(&schedule_path)?,
            schedule_path,
            log: EventLog::open(directory)?,
        };
        // Start above any revision that a browser may still have from before a restart.
        let revision = time::now() * 1000;
        let first = Snapshot { revision, hsm_revision: revision, ..Snapshot::default() };
        Ok(Self {
            logs: Logs::open(directory)?,
            pending: Mutex::default(),
            records: records.into(),
            changed: Notify::new(),
            published: watch::Sender::new(first.into()),
        })
    }

    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.published.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.published.subscribe()
    }

    /// Modifies the site and refreshes all open pages immediately.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Site) -> T) -> T {
        let mut pending = self.pending.lock();
        pending.needs_refresh = true;
        self.changed.notify_one();
        change(&mut pending.site)
    }

    /// Like [`Self::change`], for changes to metrics. Open pages show them with the next history slot, or
    /// immediately if they raise an alert.
    pub(crate) fn change_metrics<T>(&self, change: impl FnOnce(&mut Site) -> T) -> T {
        let mut pending = self.pending.lock();
        self.changed.notify_one();
        change(&mut pending.site)
    }

    pub(crate) fn add_events(&self, events: impl IntoIterator<Item = Event>) {
        self.pending.lock().events.extend(events);
        self.changed.notify_one();
    }

    /// Acknowledges, mutes or reopens alerts. Blocks on disk I/O.
    pub(crate) fn silence(&self, alerts: &[&Alert], silence: Option<Silence>) -> io::Result<()> {
        let mut records = self.records.lock();
        for alert in alerts {
            records.ledger.silence(&alert.key, silence.clone());
        }
        files::save(&records.ledger_path, &records.ledger)
    }

    /// Applies a change to the schedule of planned work. It takes effect only if it can be stored. Blocks on
    /// disk I/O.
    pub(crate) fn change_schedule<T>(
        &self,
        change: impl FnOnce(&mut Schedule) -> Result<T, ScheduleError>,
    ) -> io::Result<Result<T, ScheduleError>> {
        let mut records = self.records.lock();
        let mut schedule = Schedule::clone(&records.schedule);
        let result = change(&mut schedule);
        if result.is_ok() {
            files::save(&records.schedule_path, &schedule)?;
            records.schedule = schedule.into();
        }
        Ok(result)
    }

    /// Evaluates the alert rules and publishes a new snapshot. Blocks on disk I/O.
    ///
    /// Also updates the incidents, and saves the events, alerts and incidents if they have changed. A failure
    /// to save is shown as an alert in a later snapshot.
    pub(crate) fn publish(&self) {
        let mut records = self.records.lock();
        let PendingChanges { site, mut events, mut needs_refresh } = self.take_pending_changes();

        let mut alerts = rules::find(&site);
        events.extend(records.ledger.update(&mut alerts, site.is_complete(), time::now()));
        planned::mark(&mut alerts, &site, &records.schedule, time::now());
        alerts.sort_by_key(|alert| !alert.state().counts());
        if !events.is_empty() {
            needs_refresh = true;
            let error = records.save_events_and_alerts(events).err();
            let problem = error.map(|error| format!("cannot save events and alerts: {error}"));
            self.set_internal_problem("events", problem);
        }

        let previous = self.snapshot();
        let incidents =
            records.journal.update(incidents::group(alerts.clone()), site.is_complete(), time::now());
        if records.journal.has_new_steps(&previous.incidents) {
            needs_refresh = true;
            let error = files::save(&records.journal_path, &records.journal).err();
            self.set_internal_problem(
                "incidents",
                error.map(|error| format!("cannot save incidents: {error}")),
            );
        }

        self.published.send_replace(Arc::new(Snapshot {
            site,
            alerts,
            incidents,
            events: records.log.events(),
            schedule: records.schedule.clone(),
            revision: previous.revision + u64::from(needs_refresh),
            hsm_revision: previous.hsm_revision + 1,
        }));
    }

    /// Returns the current site with the changes since the last call. The lock is held only briefly, so that
    /// the polling tasks continue while the snapshot is built.
    fn take_pending_changes(&self) -> PendingChanges {
        let mut pending = self.pending.lock();
        let next = PendingChanges { site: pending.site.clone(), ..PendingChanges::default() };
        std::mem::replace(&mut *pending, next)
    }

    /// Sets or clears (`None`) an internal problem of the web UI. The problem is logged once and shown as an
    /// alert.
    pub(crate) fn set_internal_problem(&self, subject: &'static str, text: Option<String>) {
        let problems = &mut self.pending.lock().site.internal_problems;
        let Some(text) = text else {
            problems.remove(subject);
            return;
        };
        if !problems.contains_key(subject) {
            tracing::warn!("{subject}: {text}");
        }
        problems.insert(subject, text);
    }

    /// Publishes a snapshot after each change, until the process exits.
    pub(crate) async fn keep_publishing(self: Arc<Self>) {
        loop {
            self.changed.notified().await;
            let state = self.clone();
            if let Err(error) = tokio::task::spawn_blocking(move || state.publish()).await {
                tracing::error!("cannot publish the latest state to open pages: {error}");
            }
            tokio::time::sleep(PUBLISH_INTERVAL).await;
        }
    }
}
