//! Storage components, from enclosures to pools, as reported by Linux or by a plugin
//! (`docs/reference/storage-plugins.md`).

use std::collections::BTreeMap;

pub use coordinatool_base::wwid::plain_wwid;
use serde::{Deserialize, Serialize};
use serde_json::{Number, Value};

use crate::metrics::{Family, Metrics};

static STATE: Family =
    Family::gauge("coordinatool_storage_state", "State of a storage component: 0 ok, 1 degraded, 2 failed");
static STATISTIC: Family =
    Family::gauge("coordinatool_storage_statistic", "Counter or measurement reported by a storage component");

/// One element of the storage stack, such as a disk, a RAID array or a pool.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Component {
    /// Unique among the components of the same source.
    pub id: String,
    /// The type of component, such as `disk`, `raid` or `enclosure`.
    pub kind: String,
    /// Display name, if it differs from the id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Identifies the device on every server that sees it. The format is that of [`plain_wwid`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wwid: Option<String>,
    /// Ids of the components that this one consists of or needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Descriptive properties, such as model, size and slot.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Value>,
    /// `None` if the component does not report its health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<Health>,
    /// Describes why the component is degraded or has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Counters and measurements, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, Number>,
    /// Names of the actions that the plugin can perform on this component.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
}

/// Health of a storage component.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    Ok,
    /// The component works, but has lost redundancy or is about to fail.
    Degraded,
    /// The component does not work.
    Failed,
}

impl Component {
    /// Creates a component that has only an id and a kind.
    pub fn new(id: impl Into<String>, kind: &str) -> Self {
        Self { id: id.into(), kind: kind.to_owned(), ..Self::default() }
    }

    /// Adds an attribute unless `value` is `None`.
    pub fn describe(&mut self, name: &str, value: Option<impl Into<Value>>) {
        self.attributes.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Adds a statistic unless `value` is `None`.
    pub fn count(&mut self, name: &str, value: Option<u64>) {
        self.statistics.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Sets the state. `problem` is discarded if the state is [`Health::Ok`].
    pub fn set_state(&mut self, state: Health, problem: impl Into<String>) {
        self.state = Some(state);
        self.problem = if state == Health::Ok { None } else { Some(problem.into()) };
    }

    /// Adds the component's state and statistics to `metrics`, labeled with `source`.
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
