//! Alerts for storage components. Each names the root cause and the affected targets.

use std::collections::{BTreeMap, BTreeSet};

use super::Severity::{Critical, Warning};
use super::rules::AlertSubject;
use super::{Alert, Fault, abbreviated_list};
use crate::address::Address;
use crate::events::Subsystem;
use crate::site::report::{Component, ComponentState};
use crate::site::storage::{LINUX_SOURCE, Node};
use crate::site::{ConnectionState, Site};

/// Returns one alert per server, source, state and severity. Faults are grouped because one failed controller
/// can take down a hundred paths.
pub fn find(site: &Site) -> Vec<Alert> {
    let mut faults: BTreeMap<_, Vec<Node<'_>>> = BTreeMap::new();
    for node in site.storage_faults() {
        // ZFS pools have their own alert rule.
        let is_pool = node.source == LINUX_SOURCE && node.component().kind == "pool";
        if !is_pool && site.servers[node.server].contact == ConnectionState::Responding {
            let key = (node.server, node.source, node.component().state, site.fails_a_target(node));
            faults.entry(key).or_default().push(node);
        }
    }
    let mut reported = BTreeSet::new();
    let alerts = faults.into_iter().filter_map(|((server, source, state, is_critical), nodes)| {
        let targets: BTreeSet<&str> = nodes.iter().flat_map(|node| site.dependent_targets(*node)).collect();
        let ids: Vec<&str> = nodes.iter().map(|node| &*node.component().id).collect();
        // Both servers of a pair may run the plugin for the same array. Report the fault only once.
        if !targets.is_empty() && !reported.insert((source, state, ids.clone(), targets.clone())) {
            return None;
        }
        let condition = if state == Some(ComponentState::Failed) { "failed" } else { "degraded" };
        let components = abbreviated_list(nodes.iter().map(|node| describe(node.component())));
        let affected = abbreviated_list(targets.iter().map(ToString::to_string));
        let affected = if targets.is_empty() { "none mounted" } else { &affected };
        // The key includes the count, so that an additional failure raises a new alert even if this one is
        // muted.
        let kind = format!("{source} {condition} {} {}", ids.len(), ids.first()?);
        let about = AlertSubject { part: Subsystem::Lustre, subject: server, page: "/storage" };
        let verb = match (condition, nodes.len()) {
            ("failed", 1) => "has",
            ("failed", _) => "have",
            (_, 1) => "is",
            _ => "are",
        };
        let text = format!("{components} {verb} {condition}; affected targets: {affected}");
        let alert = about.alert(if is_critical { Critical } else { Warning }, &kind, text);
        let advice = match is_critical {
            true => "No redundancy is left. Repair the storage before you fail over or check the target.",
            false => "Repair or replace the component before another one fails.",
        };
        let page = Address::new("/storage").with("components", format!("{server} {condition}")).to_string();
        let file_systems = targets.iter().filter_map(|name| Some(&*site.targets.get(*name)?.file_system));
        let alert = alert.reporting(Fault::Storage).advise(advice, "").of(file_systems);
        Some(Alert { page, targets: targets.into_iter().map(str::to_owned).collect(), ..alert })
    });
    alerts.collect()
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
                "depends_on": words.get(4..).unwrap_or_default(), "state": state.or((id == words[0]).then_some("ok")),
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
            let answer = json!({"sources": {
                "targets": source(json!({"targets": [{"name": target, "device": device}]})),
                "storage": source(components(&linux, states)),
                "plugin:array": source(components(&array, array_states)),
            }});
            let next = crate::site::Server::default().next(server, answer.to_string().as_bytes(), 1).unwrap();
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
