//! A cluster as Pacemaker has it, from `cibadmin -Q` or `pcs config`, and what becomes of it here.

mod cib;
mod clones;
mod fencing;
mod order;
mod pcs;
mod resources;

use std::collections::BTreeMap;

pub(super) use self::cib::cib;
pub(super) use self::pcs::pcs;
use super::Imported;
use super::secrets::Secrets;
use crate::client::ha::draft::Draft;

/// Names and values, as `<nvpair>` has them.
type Pairs = BTreeMap<String, String>;

/// What is read of a cluster.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Cluster {
    properties: Pairs,
    resource_defaults: Pairs,
    operation_defaults: Pairs,
    nodes: Vec<String>,
    /// Resources and fence devices, in the order of the file.
    primitives: Vec<Primitive>,
    groups: Vec<Container>,
    clones: Vec<Container>,
    locations: Vec<Location>,
    rules: Vec<Rule>,
    orders: Vec<Order>,
    colocations: Vec<Colocation>,
    levels: Vec<Level>,
    /// What is there and means nothing here, in words.
    others: Vec<String>,
}

#[derive(Debug, Default, PartialEq)]
struct Primitive {
    id: String,
    /// `ocf`, `stonith`, `systemd`, `lsb`, `service`.
    class: String,
    provider: String,
    kind: String,
    parameters: Pairs,
    meta: Pairs,
    operations: Vec<Operation>,
}

#[derive(Debug, Default, PartialEq)]
struct Operation {
    name: String,
    settings: Pairs,
}

/// A group or a clone.
#[derive(Debug, Default, PartialEq)]
struct Container {
    id: String,
    /// Resources in order.
    members: Vec<String>,
    meta: Pairs,
}

impl Container {
    /// What was a `master` before Pacemaker 2.
    fn promotable(mut self) -> Self {
        self.meta.insert("promotable".to_owned(), "true".to_owned());
        self
    }
}

/// How much a resource likes a node.
#[derive(Debug, PartialEq)]
struct Location {
    resource: String,
    node: String,
    score: i64,
}

/// A location constraint that goes by attributes of nodes.
#[derive(Debug, PartialEq)]
struct Rule {
    resource: String,
    /// Words of its expressions, the names of those attributes among them.
    words: Vec<String>,
}

/// One starts after the other.
#[derive(Debug, PartialEq)]
struct Order {
    first: String,
    then: String,
    /// `Optional` and `Serialize` only say what happens if both are started.
    mandatory: bool,
}

/// One likes to be where the other is.
#[derive(Debug, PartialEq)]
struct Colocation {
    resource: String,
    with: String,
    score: i64,
}

/// A level of fencing of a node.
#[derive(Debug, PartialEq)]
struct Level {
    node: String,
    index: u32,
    devices: Vec<String>,
}

/// Pacemaker's infinity: what is this far is a must.
const INFINITY: i64 = 1_000_000;

/// `100`, `INFINITY`, `-INFINITY`; infinity where there is none, as for constraints.
fn score(text: Option<&str>) -> i64 {
    match text.map(|text| text.trim_start_matches('+')) {
        None | Some("INFINITY") => INFINITY,
        Some("-INFINITY") => -INFINITY,
        Some(text) => text.parse::<i64>().unwrap_or(0).clamp(-INFINITY, INFINITY),
    }
}

/// A time as Pacemaker has it (`20`, `20s`, `500ms`, `5min`, `1h`), in our words; nothing if it is none, or zero.
fn time(text: &str) -> Option<String> {
    let text = text.trim();
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let number: u64 = text[..digits].parse().ok().filter(|number| *number > 0)?;
    let factor = match text[digits..].trim() {
        "" | "s" | "sec" => 1,
        "ms" | "msec" => return Some(format!("{number}ms")),
        "m" | "min" => 60,
        "h" | "hr" => 3600,
        _ => return None,
    };
    number.checked_mul(factor).map(|seconds| format!("{seconds}s"))
}

/// Properties that say nothing about what is to be done, or are taken care of.
const KNOWN_PROPERTIES: &[&str] = &[
    "cluster-infrastructure",
    "cluster-name",
    "cluster-recheck-interval",
    "dc-version",
    "have-watchdog",
    "last-lrm-refresh",
    "no-quorum-policy",
    "stonith-timeout",
    "symmetric-cluster",
];

/// Makes a configuration of a cluster.
pub(super) fn import(cluster: &Cluster, secrets: &mut Secrets) -> Imported {
    let mut imported = Imported::default();
    for (name, value) in &cluster.properties {
        match (name.as_str(), value.as_str()) {
            ("stonith-enabled", "false") => {
                let note = "stonith-enabled=false: here a host is fenced before its groups start elsewhere";
                imported.notes.push(note.to_owned());
            }
            ("stonith-enabled", _) => {}
            (name, _) if KNOWN_PROPERTIES.contains(&name) => {}
            _ => imported.notes.push(format!("property {name}={value} means nothing here")),
        }
    }
    if cluster.operation_defaults.contains_key("timeout") {
        let note = "default timeout of operations: here the resource agent's own advice holds";
        imported.notes.push(note.to_owned());
    }
    imported.notes.extend(cluster.others.iter().cloned());
    let name = cluster.properties.get("cluster-name").filter(|name| !name.is_empty());
    let hosts = fencing::hosts(cluster, secrets, &mut imported);
    let groups = resources::groups(cluster, &mut imported);
    let clones = clones::clones(cluster, &mut imported);
    let cluster = name.map(|name| ("name", name.clone())).into_iter().collect();
    imported.draft = Draft { cluster, hosts, groups, clones, ..Draft::default() };
    imported
}

#[cfg(test)]
mod tests;
