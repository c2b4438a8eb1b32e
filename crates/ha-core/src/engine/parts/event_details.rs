//! The structured details of the events that this manager process has recorded. The stored events have no
//! field for them.

use std::collections::BTreeMap;

use coordinatool_ha_model::events::{EventDetail, EventKind};
use coordinatool_ha_model::state::Event;
use coordinatool_ha_model::state::record::EVENTS;

/// Identifies an event. The time is first, so that the oldest details are dropped first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EventKey {
    at: i64,
    kind: EventKind,
    object: String,
}

impl EventKey {
    fn of(event: &Event) -> Self {
        Self { at: event.at, kind: event.kind(), object: event.object.clone() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct EventDetails(BTreeMap<EventKey, EventDetail>);

impl EventDetails {
    pub(crate) fn of(&self, event: &Event) -> Option<&EventDetail> {
        self.0.get(&EventKey::of(event))
    }

    pub(crate) fn oldest_first(&self) -> impl Iterator<Item = &EventDetail> {
        self.0.values()
    }

    pub(crate) fn insert(&mut self, event: &Event, detail: EventDetail) {
        self.0.insert(EventKey::of(event), detail);
        if self.0.len() > EVENTS {
            self.0.pop_first();
        }
    }
}
