//! Clones, and the constraints that keep other resources near them.

use std::collections::BTreeSet;

use super::resources::{hosts, is_run_here, resource};
use super::{Cluster, Container, Primitive, Rule};
use crate::client::ha::draft::Cloned;
use crate::client::ha::import::Imported;

/// Agents that tell of their host's health by a node attribute, with the default of their parameter `name`.
const CHECKS: [(&str, &str); 3] = [("healthLNET", "pingd"), ("healthLUSTRE", "lustred"), ("ping", "pingd")];

fn members<'a>(cluster: &'a Cluster, clone: &'a Container) -> impl Iterator<Item = &'a Primitive> {
    cluster.primitives.iter().filter(|one| clone.members.contains(&one.id))
}

fn hosts_of<'a>(cluster: &'a Cluster, clone: &Container) -> Vec<(&'a str, i64)> {
    hosts(cluster, &BTreeSet::from([clone.id.as_str()]))
}

/// Why a clone has no counterpart here.
fn obstacle(cluster: &Cluster, clone: &Container) -> Option<&'static str> {
    let is_set = |name: &str| {
        clone.meta.get(name).is_some_and(|value| !["false", "no", "off", "0"].contains(&value.as_str()))
    };
    let hosts = hosts_of(cluster, clone).len();
    if is_set("promotable") || is_set("globally-unique") {
        Some("instances are all alike here")
    } else if clone
        .meta
        .get("clone-max")
        .is_some_and(|most| most.parse().is_ok_and(|most: usize| most < hosts))
    {
        Some("there is one instance on each of its hosts here, whatever clone-max says")
    } else if hosts == 0 {
        Some("its location constraints leave it no host")
    } else if clone.members.is_empty() || !members(cluster, clone).all(is_run_here) {
        Some("only OCF resource agents and units of systemd are run")
    } else {
        None
    }
}

fn carried(cluster: &Cluster) -> impl Iterator<Item = &Container> {
    cluster.clones.iter().filter(|clone| obstacle(cluster, clone).is_none())
}

/// Whether an id is that of a clone which is carried over.
pub(super) fn is_carried(cluster: &Cluster, id: &str) -> bool {
    carried(cluster).any(|clone| clone.id == id)
}

/// Whether a rule goes by what a clone finds out.
fn reads(cluster: &Cluster, rule: &Rule, clone: &Container) -> bool {
    members(cluster, clone).any(|one| {
        let default = CHECKS.iter().find(|(kind, _)| *kind == one.kind).map(|(_, name)| *name);
        let attribute = default.map(|default| one.parameters.get("name").map_or(default, String::as_str));
        rule.words.iter().any(|word| Some(word.as_str()) == attribute)
    })
}

/// The clones that something with these ids is tied to, by a rule, an order or a colocation.
pub(super) fn preferred(cluster: &Cluster, ids: &BTreeSet<&str>) -> Vec<String> {
    let is_tied = |clone: &&Container| {
        cluster.rules.iter().any(|rule| ids.contains(&*rule.resource) && reads(cluster, rule, clone))
            || cluster.orders.iter().any(|order| order.first == clone.id && ids.contains(&*order.then))
            || cluster
                .colocations
                .iter()
                .any(|one| one.with == clone.id && one.score > 0 && ids.contains(&*one.resource))
    };
    carried(cluster).filter(is_tied).filter_map(|clone| clone.members.first().cloned()).collect()
}

/// Carries clones over, and tells of those that are not, and of rules that go by none.
pub(super) fn clones(cluster: &Cluster, imported: &mut Imported) -> Vec<Cloned> {
    for rule in &cluster.rules {
        if !carried(cluster).any(|clone| reads(cluster, rule, clone)) {
            imported.notes.push(format!("location rule for {}", rule.resource));
        }
    }
    let mut all = Vec::new();
    for clone in &cluster.clones {
        if let Some(why) = obstacle(cluster, clone) {
            imported.lost.push(format!("clone {}: {why}", clone.id));
            continue;
        }
        let next = |number: usize| clone.members.get(number + 1).cloned().into_iter().collect();
        let resources = members(cluster, clone).enumerate().map(|(number, one)| {
            let mut resource = resource(cluster, one, next(number), 1, imported);
            // A check fails here for as long as the network does, and must come back with it.
            resource.failures.retain(|(key, _)| *key != "threshold");
            resource
        });
        let hosts = hosts_of(cluster, clone).into_iter().map(|(host, _)| host.to_owned()).collect();
        all.push(Cloned { hosts, resources: resources.collect() });
    }
    all
}
