//! What has happened, in all parts. Managers and daemons keep theirs; what only the page sees is kept in `events-1.jsonl`.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use coordinatool_hsm_text::errno;
use serde::{Deserialize, Serialize};

use crate::files;
use crate::site::Site;
use crate::time::seconds;

/// Events that are kept. The file has up to twice as many.
const KEPT: usize = 10_000;

/// Where an event or an alert comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    Lustre,
    Hsm,
    Ha,
    Page,
}

impl Part {
    pub const ALL: [Self; 4] = [Self::Lustre, Self::Hsm, Self::Ha, Self::Page];

    pub fn name(self) -> &'static str {
        match self {
            Self::Lustre => "Lustre",
            Self::Hsm => "HSM",
            Self::Ha => "HA",
            Self::Page => "Page",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub at: u64,
    pub part: Part,
    pub subject: String,
    /// A word: `moved`, `evicted`.
    pub what: String,
    pub text: String,
    /// The person who did it, or nothing.
    pub by: String,
}

impl Event {
    pub fn new(at: u64, part: Part, subject: &str, what: &str, text: String) -> Self {
        Self { at, part, subject: subject.to_owned(), what: what.to_owned(), text, by: String::new() }
    }

    pub fn by(self, person: &str) -> Self {
        Self { by: person.to_owned(), ..self }
    }
}

/// The page's own events, oldest first.
pub type Events = Arc<VecDeque<Arc<Event>>>;

/// Those of all parts, the last first.
pub fn all(own: &Events, site: &Site) -> Vec<Arc<Event>> {
    let of_managers = site.managers.values().flat_map(|manager| &*manager.events).map(|event| {
        let parts: Vec<_> =
            event.host.iter().map(|host| format!("on {host}")).chain(event.comment.clone()).collect();
        let person = if event.by == "manager" { "" } else { &event.by };
        Event::new(seconds(event.at), Part::Ha, &event.object, &event.event, parts.join(": ")).by(person)
    });
    let of_daemons = site.daemons.values().flat_map(|daemon| &*daemon.failed).map(|failed| {
        let text = format!("{} on {}: {}", failed.action, failed.mover, errno(failed.errno));
        Event::new(seconds(failed.failed), Part::Hsm, &failed.fid.to_string(), "failed", text)
    });
    let mut all: Vec<_> = of_managers.chain(of_daemons).map(Arc::new).chain(own.iter().cloned()).collect();
    all.sort_by_key(|event| event.at);
    all.reverse();
    all
}

/// The file.
#[derive(Debug)]
pub struct EventLog {
    path: PathBuf,
    events: Events,
    /// Events that may be appended before the file is written anew.
    room: usize,
}

impl EventLog {
    pub fn open(state: &Path) -> io::Result<Self> {
        let path = state.join("events-1.jsonl");
        // A crash may have cut the last line short.
        let events = files::read(&path)?.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        Ok(Self { path, events: Arc::new(events), room: 0 })
    }

    pub fn events(&self) -> Events {
        self.events.clone()
    }

    /// Adds some. After an error they are known all the same, and are written with the next ones.
    pub fn add(&mut self, new: Vec<Event>) -> io::Result<()> {
        let room = std::mem::take(&mut self.room).checked_sub(new.len());
        let unwritten = room.map_or(KEPT, |_| new.len());
        let events = Arc::make_mut(&mut self.events);
        events.extend(new.into_iter().map(Arc::new));
        events.drain(..events.len().saturating_sub(KEPT));
        let mut lines = Vec::new();
        for event in events.range(events.len().saturating_sub(unwritten)..) {
            serde_json::to_writer(&mut lines, event)?;
            lines.push(b'\n');
        }
        match room {
            Some(_) => File::options()
                .append(true)
                .open(&self.path)
                .and_then(|mut file| file.write_all(&lines))
                .map_err(files::at(&self.path))?,
            None => files::replace(&self.path, &lines)?,
        }
        self.room = room.unwrap_or(KEPT);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_ones_are_kept_also_after_a_torn_line() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join("events-1.jsonl"), "{\"at\": 1, \"pa").unwrap();
        let mut log = EventLog::open(state.path()).unwrap();
        for (new, kept) in [(0..1, 0..1), (1..3, 0..3), (3..10_005, 5..10_005)] {
            log.add(new.map(|at| Event::new(at, Part::Page, "a\nb", "c", String::new())).collect()).unwrap();
            assert!(EventLog::open(state.path()).unwrap().events().iter().map(|event| event.at).eq(kept));
        }
    }
}
