//! Alerts for components of the storage: the cause, and the targets that it concerns.

use std::collections::{BTreeMap, BTreeSet};

use super::Alert;
use super::Severity::{Critical, Warning};
use super::rules::About;
use crate::address::Address;
use crate::events::Part;
use crate::site::report::{Component, ComponentState};
use crate::site::storage::{LINUX, Node};
use crate::site::{Contact, Site};

/// So many components, and targets, are named in one alert.
const NAMED: usize = 3;

/// One for each source, state and severity: a controller that fails takes a hundred paths with it.
pub fn find(site: &Site) -> Vec<Alert> {
    let mut faults: BTreeMap<_, Vec<Node<'_>>> = BTreeMap::new();
    for node in site.storage_faults() {
        // Pools have an alert of their own.
        let is_pool = node.source == LINUX && node.component().kind == "pool";
        if !is_pool && site.servers[node.server].contact == Contact::Answers {
            let key = (node.server, node.source, node.component().state, site.fails_a_target(node));
            faults.entry(key).or_default().push(node);
        }
    }
    let mut told = BTreeSet::new();
    let alerts = faults.into_iter().filter_map(|((server, source, state, is_critical), nodes)| {
        let targets: BTreeSet<&str> = nodes.iter().flat_map(|node| site.concerned_by(*node)).collect();
        let ids: Vec<&str> = nodes.iter().map(|node| &*node.component().id).collect();
        // Both servers of a pair may have the plugin of their array.
        if !targets.is_empty() && !told.insert((source, state, ids.clone(), targets.clone())) {
            return None;
        }
        let what = if state == Some(ComponentState::Failed) { "failed" } else { "degraded" };
        let components = some(nodes.iter().map(|node| describe(node.component())));
        let concerned = some(targets.iter().map(ToString::to_string));
        let concerned = if targets.is_empty() { "no mounted target" } else { &concerned };
        // One more that fails is news, also to who has muted this.
        let kind = format!("{source} {what} {} {}", ids.len(), ids.first()?);
        let about = About { part: Part::Lustre, subject: server, page: "/storage" };
        let verb = match (what, nodes.len()) {
            ("failed", 1) => "has",
            ("failed", _) => "have",
            (_, 1) => "is",
            _ => "are",
        };
        let text = format!("{components} {verb} {what}; this concerns {concerned}");
        let alert = about.alert(if is_critical { Critical } else { Warning }, &kind, text);
        let advice = match is_critical {
            true => "Nothing makes up for it. See to it before the target is failed over or checked.",
            false => "See to it before another one fails.",
        };
        let page = Address::new("/storage").with("components", format!("{server} {what}")).to_string();
        let file_systems = targets.iter().filter_map(|name| Some(&*site.targets.get(*name)?.file_system));
        Some(Alert { page, ..alert.advise(advice, "").of(file_systems) })
    });
    alerts.collect()
}

fn describe(component: &Component) -> String {
    let problem = component.problem.as_ref().map(|problem| format!(" ({problem})")).unwrap_or_default();
    format!("{} {}{problem}", component.kind, component.title())
}

fn some(all: impl ExactSizeIterator<Item = String>) -> String {
    let more = all.len().saturating_sub(NAMED);
    let named = all.take(NAMED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::word;
    use super::*;

    /// Components as `id kind wwid > ids`, `-` for no WWID. `states` has `id=state`; others are ok, but for those in brackets.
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

    /// A pair with an array of two volumes on one RAID. Each server sees both, has a target on one, and runs the array's plugin.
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
    fn the_cause_is_told_once_with_whom_it_concerns() {
        let both = "this concerns a-OST0000, b-OST0001";
        for (linux, array, wanted) in [
            ("", "", String::new()),
            ("sda=failed dm-0=degraded", "", "warning disk sda has failed; this concerns a-OST0000".into()),
            (
                "sda=failed sdb=failed dm-0=failed",
                "",
                "critical disk sda, disk sdb have failed; this concerns a-OST0000".into(),
            ),
            ("sdz=failed", "", "warning disk sdz has failed; this concerns no mounted target".into()),
            // The target on it is on the other server, whose own way to it is well.
            ("sdc=failed", "", "warning disk sdc has failed; this concerns no mounted target".into()),
            ("", "d1=failed raid=degraded", format!("warning disk d1 has failed; {both}")),
            ("", "d1=failed d2=failed raid=failed", format!("critical disk d1, disk d2 have failed; {both}")),
            ("", "psu=failed", format!("warning supply psu has failed; {both}")),
            (
                "",
                "d1=degraded v2=failed",
                format!(
                    "warning disk d1 is degraded; {both}|critical volume v2 has failed; this concerns b-OST0001"
                ),
            ),
        ] {
            let said = |alert: &Alert| format!("{} {}", word(alert.severity), alert.text);
            assert_eq!(find(&site(linux, array)).iter().map(said).collect::<Vec<_>>().join("|"), wanted);
        }
        assert_eq!(find(&site("", "psu=failed"))[0].file_systems, ["a", "b"].map(String::from).into());
    }

    #[test]
    fn a_target_stands_on_all_from_its_device_to_the_enclosure() {
        let site = site("", "");
        let below = site.components_of(&site.targets["b-OST0001"]);
        let of_y = below.iter().filter(|node| node.server == "y").map(|node| &*node.component().id);
        assert_eq!(of_y.collect::<Vec<_>>(), ["sdc1", "sdc", "v2", "raid", "d1", "d2", "shelf", "psu"]);
    }
}
