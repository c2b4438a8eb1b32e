//! Alerts for storage components. Each names the root cause and the affected targets.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::storage::{Component, ComponentState};

use super::Severity::{Critical, Warning};
use super::{Alert, AlertSubject, Fault, abbreviated_list};
use crate::url::Url;

use crate::site::storage::Node;
use crate::site::{ConnectionState, Site};

/// Returns one alert per server, source, state and severity. Faults are grouped because one failed controller
/// can take down a hundred paths.
pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let mut already_reported = BTreeSet::new();
    for (group, nodes) in grouped_faults(site) {
        let targets: BTreeSet<&str> = nodes.iter().flat_map(|node| site.dependent_targets(*node)).collect();

        // Both servers of a pair may run the plugin for the same array. Report the fault only once.
        let ids: Vec<&str> = nodes.iter().map(|node| &*node.component().id).collect();
        if targets.is_empty() || already_reported.insert((group.source, group.state, ids, targets.clone())) {
            alerts.extend(group_alert(site, &group, &nodes, &targets));
        }
    }
    alerts
}

/// The properties that all faults in one alert share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FaultGroup<'a> {
    server: &'a str,
    source: &'a str,
    state: Option<ComponentState>,
    fails_a_target: bool,
}

fn grouped_faults(site: &Site) -> BTreeMap<FaultGroup<'_>, Vec<Node<'_>>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in site.storage_faults() {
        // ZFS pools have their own alert rule.
        let is_pool = node.source == source_name::STORAGE && node.component().kind == "pool";
        if is_pool || site.servers[node.server].connection != ConnectionState::Responding {
            continue;
        }

        let group = FaultGroup {
            server: node.server,
            source: node.source,
            state: node.component().state,
            fails_a_target: site.fails_a_target(node),
        };
        groups.entry(group).or_default().push(node);
    }
    groups
}

