//! The work that users announce in advance. It is stored in `planned.json`.

use std::collections::BTreeSet;

use coordinatool_base::config::nodeset::NodeSet;
use coordinatool_base::duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Downtime, is_down_or_recovering};
use crate::alerts::Alert;
use crate::site::Site;
use crate::time::{self, DAY};

const MAX_ENTRIES: usize = 200;
const MAX_DURATION_DAYS: u64 = 31;
const MAX_NOTE_CHARS: usize = 250;
/// Work stays in the schedule for this time after its end, so that an alert can name the work that overran.
const RETENTION_SECONDS: u64 = DAY;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    last_id: u64,
    work: Vec<ScheduledWork>,
}

/// A period in which the alerts of some objects send no notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ScheduledWork {
    pub id: u64,
    /// The names of file systems, servers and targets. An empty list stands for the whole site.
    pub objects: BTreeSet<String>,
    /// The targets that the servers in `objects` had when the work was scheduled. These targets may fail over
    /// to other servers.
    pub hosted_targets: BTreeSet<String>,
    /// The start, as a Unix time.
    pub from: u64,
    /// The end, as a Unix time.
    pub until: u64,
    /// The user who has scheduled the work.
    pub by: String,
    pub note: String,
}

/// The fields of the form that schedules work, as they were typed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WorkForm<'a> {
    /// Names and node sets, separated by spaces or commas, or [`Self::WHOLE_SITE`].
    pub objects: &'a str,
    /// An empty string means that the work starts now.
    pub start: &'a str,
    pub duration: &'a str,
    pub note: &'a str,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScheduleError {
    #[error("name the file systems, servers or targets, or type {} for the whole site", WorkForm::WHOLE_SITE)]
    NoObjects,
    #[error("{0:?} is not a file system, server or target of this site")]
    UnknownObject(String),
    #[error("{0:?} is not a valid start; use the form 2026-12-24 08:00")]
    InvalidStart(String),
    #[error("{0:?} is not a duration of up to {MAX_DURATION_DAYS} days; use a form such as 90m or 4h")]
    InvalidDuration(String),
    #[error("the work would end in the past; check the start time and the duration")]
    InThePast,
    #[error("the note can have at most {MAX_NOTE_CHARS} characters")]
    NoteTooLong,
    #[error("there can be at most {MAX_ENTRIES} entries; cancel one first")]
    TooManyEntries,
    #[error("this work has already ended or was cancelled")]
    NoSuchWork,
}

impl WorkForm<'_> {
    const WHOLE_SITE: &'static str = "*";

    /// Returns the objects that the user has entered. An unknown name is an error. If a misspelled name were
    /// accepted, the alerts of the intended object would still send notifications.
    fn objects(&self, site: &Site) -> Result<BTreeSet<String>, ScheduleError> {
        let mut objects = BTreeSet::new();
        if self.objects.trim() == Self::WHOLE_SITE {
            return Ok(objects);
        }

        let file_systems = site.file_systems();
        let words = self.objects.split_whitespace().map(|word| word.trim_matches(','));
        for word in words.filter(|word| !word.is_empty()) {
            let node_set: NodeSet =
                word.parse().map_err(|_| ScheduleError::UnknownObject(word.to_owned()))?;
            for name in node_set.names() {
                if file_systems.contains_key(name.as_str()) || site.targets.contains_key(&name) {
                    objects.insert(name);
                } else if let Some((server, _)) = site.server(&name) {
                    objects.insert(server.to_owned());
                } else {
                    return Err(ScheduleError::UnknownObject(name));
                }
            }
        }

        if objects.is_empty() { Err(ScheduleError::NoObjects) } else { Ok(objects) }
    }

    /// Returns the start and the end.
    fn period(&self, now: u64) -> Result<(u64, u64), ScheduleError> {
        let from = match self.start.trim() {
            "" => now,
            start => time::parse(start, now).ok_or_else(|| ScheduleError::InvalidStart(start.to_owned()))?,
        };

        let seconds = duration::parse(self.duration.trim()).map_or(0, |duration| duration.as_secs());
        if !(1..=MAX_DURATION_DAYS * DAY).contains(&seconds) {
            return Err(ScheduleError::InvalidDuration(self.duration.to_owned()));
        }

        let until = from.saturating_add(seconds);
        if until <= now { Err(ScheduleError::InThePast) } else { Ok((from, until)) }
    }
}

