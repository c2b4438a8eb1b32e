//! Translates clones, and recognizes those that are health checks.
//!
//! An error in the report does not stop the translation. It means that the result lacks a resource or a
//! restriction of the input, and makes the import fail at its end.
//!
//! A *health check* is a cloned agent that publishes the health of its node in a node attribute, for location
//! rules to test.

use super::cluster::{Cluster, Container, Primitive};
use super::rules::HealthCheck;
use super::{operations, options, placement, values};
use crate::draft::Cloned;
use crate::import::report::Report;

/// Resource agents that publish the health of their node in a node attribute, each with the default name of
/// that attribute.
const CHECK_AGENTS: [(&str, &str); 3] =
    [("healthLNET", "pingd"), ("healthLUSTRE", "lustred"), ("ping", "pingd")];

/// An instance of a clone never moves, so its failures are counted on one host.
const HOSTS_PER_INSTANCE: usize = 1;

/// The imported clones, and the health checks among them.
#[derive(Default)]
pub(super) struct Clones<'a> {
    pub imported: Vec<ImportedClone<'a>>,
    pub health_checks: Vec<HealthCheck>,
}

pub(super) struct ImportedClone<'a> {
    members: Vec<&'a Primitive>,
    /// The name of the clone in the generated configuration, which is the id of its first resource.
    pub name: &'a str,
    pub draft: Cloned,
}

impl<'a> Clones<'a> {
    /// Finds a clone by its own id, or by the id of a group or resource inside it.
    pub(super) fn find(&self, id: &str) -> Option<&ImportedClone<'a>> {
        self.imported
            .iter()
            .find(|clone| clone.members.iter().any(|member| member.ids().any(|own| own == id)))
    }
}

impl ImportedClone<'_> {
    pub(super) fn is_health_check(&self) -> bool {
        self.members.iter().all(|member| default_attribute(member).is_some())
    }
}

fn default_attribute(primitive: &Primitive) -> Option<&'static str> {
    CHECK_AGENTS.iter().find(|(kind, _)| *kind == primitive.kind).map(|(_, attribute)| *attribute)
}

/// Returns the reason and a fix if the clone cannot be imported.
fn unsupported_reason(clone: &Container, members: &[&Primitive], host_count: usize) -> Option<&'static str> {
    // Pacemaker 3 makes a clone globally unique if it has several instances on a node.
    let has_several = clone.meta.get("clone-node-max").is_some_and(|count| count != "1");
    let is_unique = options::is_switched_on(&clone.meta, "globally-unique")
        || (has_several && !clone.meta.contains_key("globally-unique"));

    let has_none = clone.meta.get("clone-node-max").is_some_and(|count| count == "0");
    let covers_hosts = clone.meta.get("clone-max").is_none_or(|text| {
        values::score(text).and_then(|max| usize::try_from(max).ok()).is_some_and(|max| max >= host_count)
    });

    if is_unique || options::is_switched_on(&clone.meta, "promotable") {
        Some("promotable and globally unique clones are not supported; keep this clone in Pacemaker")
    } else if has_none || !covers_hosts {
        Some(
            "the clone has fewer instances than hosts; add it to `clones` by hand, with the hosts that \
             should run it",
        )
    } else if host_count == 0 {
        Some("its location constraints allow no host; add it to `clones` by hand if it should run")
    } else {
        members.iter().find_map(|member| operations::unsupported_reason(member))
    }
}

/// Translates each clone into resources that run on all hosts that its location constraints allow. A clone
/// that cannot be imported is reported and left out. The health checks among the members are also listed in
/// `health_checks`.
pub(super) fn translate<'a>(cluster: &'a Cluster, report: &mut Report) -> Clones<'a> {
    let mut clones = Clones::default();
    for clone in &cluster.clones {
        let members: Vec<&Primitive> =
            cluster.primitives.iter().filter(|primitive| primitive.ancestors.contains(&clone.id)).collect();
        let Some(root) = members.first().copied() else { continue };

        // This loop is still collecting the health checks, so a clone's location rules cannot use them.
        let no_health_checks = &[];
        let candidates = placement::allowed_hosts(cluster, no_health_checks, &members, report);
        if let Some(reason) = unsupported_reason(clone, &members, candidates.len()) {
            report.error(format!("clone {}: {reason}", clone.id));
            continue;
        }
        let hosts: Vec<String> = candidates.iter().map(|candidate| candidate.host.to_owned()).collect();

        // The members of a cloned group start one after another.
        let mut resources = Vec::new();
        for (index, member) in members.iter().enumerate() {
            options::report_if_stopped_or_unmanaged(member, &root.id, report);
            let mut resource = operations::translate_primitive(cluster, member, HOSTS_PER_INSTANCE, report);
            resource.dependents.extend(members.get(index + 1).map(|next| next.id.clone()));

            // A health check fails for as long as the network is down. Remove the failure threshold so that
            // the check recovers with the network.
            if let Some(check) = health_check(member, &root.id, &hosts) {
                resource.failures.retain(|(key, _)| *key != "threshold");
                clones.health_checks.push(check);
            }
            resources.push(resource);
        }
        clones.imported.push(ImportedClone { members, name: &root.id, draft: Cloned { hosts, resources } });
    }
    clones
}

/// Describes a member of `clone` if it is a health check.
fn health_check(member: &Primitive, clone: &str, hosts: &[String]) -> Option<HealthCheck> {
    let default_attribute = default_attribute(member)?;
    Some(HealthCheck {
        clone: clone.to_owned(),
        attribute: member.parameter("name").unwrap_or(default_attribute).to_owned(),
        minimum: member.parameter("multiplier").and_then(|text| text.parse().ok()).unwrap_or(1),
        hosts: hosts.to_vec(),
    })
}
