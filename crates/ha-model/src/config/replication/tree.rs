//! Compares YAML trees by their content.

use std::collections::BTreeSet;

use coordinatool_yaml::{Key, Node, Place, Value};

pub(super) type Entry = (Key, Node);

/// The keys whose values identify the items of a list, such as the hosts.
const IDENTITY_KEYS: [&str; 3] = ["hostname", "name", "root"];

pub(super) fn entry(key: &str, node: Node) -> Entry {
    (Key { place: Place::default(), text: key.to_owned() }, node)
}

pub(super) fn map(entries: Vec<Entry>) -> Node {
    Node::new(Place::default(), Value::Map(entries))
}

pub(super) fn list(items: Vec<Node>) -> Node {
    Node::new(Place::default(), Value::List(items))
}

/// Returns whether two trees are equal, apart from positions, quoting and the order of keys.
pub(super) fn same(one: &Node, other: &Node) -> bool {
    match (&one.value, &other.value) {
        _ if one.is_null() || other.is_null() => one.is_null() == other.is_null(),
        (Value::Scalar { text: one, .. }, Value::Scalar { text: other, .. }) => one == other,
        (Value::List(one), Value::List(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        (Value::Map(entries), Value::Map(others)) => {
            entries.len() == others.len()
                && entries.iter().all(|(key, node)| same_or_absent(Some(node), other.get(&key.text)))
        }
        _ => false,
    }
}

pub(super) fn same_or_absent(one: Option<&Node>, other: Option<&Node>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => same(one, other),
        (one, other) => one.is_none() && other.is_none(),
    }
}

/// Pairs each item of a list with its name, or with its index if the items lack unique names.
pub(super) fn labeled(items: &[Node]) -> Vec<(String, &Node)> {
    let names: Vec<&str> = items.iter().filter_map(identity).collect();
    if names.iter().collect::<BTreeSet<_>>().len() == items.len() {
        names.into_iter().map(str::to_owned).zip(items).collect()
    } else {
        items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect()
    }
}

/// Returns whether this is a list of strings or numbers, which is compared and written as one value.
pub(super) fn is_scalar_list(node: &Node) -> bool {
    node.items().is_some_and(|items| !items.is_empty() && items.iter().all(|item| item.text().is_some()))
}

fn identity(item: &Node) -> Option<&str> {
    IDENTITY_KEYS.iter().find_map(|key| item.get(key)?.text())
}
