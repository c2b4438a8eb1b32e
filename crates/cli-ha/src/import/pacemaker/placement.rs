//! Computes the hosts that location constraints allow.

use std::collections::BTreeMap;

use super::cluster::{Cluster, Location, Primitive};
use super::options;
use super::rules::{Context, HealthCheck, Undecidable};
use super::values::add_scores;
use crate::import::report::Report;

/// A host that the location constraints allow, with its total score.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub host: &'a str,
    pub score: i64,
}

/// Returns the location constraints of a primitive, its group and its clone.
pub(super) fn locations<'a>(
    cluster: &'a Cluster,
    primitive: &'a Primitive,
) -> impl Iterator<Item = &'a Location> {
    primitive.ids().filter_map(|id| cluster.locations.get(id)).flatten()
}

/// Returns the hosts on which every one of these resources may run, best first.
pub(super) fn allowed_hosts<'a>(
    cluster: &'a Cluster,
    checks: &[HealthCheck],
    members: &[&Primitive],
    report: &mut Report,
) -> Vec<Candidate<'a>> {
    let mut candidates = Vec::new();
    for node in &cluster.nodes {
        let context = Context { cluster, checks, node };
        let mut scores = BTreeMap::new();
        let mut is_allowed = true;
        for member in members {
            is_allowed &= score_and_check_node(&context, member, &mut scores, report);
        }
        if is_allowed {
            candidates.push(Candidate { host: &node.name, score: scores.into_values().fold(0, add_scores) });
        }
    }
    candidates.sort_by_key(|candidate| -candidate.score);
    candidates
}

/// Returns whether a resource may run on a node. Stores the scores of the resource, its group and its clone
/// in `scores`, by id.
///
/// Pacemaker never starts a resource on a node with a negative score, even a finite one
/// (`pcmk__node_available`). This function does not offset the scores of different ids against each other, so
/// it can only exclude more hosts than Pacemaker.
fn score_and_check_node<'a>(
    context: &Context<'_>,
    primitive: &'a Primitive,
    scores: &mut BTreeMap<&'a str, i64>,
    report: &mut Report,
) -> bool {
    // Usually every node is enabled. With `symmetric-cluster=false`, a matching constraint must enable it. If
    // the resource has exclusive constraints (`resource-discovery=exclusive`), one of those must match.
    let cluster = context.cluster;
    let is_opt_in = options::is_switched_off(&cluster.properties, "symmetric-cluster");
    let has_exclusive_constraint = locations(cluster, primitive).any(|location| location.is_exclusive);
    let mut is_enabled = !is_opt_in && !has_exclusive_constraint;

    let clone = cluster.clones.iter().find(|clone| primitive.ancestors.contains(&clone.id));
    let mut is_banned = false;
    for id in primitive.ids() {
        // For a cloned resource, only a constraint on the clone itself can make a node eligible. A constraint
        // on a resource inside the clone cannot.
        let can_enable = clone.is_none_or(|clone| clone.id == id);

        let mut total = 0;
        for location in cluster.locations.get(id).into_iter().flatten() {
            if let Some(score) = score_on_node(location, context, report) {
                total = add_scores(total, score);
                if can_enable && (location.is_exclusive || !has_exclusive_constraint) {
                    is_enabled = true;
                }
            }
        }
        is_banned |= total < 0;
        scores.insert(id, total);
    }
    is_enabled && !is_banned
}

/// Returns the score of a constraint that matches the node. Reports a constraint that has no fixed result: as
/// an error if it could ban the node, and otherwise as a warning.
fn score_on_node(location: &Location, context: &Context<'_>, report: &mut Report) -> Option<i64> {
    let Undecidable(input) = match location.rule.evaluate(context) {
        Ok(score) => return score,
        Err(undecidable) => undecidable,
    };

    let label = &location.label;
    if location.rule.can_ban() {
        report.error(format!(
            "{label}: the rule depends on {input}, and is not imported; edit `home_host` and \
             `failover_hosts` so that they list no host that the rule bans, or give the group a `test`"
        ));
    } else {
        report.warn(format!("{label}: the preference depends on {input}, and is not imported"));
    }
    None
}