impl Schedule {
    /// Adds the work that `user` has entered, and returns the new entry. Also drops the entries that ended
    /// long ago. The caller must save the schedule.
    pub(crate) fn add(
        &mut self,
        form: WorkForm<'_>,
        user: &str,
        site: &Site,
        now: u64,
    ) -> Result<ScheduledWork, ScheduleError> {
        let objects = form.objects(site)?;
        let (from, until) = form.period(now)?;
        if form.note.chars().count() > MAX_NOTE_CHARS {
            return Err(ScheduleError::NoteTooLong);
        }

        self.work.retain(|work| now < work.until.saturating_add(RETENTION_SECONDS));
        if self.not_ended(now).count() >= MAX_ENTRIES {
            return Err(ScheduleError::TooManyEntries);
        }

        // Remember the servers' targets now, because they may move to other servers during the work.
        let hosted = site.targets.values().filter(|target| objects.contains(&target.server));
        let hosted_targets = hosted.map(|target| target.name().to_owned()).collect();
        self.last_id += 1;
        let work = ScheduledWork {
            id: self.last_id,
            objects,
            hosted_targets,
            from,
            until,
            by: user.to_owned(),
            note: form.note.to_owned(),
        };
        self.work.push(work.clone());
        Ok(work)
    }

    /// Cancels work, or ends it early. Alerts that are still open then send their notifications.
    pub(crate) fn remove(&mut self, id: u64) -> Result<ScheduledWork, ScheduleError> {
        let index = self.work.iter().position(|work| work.id == id).ok_or(ScheduleError::NoSuchWork)?;
        Ok(self.work.remove(index))
    }

    /// Returns the current and the future work.
    pub(crate) fn not_ended(&self, now: u64) -> impl Iterator<Item = &ScheduledWork> {
        self.work.iter().filter(move |work| now < work.until)
    }

    /// Returns the current and the past work.
    pub(super) fn begun(&self, now: u64) -> impl Iterator<Item = &ScheduledWork> {
        self.work.iter().filter(move |work| work.from <= now)
    }

    /// Returns the downtimes that the scheduled work causes. A downtime also explains alerts about objects
    /// that the work does not name. Examples are the recovery of a target on a failover server, and HSM
    /// requests that wait for an MDT.
    pub(super) fn downtimes<'a>(&'a self, site: &'a Site, now: u64) -> Vec<Downtime<'a>> {
        let mut found = Vec::new();
        for work in self.begun(now).filter(|work| now < work.until.saturating_add(RETENTION_SECONDS)) {
            let targets = site.targets.values().filter(|target| {
                let is_involved = work.hosted_targets.contains(target.name())
                    || work.objects.contains(target.name())
                    || work.objects.contains(&target.server);
                is_involved && is_down_or_recovering(target, now)
            });

            found.push(Downtime {
                description: work.description(),
                servers: work.objects.iter().map(String::as_str).collect(),
                targets: targets.map(|target| target.name()).collect(),
                began: Some(work.from),
                ends: Some(work.until),
            });
        }
        found
    }
}

impl ScheduledWork {
    /// Returns whether the alert concerns only the objects of this work. The kind of the alert does not
    /// matter.
    pub(super) fn covers(&self, alert: &Alert) -> bool {
        let has_all = |names: &BTreeSet<String>| !names.is_empty() && names.is_subset(&self.objects);
        let is_about_target_on_own_server = alert.targets.contains(&alert.subject)
            && alert.servers.iter().any(|server| self.objects.contains(server));

        self.objects.is_empty()
            || self.objects.contains(&alert.subject)
            || has_all(&alert.file_systems)
            || is_about_target_on_own_server
    }

    pub(crate) fn objects_text(&self) -> String {
        if self.objects.is_empty() {
            return "the whole site".to_owned();
        }
        Vec::from_iter(self.objects.iter().map(String::as_str)).join(", ")
    }

    pub(crate) fn description(&self) -> String {
        let work = if self.note.is_empty() { "work" } else { &self.note };
        format!("{work}, scheduled by {}", self.by)
    }
}
