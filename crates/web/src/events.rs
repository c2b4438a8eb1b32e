//! The combined event list of the site. Managers and daemons store their own events. Events that only the web
//! UI detects are stored in `events-1.jsonl`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coordinatool_hsm_api::DeadLetter;
use coordinatool_hsm_api::display::errno;
use serde::{Deserialize, Serialize};

use crate::files;
use crate::site::Site;
use crate::site::daemon::HsmFile;
use crate::time::seconds;

/// Number of events to keep. The file grows to twice this number before it is rewritten.
const MAX_EVENTS: usize = 10_000;

/// The subsystem that an event or alert belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Subsystem {
    Lustre,
    Hsm,
    Ha,
    #[serde(rename = "page")]
    WebUi,
}

impl Subsystem {
    pub(crate) const ALL: [Self; 4] = [Self::Lustre, Self::Hsm, Self::Ha, Self::WebUi];

    /// Returns the name for display.
    pub(crate) fn label(self) -> &'static str {
        if self == Self::WebUi { "Web UI" } else { self.name() }
    }

    /// Returns the name used in URLs, CSV exports and stored alert keys. It must not change.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Lustre => "Lustre",
            Self::Hsm => "HSM",
            Self::Ha => "HA",
            Self::WebUi => "Page",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub at: u64,
    #[serde(rename = "part")]
    pub subsystem: Subsystem,
    pub subject: String,
    /// The event type as one word, such as `moved` or `evicted`.
    pub what: String,
    pub text: String,
    /// The user who caused the event. Empty for automatic events.
    pub by: String,
    /// The file, if the event is about an HSM request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<HsmFile>,
}

impl Event {
    pub(crate) fn new(at: u64, subsystem: Subsystem, subject: &str, what: &str, text: String) -> Self {
        Self {
            at,
            subsystem,
            subject: subject.to_owned(),
            what: what.to_owned(),
            text,
            by: String::new(),
            file: None,
        }
    }

    pub(crate) fn by(self, user: &str) -> Self {
        Self { by: user.to_owned(), ..self }
    }
}

/// The events that the web UI recorded itself, oldest first.
pub(crate) type Events = Arc<VecDeque<Arc<Event>>>;

/// Merges the web UI's events with those of all managers and daemons, newest first.
pub(crate) fn all(own: &Events, site: &Site) -> Vec<Arc<Event>> {
    let of_managers = site.managers.values().flat_map(|manager| &*manager.events).map(|event| {
        let parts: Vec<_> =
            event.host.iter().map(|host| format!("on {host}")).chain(event.comment.clone()).collect();
        let user = if event.is_by_manager() { "" } else { &event.by };
        Event::new(seconds(event.at), Subsystem::Ha, &event.object, &event.event, parts.join(": ")).by(user)
    });
    let of_daemons = site.hsm().flat_map(|(address, status)| {
        site.daemons[address].failed.iter().map(|failed| failure_event(&status.fsname, failed))
    });
    let mut all: Vec<_> = of_managers.chain(of_daemons).map(Arc::new).chain(own.iter().cloned()).collect();
    all.sort_by_key(|event| event.at);
    all.reverse();
    all
}

fn failure_event(file_system: &str, failed: &DeadLetter) -> Event {
    let text = format!("{} on {}: {}", failed.action, failed.mover, errno(failed.errno));
    let event = Event::new(seconds(failed.failed), Subsystem::Hsm, &failed.fid.to_string(), "failed", text);
    Event { file: Some(HsmFile::new(file_system, failed.fid)), ..event }
}

/// The web UI's own events, and the file that stores them.
#[derive(Debug)]
pub(crate) struct EventLog {
    path: PathBuf,
    events: Events,
    /// Number of events that can still be appended before the file is rewritten.
    appends_left: usize,
}

impl EventLog {
    pub(crate) fn open(state: &Path) -> io::Result<Self> {
        let path = state.join("events-1.jsonl");
        // Skip invalid lines: a crash may have truncated the last one.
        let events = files::read(&path)?.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        Ok(Self { path, events: Arc::new(events), appends_left: 0 })
    }

    pub(crate) fn events(&self) -> Events {
        self.events.clone()
    }

    /// Adds events. If writing fails, they stay in memory and are written by the next call.
    pub(crate) fn add(&mut self, new: Vec<Event>) -> io::Result<()> {
        let new_count = new.len();
        let events = Arc::make_mut(&mut self.events);
        events.extend(new.into_iter().map(Arc::new));
        events.drain(..events.len().saturating_sub(MAX_EVENTS));

        // If the write fails, `appends_left` stays 0, so that the next call rewrites the whole file.
        if let Some(appends_left) = std::mem::take(&mut self.appends_left).checked_sub(new_count) {
            let lines = self.newest_as_json_lines(new_count)?;
            let file = File::options().append(true).open(&self.path);
            file.and_then(|mut file| file.write_all(&lines)).map_err(files::at(&self.path))?;
            self.appends_left = appends_left;
        } else {
            files::replace(&self.path, &self.newest_as_json_lines(MAX_EVENTS)?)?;
            self.appends_left = MAX_EVENTS;
        }
        Ok(())
    }

    fn newest_as_json_lines(&self, count: usize) -> io::Result<Vec<u8>> {
        let mut lines = Vec::new();
        for event in self.events.range(self.events.len().saturating_sub(count)..) {
            serde_json::to_writer(&mut lines, event)?;
            lines.push(b'\n');
        }
        Ok(lines)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_are_kept_even_after_a_truncated_line() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join("events-1.jsonl"), "{\"at\": 1, \"pa").unwrap();
        let mut log = EventLog::open(state.path()).unwrap();
        for (new, kept) in [(0..1, 0..1), (1..3, 0..3), (3..10_005, 5..10_005)] {
            log.add(new.map(|at| Event::new(at, Subsystem::WebUi, "a\nb", "c", String::new())).collect())
                .unwrap();
            assert!(EventLog::open(state.path()).unwrap().events().iter().map(|event| event.at).eq(kept));
        }
    }
}
