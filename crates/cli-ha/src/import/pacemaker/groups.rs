//! Builds the resource groups of the generated configuration, with their start order, hosts and placement
//! rules.
//!
//! A Pacemaker rule can ban a group from the hosts on which a health check fails. Such a rule is translated
//! to `prefers`. The behavior differs on purpose in one case: if the check fails on all hosts, for example
//! because a switch or the pinged peer is down, Pacemaker stops the group, but the HA manager leaves it
//! running.
//!
//! An error in the report does not stop the translation. It means that the result lacks a resource or a
//! restriction of the input, and makes the import fail at its end.

use std::collections::{BTreeMap, BTreeSet};

use super::clones::Clones;
use super::cluster::{Cluster, Primitive};
use super::order::StartTree;
use super::placement::{self, Candidate};
use super::relations::Relations;
use super::{operations, options, order, values};
use crate::draft::Group;
use crate::import::report::Report;

pub(super) fn translate<'a>(cluster: &'a Cluster, clones: &Clones<'a>, report: &mut Report) -> Vec<Group> {
    let relations = Relations::new(cluster, clones, report);
    let mut groups = BTreeMap::new();
    for (group_id, members) in relations.groups() {
        groups.extend(
            group(cluster, clones, &relations, group_id, &members, report).map(|group| (group_id, group)),
        );
    }
    for (group_id, others) in &relations.apart {
        let names = others.iter().filter_map(|other| Some(groups.get(other)?.root.clone())).collect();
        if let Some(group) = groups.get_mut(group_id) {
            group.apart_from = names;
        }
    }
    groups.into_values().collect()
}

/// Builds the group `group_id`, whose resources have these `indices` in [`Relations::primitives`]. Returns
/// `None` if no host may run it. The best allowed host becomes the home host, and the others are the failover
/// hosts.
fn group(
    cluster: &Cluster,
    clones: &Clones<'_>,
    relations: &Relations<'_>,
    group_id: usize,
    indices: &[usize],
    report: &mut Report,
) -> Option<Group> {
    // The tree refers to the resources by their positions in `primitives`.
    let primitives: Vec<&Primitive> = indices.iter().map(|index| relations.primitives[*index]).collect();
    let StartTree { sorted, dependents, was_forced_into_chain } =
        order::tree(indices.len(), &relations.start_order.among(indices));
    let members: Vec<&Primitive> = sorted.iter().map(|position| primitives[*position]).collect();
    let root = members.first()?.id.clone();
    let names = members.iter().map(|member| member.id.as_str()).collect::<Vec<_>>().join(", ");

    // Keep a host only if it is allowed for every resource of the group, and for every clone that the group
    // needs.
    let mut candidates = placement::allowed_hosts(cluster, &clones.health_checks, &members, report);
    for hosts in relations.required_clone_hosts.get(&group_id).into_iter().flatten() {
        candidates.retain(|candidate| hosts.iter().any(|host| host == candidate.host));
    }
    let Some((home, other_hosts)) = candidates.split_first() else {
        report.error(format!(
            "group {root}: the constraints allow no host for all of {names}; add the group by hand if it \
             should run"
        ));
        return None;
    };

    // `dependents` orders the resources inside the group, and `after` orders them after other groups.
    let mut resources = Vec::new();
    for position in sorted {
        options::report_if_stopped_or_unmanaged(primitives[position], &root, report);
        let mut resource =
            operations::translate_primitive(cluster, primitives[position], candidates.len(), report);
        let children = dependents.get(&position).into_iter().flatten();
        resource.dependents = children.map(|child| primitives[*child].id.clone()).collect();
        let after = relations.after.get(&indices[position]).into_iter().flatten();
        resource.after = after.map(|id| (*id).to_owned()).collect();
        resources.push(resource);
    }

    let prefers = preferred_clones(cluster, clones, relations.prefers.get(&group_id), &members);

    // Each note is both a warning and a comment in the file.
    let mut notes = Vec::new();
    if was_forced_into_chain {
        notes.push(format!(
            "the start order cannot be written as a tree of `dependents`, so the resources start one \
             after another: {names}"
        ));
    }
    notes.extend(placement_notes(cluster, home, other_hosts, &prefers));
    notes.iter().for_each(|note| report.warn(format!("group {root}: {note}")));

    let mut settings = Vec::new();

    // Pacemaker fails back if the score of the home host outweighs the resources' stickiness. This also
    // reports a stickiness that it cannot parse.
    if fails_back(&members, home, other_hosts, report) {
        settings.push(("auto_failback", "true".to_owned()));
    }
    Some(Group {
        root,
        home: home.host.to_owned(),
        failover: other_hosts.iter().map(|other| other.host.to_owned()).collect(),
        prefers: prefers.into_iter().map(str::to_owned).collect(),
        apart_from: Vec::new(),
        settings,
        resources,
        notes,
    })
}

/// Returns the clones on whose hosts a group prefers to run: `from_constraints`, and each health check whose
/// attribute a location rule of the group reads.
fn preferred_clones<'a>(
    cluster: &Cluster,
    clones: &'a Clones<'_>,
    from_constraints: Option<&BTreeSet<&'a str>>,
    members: &[&Primitive],
) -> BTreeSet<&'a str> {
    let mut prefers = from_constraints.cloned().unwrap_or_default();
    for location in members.iter().flat_map(|member| placement::locations(cluster, member)) {
        let checks = clones.health_checks.iter().filter(|check| location.rule.reads(&check.attribute));
        prefers.extend(checks.map(|check| check.clone.as_str()));
    }
    prefers
}

/// Describes what may surprise the administrator about the hosts of a group.
fn placement_notes(
    cluster: &Cluster,
    home: &Candidate<'_>,
    other_hosts: &[Candidate<'_>],
    prefers: &BTreeSet<&str>,
) -> Vec<String> {
    let mut notes = Vec::new();
    if other_hosts.is_empty() && cluster.nodes.len() > 1 {
        notes.push(format!("the constraints allow only {}, so the group cannot fail over", home.host));
    } else if other_hosts.first().is_some_and(|second| second.score == home.score) {
        notes
            .push(format!("no host is preferred; {} is the home host because it is listed first", home.host));
    }

    for clone in prefers {
        notes.push(format!(
            "the group prefers hosts where {clone} runs, but the HA manager does not stop the group if \
             {clone} fails on all hosts"
        ));
    }
    notes
}

/// Returns whether Pacemaker would fail the group back: the score of the home host must exceed that of every
/// other host plus the stickiness.
fn fails_back(
    members: &[&Primitive],
    home: &Candidate<'_>,
    other_hosts: &[Candidate<'_>],
    report: &mut Report,
) -> bool {
    let mut stickiness = 0;
    for member in members {
        let text = member.meta("resource-stickiness").unwrap_or("0");
        match values::score(text) {
            Some(score) => stickiness = values::add_scores(stickiness, score),
            None => report.error_unsupported(&format!("resource {}: resource-stickiness={text}", member.id)),
        }
    }
    other_hosts.first().is_some_and(|second| home.score > values::add_scores(second.score, stickiness))
}