/// Returns a single alert for all faulty components in `nodes`, or `None` if `nodes` is empty. `targets` are
/// the targets that depend on these components.
fn group_alert(
    site: &Site,
    group: &FaultGroup<'_>,
    nodes: &[Node<'_>],
    targets: &BTreeSet<&str>,
) -> Option<Alert> {
    let (condition, singular, plural) = match group.state {
        Some(ComponentState::Failed) => ("failed", "has", "have"),
        _ => ("degraded", "is", "are"),
    };
    let verb = if nodes.len() == 1 { singular } else { plural };
    let components = abbreviated_list(nodes.iter().map(|node| describe(node.component())));
    let affected = if targets.is_empty() {
        "none mounted".to_owned()
    } else {
        abbreviated_list(targets.iter().map(ToString::to_string))
    };
    let text = format!("{components} {verb} {condition}; affected targets: {affected}");

    let (severity, advice) = if group.fails_a_target {
        (Critical, "No redundancy is left. Repair the storage before you fail over or check the target.")
    } else {
        (Warning, "Repair or replace the component before another one fails.")
    };

    // The key includes the count, so that an additional failure raises a new alert even if this one is muted.
    let rule = format!("{} {condition} {} {}", group.source, nodes.len(), nodes.first()?.component().id);
    let file_systems = targets.iter().filter_map(|name| Some(&*site.targets.get(*name)?.file_system));
    let alert = AlertSubject::server(group.server)
        .graded_alert(Fault::Storage, severity, &rule, text)
        .with_advice(advice)
        .with_file_systems(file_systems)
        .with_targets(targets.iter().copied());

    let page = Url::new("/storage").with("components", format!("{} {condition}", group.server));
    Some(Alert { page, ..alert })
}

fn describe(component: &Component) -> String {
    let problem = component.problem.as_ref().map(|problem| format!(" ({problem})")).unwrap_or_default();
    format!("{} {}{problem}", component.kind, component.title())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::severity_name;
    use super::*;

    /// Builds components from lines of the form `id kind wwid > dependencies`, with `-` for no WWID. `states`
    /// is a list of `id=state`. Other components are ok, except that those with the id in brackets have no
    /// state.
    fn components(lines: &[&str], states: &str) -> Value {
        let one = |line: &&str| {
            let words: Vec<&str> = line.split(' ').collect();
            let id = words[0].trim_matches(['[', ']']);
            let state = states.split(' ').find_map(|state| state.strip_prefix(id)?.strip_prefix('='));
            json!({
                "id": id, "kind": words[1], "wwid": Some(words[2]).filter(|wwid| *wwid != "-"),
                "depends_on": words.get(4..).unwrap_or_default(),
                    "state": state.or((id == words[0]).then_some("ok")),
            })
        };
        json!({ "components": lines.iter().map(one).collect::<Vec<_>>() })
    }

    /// Builds a server pair with an array that has two volumes on one RAID. Each server sees both volumes,
    /// has a target on one of them, and runs the array's plugin.
    fn site(linux_states: &str, array_states: &str) -> Site {
        let linux = [
            "sda disk 1",
            "sdb disk 1",
            "dm-0 multipath 1 > sda sdb",
            "sdc disk 2",
            "[sdc1] partition - > sdc",
            "sdz disk 9",
        ];
        let array = [
            "psu supply -",
            "shelf enclosure - > psu",
            "d1 disk - > shelf",
            "d2 disk - > shelf",
            "raid raid - > d1 d2",
            "[v1] volume 1 > raid",
            "[v2] volume 2 > raid",
        ];
        let mut site = Site::default();
        for (server, target, device, states) in
            [("x", "a-OST0000", "/dev/dm-0", linux_states), ("y", "b-OST0001", "/dev/sdc1", "")]
        {
            let source = |facts| json!({"age_seconds": 0, "uptime_ms": 1, "facts": facts});
            let response = json!({"sources": {
                "targets": source(json!({"targets": [{"name": target, "device": device}]})),
                "storage": source(components(&linux, states)),
                "plugin:array": source(components(&array, array_states)),
            }});
            let next =
                crate::site::Server::default().next(server, response.to_string().as_bytes(), 1).unwrap();
            site.update_server(server, next.into(), 1);
        }
        site
    }

    #[test]
    fn the_root_cause_is_reported_once_with_the_affected_targets() {
        let both = "affected targets: a-OST0000, b-OST0001";
        for (linux, array, wanted) in [
            ("", "", String::new()),
            (
                "sda=failed dm-0=degraded",
                "",
                "warning disk sda has failed; affected targets: a-OST0000".into(),
            ),
            (
                "sda=failed sdb=failed dm-0=failed",
                "",
                "critical disk sda, disk sdb have failed; affected targets: a-OST0000".into(),
            ),
            ("sdz=failed", "", "warning disk sdz has failed; affected targets: none mounted".into()),
            // The target on this disk is mounted on the other server, whose path to the disk is healthy.
            ("sdc=failed", "", "warning disk sdc has failed; affected targets: none mounted".into()),
            ("", "d1=failed raid=degraded", format!("warning disk d1 has failed; {both}")),
            ("", "d1=failed d2=failed raid=failed", format!("critical disk d1, disk d2 have failed; {both}")),
            ("", "psu=failed", format!("warning supply psu has failed; {both}")),
            (
                "",
                "d1=degraded v2=failed",
                format!(
                    "warning disk d1 is degraded; {both}|critical volume v2 has failed; affected \
                         targets: b-OST0001"
                ),
            ),
        ] {
            let message = |alert: &Alert| format!("{} {}", severity_name(alert.severity), alert.text);
            assert_eq!(find(&site(linux, array)).iter().map(message).collect::<Vec<_>>().join("|"), wanted);
        }
        assert_eq!(find(&site("", "psu=failed"))[0].file_systems, ["a", "b"].map(String::from).into());
    }

    #[test]
    fn a_target_depends_on_all_components_from_its_device_to_the_enclosure() {
        let site = site("", "");
        let below = site.components_of(&site.targets["b-OST0001"]);
        let of_y = below.iter().filter(|node| node.server == "y").map(|node| &*node.component().id);
        assert_eq!(of_y.collect::<Vec<_>>(), ["sdc1", "sdc", "v2", "raid", "d1", "d2", "shelf", "psu"]);
    }
}
