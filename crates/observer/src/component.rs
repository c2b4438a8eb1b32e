//! A part of the storage, from an enclosure to a pool, as Linux or a plugin tells of it (`docs/storage.md`).

use std::collections::BTreeMap;

pub use coordinatool_base::wwid::plain_wwid;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::metrics::{Family, Metrics};

static STATE: Family =
    Family::gauge("coordinatool_storage_state", "How a storage component is: 0 ok, 1 degraded, 2 failed");
static STATISTIC: Family =
    Family::gauge("coordinatool_storage_statistic", "What a storage component counts or measures");

/// A part of the storage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Component {
    /// Unique among those of its source.
    pub id: String,
    /// What it is: `disk`, `raid`, `enclosure`.
    pub kind: String,
    /// What people call it, if not by its id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// What it is on every server that sees it, as [`plain_wwid`] writes that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wwid: Option<String>,
    /// Ids of the components that it consists of, or needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Model, size, slot and the like.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Value>,
    /// How it is, if it can tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<Health>,
    /// What is wrong with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// What it counts or measures.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, Number>,
    /// What its plugin can do to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
}

/// How a component is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// Nothing is wrong.
    Ok,
    /// It works, but has lost redundancy or is about to fail.
    Degraded,
    /// It does not work.
    Failed,
}

impl Component {
    /// One of which nothing more is known.
    pub fn new(id: impl Into<String>, kind: &str) -> Self {
        Self { id: id.into(), kind: kind.to_owned(), ..Self::default() }
    }

    /// Adds an attribute, if there is one.
    pub fn describe(&mut self, name: &str, value: Option<impl Into<Value>>) {
        self.attributes.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Adds a statistic, if there is one.
    pub fn count(&mut self, name: &str, value: Option<u64>) {
        self.statistics.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Sets its state; `problem` is kept unless that is [`Health::Ok`].
    pub fn set_state(&mut self, state: Health, problem: impl Into<String>) {
        self.state = Some(state);
        self.problem = (state != Health::Ok).then(|| problem.into());
    }

    /// Adds its state and statistics to the metrics of a source.
    pub fn measure(&self, source: &str, metrics: &mut Metrics) {
        let labels = [("source", source), ("kind", &self.kind), ("id", &self.id)];
        if let Some(state) = self.state {
            metrics.add(&STATE, &labels, state as u64);
        }
        for (name, value) in &self.statistics {
            metrics.add_number(&STATISTIC, &[&labels[..], &[("name", name)]].concat(), value);
        }
    }
}
