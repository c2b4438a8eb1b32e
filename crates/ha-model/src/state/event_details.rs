//! The structured details of the events in the history. [`Event`] and [`super::State`] belong to the
//! published interface, so no field can be added to them. The details are therefore kept beside the state,
//! and [`super::log`] stores them in separate lines.

use std::collections::BTreeMap;

use coordinatool_ha_api::events::{EVENTS, Event, EventDetail};
use serde::{Deserialize, Serialize};

use super::Record;

/// Identifies an event. The time is first, so that the oldest details are dropped first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct EventKey {
    at: i64,
    event: String,
    object: String,
}

impl EventKey {
    pub(super) fn of(event: &Event) -> Self {
        Self { at: event.at, event: event.event.clone(), object: event.object.clone() }
    }
}

/// The details of at most [`EVENTS`] events.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventDetails(BTreeMap<EventKey, EventDetail>);

impl EventDetails {
    pub fn of(&self, event: &Event) -> Option<&EventDetail> {
        self.0.get(&EventKey::of(event))
    }

    /// Returns a copy with only the details of the events among `records`.
    #[must_use]
    pub fn of_records(&self, records: &[Record]) -> Self {
        let mut found = Self::default();
        for record in records {
            if let Record::Event(event) = record
                && let Some(detail) = self.of(event)
            {
                found.insert(event, detail.clone());
            }
        }
        found
    }

    pub fn oldest_first(&self) -> impl Iterator<Item = &EventDetail> {
        self.0.values()
    }

    pub fn insert(&mut self, event: &Event, detail: EventDetail) {
        self.insert_by_key(EventKey::of(event), detail);
    }

    pub fn extend(&mut self, other: Self) {
        for (key, detail) in other.0 {
            self.insert_by_key(key, detail);
        }
    }

    pub(super) fn insert_by_key(&mut self, key: EventKey, detail: EventDetail) {
        self.0.insert(key, detail);
        if self.0.len() > EVENTS {
            self.0.pop_first();
        }
    }
}
