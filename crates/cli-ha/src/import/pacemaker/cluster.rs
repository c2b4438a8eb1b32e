//! A Pacemaker cluster after references, templates, tags, sets and inheritance have been resolved.

use std::collections::{BTreeMap, BTreeSet};

use regex_lite::Regex;

use super::rules::Rule;

/// The names and values of `<nvpair>` elements.
pub(super) type Pairs = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub properties: Pairs,
    pub operation_defaults: Pairs,
    pub nodes: Vec<Node>,
    /// Node attributes that the status section shows to be set at run time.
    pub transient_attributes: BTreeSet<String>,
    /// Resources, in the order of the input.
    pub primitives: Vec<Primitive>,
    pub fence_devices: Vec<Primitive>,
    pub groups: Vec<Container>,
    pub clones: Vec<Container>,
    /// Location constraints by the id of a primitive, group or clone.
    pub locations: BTreeMap<String, Vec<Location>>,
    pub orders: Vec<OrderConstraint>,
    pub colocations: Vec<Colocation>,
    pub levels: Vec<Level>,
    /// A fencing level could not be read, so the levels of any node may be incomplete.
    pub has_unreadable_level: bool,
}

#[derive(Debug)]
pub(super) struct Node {
    pub name: String,
    pub id: Option<String>,
    /// Permanent node attributes.
    pub attributes: Pairs,
}

#[derive(Debug)]
pub(super) struct Primitive {
    pub id: String,
    /// `ocf`, `stonith`, `systemd`, `lsb` or `service`.
    pub class: String,
    pub provider: String,
    pub kind: String,
    /// Includes inherited parameters.
    pub parameters: Pairs,
    /// Includes inherited meta attributes and the resource defaults.
    pub meta: Pairs,
    pub operations: Vec<Operation>,
    /// The ids of the clone and the group that contain this primitive, if any.
    pub ancestors: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Operation {
    pub name: String,
    pub settings: Pairs,
}

/// A group or a clone.
#[derive(Debug)]
pub(super) struct Container {
    pub id: String,
    /// The ids of its primitives, in start order.
    pub members: Vec<String>,
    pub meta: Pairs,
}

#[derive(Debug, Clone)]
pub(super) struct Location {
    /// Names the constraint in messages.
    pub label: String,
    pub rule: Rule,
    /// `resource-discovery=exclusive`: the resource may run only on nodes that match an exclusive constraint.
    pub is_exclusive: bool,
}

/// An order constraint: `first` starts before `then`, and stops after it.
#[derive(Debug)]
pub(super) struct OrderConstraint {
    /// Names the constraint in messages.
    pub label: String,
    pub first: String,
    pub then: String,
    pub is_mandatory: bool,
    /// True if the constraint orders only the stops, not the starts.
    pub stops_only: bool,
}

/// A colocation constraint: `resource` is placed relative to `with`.
#[derive(Debug)]
pub(super) struct Colocation {
    pub label: String,
    pub resource: String,
    pub with: String,
    pub score: i64,
}

/// A fencing level: a list of fence devices that must all succeed.
#[derive(Debug)]
pub(super) struct Level {
    pub target: Target,
    pub index: u32,
    pub devices: Vec<String>,
}

/// The nodes that a fencing level applies to.
#[derive(Debug)]
pub(super) enum Target {
    Node(String),
    Pattern(Regex),
    Attribute { name: String, value: String },
}

impl Cluster {
    /// Finds a node. Pacemaker ignores case in node names.
    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name.eq_ignore_ascii_case(name))
    }

    /// Returns whether an id names a fence device, or a group or clone of fence devices.
    pub(super) fn is_fence_device(&self, id: &str) -> bool {
        self.fence_devices.iter().any(|device| device.ids().any(|own| own == id))
    }
}

impl Primitive {
    /// Returns the ids by which a constraint can refer to this primitive.
    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.ancestors.iter().chain([&self.id]).map(String::as_str)
    }

    pub(super) fn meta(&self, name: &str) -> Option<&str> {
        self.meta.get(name).map(String::as_str)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    pub(super) fn is_disabled(&self) -> bool {
        self.meta("target-role").is_some_and(|role| role.eq_ignore_ascii_case("stopped"))
    }
}
