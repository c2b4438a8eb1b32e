//! Converts HALO's configuration format from before July 2026 (HALO commit 580ea86) to the current format,
//! preserving source locations.
//!
//! In the old format, resources are nested under their hosts, each `requires` at most one other resource, and
//! `failover_pairs` lists the partners.

use std::collections::BTreeMap;

type Entry = (Key, Node);

use coordinatool_yaml::{Key, Location, Node, Place, Reader, Value, sanitized};

/// Converts a configuration in HALO's old format, which nests the resources under their hosts and lists
/// `failover_pairs`. The result has `resources` and `resource_groups` instead. Any other configuration is
/// returned unchanged.
pub(super) fn to_current_format(reader: &mut Reader, root: Node) -> Node {
    let Value::Map(entries) = &root.value else { return root };
    if !is_old_format(&root) {
        return root;
    }

    let partners_by_host = read_failover_pairs(reader, list(root.get("failover_pairs")));
    let mut collected = Collected::default();
    let mut converted: Vec<Entry> = Vec::new();
    for (key, node) in entries {
        match (key.text.as_str(), &node.value) {
            // The pairs become the `failover_hosts` of the groups.
            ("failover_pairs", _) => {}
            ("hosts", Value::List(hosts)) => {
                let hosts = hosts.iter().enumerate().map(|(index, host)| {
                    collected.move_resources_out_of_host(reader, index, host, &partners_by_host)
                });
                converted.push((key.clone(), Node::new(node.place, Value::List(hosts.collect()))));
            }
            _ => converted.push((key.clone(), node.clone())),
        }
    }

    converted.push(entry(root.place, "resources", Value::List(collected.resources)));
    converted.push(entry(root.place, "resource_groups", Value::List(collected.groups)));
    Node::new(root.place, Value::Map(converted))
}

fn is_old_format(root: &Node) -> bool {
    if root.get("resources").is_some() || root.get("resource_groups").is_some() {
        return false;
    }
    root.get("failover_pairs").is_some()
        || list(root.get("hosts")).iter().any(|host| host.get("resources").is_some())
}

/// Maps each host, as spelled in the file, to its failover partners.
type Pairs = BTreeMap<String, Vec<Node>>;

fn read_failover_pairs(reader: &mut Reader, written: &[Node]) -> Pairs {
    let mut partners_by_host = Pairs::new();
    for (index, node) in written.iter().enumerate() {
        let Some([one, other]) = node.items() else {
            let at = Location::new(node.place, "failover_pairs").item(index);
            reader.error(&at, format!("expected a pair of hosts, found {}", node.describe()));
            continue;
        };
        for (host, partner) in [(one, other), (other, one)] {
            partners_by_host
                .entry(host.text().unwrap_or_default().to_owned())
                .or_default()
                .push(partner.clone());
        }
    }
    partners_by_host
}

/// The resources and groups collected from the hosts.
#[derive(Default)]
struct Collected {
    resources: Vec<Node>,
    groups: Vec<Node>,
}

impl Collected {
    /// Collects a host's resources, and returns the host without them. Also creates a group for each resource
    /// that requires no other. `index` is the host's position in `hosts`, for error messages.
    fn move_resources_out_of_host(
        &mut self,
        reader: &mut Reader,
        index: usize,
        host: &Node,
        partners_by_host: &Pairs,
    ) -> Node {
        let Value::Map(entries) = &host.value else { return host.clone() };
        let resources = host.get("resources").and_then(Node::entries).unwrap_or_default();

        // Turn each `requires` around into `dependents`. A resource that requires nothing is the root of a
        // group.
        let mut dependents: BTreeMap<&str, Vec<Node>> =
            resources.iter().map(|(key, _)| (key.text.as_str(), Vec::new())).collect();
        for (key, resource) in resources {
            let Some(required) = resource.get("requires").filter(|node| !node.is_null()) else {
                self.groups.push(group(key, host, partners_by_host));
                continue;
            };
            match required.text().and_then(|name| dependents.get_mut(name)) {
                Some(dependents) => dependents.push(Node::new(key.place, text(&key.text))),
                None => {
                    let path = format!("hosts[{index}].resources.{}.requires", sanitized(&key.text));
                    let message = format!("this host has no resource {}", required.describe());
                    reader.error(&Location { place: required.place, path }, message);
                }
            }
        }

        for (name, old) in resources {
            self.resources.push(resource(
                name,
                old,
                dependents.remove(name.text.as_str()).unwrap_or_default(),
            ));
        }

        let without_resources = entries.iter().filter(|(key, _)| key.text != "resources").cloned().collect();
        Node::new(host.place, Value::Map(without_resources))
    }
}

/// Builds an entry of `resources` from a resource in the old format.
fn resource(name: &Key, old: &Node, dependents: Vec<Node>) -> Node {
    let mut entries = vec![entry(name.place, "name", text(&name.text))];
    entries.extend(old.entries().into_iter().flatten().filter(|(key, _)| key.text != "requires").cloned());
    entries.push(entry(name.place, "dependents", Value::List(dependents)));
    Node::new(name.place, Value::Map(entries))
}

/// Builds the group for a root resource that is nested under `host`.
fn group(root: &Key, host: &Node, partners_by_host: &Pairs) -> Node {
    let mut entries = vec![entry(root.place, "root", text(&root.text))];
    if let Some(name) = host.get("hostname") {
        let partners = name.text().and_then(|name| partners_by_host.get(name)).cloned().unwrap_or_default();
        entries.push(entry(name.place, "home_host", name.value.clone()));
        entries.push(entry(name.place, "failover_hosts", Value::List(partners)));
    }
    Node::new(root.place, Value::Map(entries))
}

fn list(node: Option<&Node>) -> &[Node] {
    node.and_then(Node::items).unwrap_or_default()
}

fn text(text: &str) -> Value {
    Value::Scalar { text: text.to_owned(), quoted: true }
}

fn entry(place: Place, name: &str, value: Value) -> Entry {
    (Key { place, text: name.to_owned() }, Node::new(place, value))
}

#[cfg(test)]
mod tests {
    use crate::config::load;

    const OLD: &str = "\
hosts:
- hostname: oss1:8000
  fence_agent: powerman
  fence_parameters: null
  resources:
    ost_a: {kind: lustre/Lustre, parameters: {target: a/ost, mountpoint: /mnt/a, type: ost}, requires: pool_a}
    pool_a: {kind: heartbeat/ZFS, parameters: {pool: a}, requires: null}
- hostname: oss2
  fence_agent: powerman
  resources:
    pool_b: {kind: heartbeat/ZFS, parameters: {pool: b}}
failover_pairs: [[oss1:8000, oss2]]
";
    const NEW: &str = "\
hosts: [{hostname: oss1:8000, fence_agent: powerman}, {hostname: oss2, fence_agent: powerman}]
resources:
- {name: ost_a, kind: lustre/Lustre, parameters: {target: a/ost, mountpoint: /mnt/a, type: ost}, dependents: []}
- {name: pool_a, kind: heartbeat/ZFS, parameters: {pool: a}, dependents: [ost_a]}
- {name: pool_b, kind: heartbeat/ZFS, parameters: {pool: b}, dependents: []}
resource_groups:
- {root: pool_a, home_host: oss1:8000, failover_hosts: [oss2]}
- {root: pool_b, home_host: oss2, failover_hosts: [oss1:8000]}
";

    #[test]
    fn old_format_is_equivalent_to_the_current_format() {
        let old = load(OLD, "f").expect("old");
        assert_eq!((old.warnings.len(), old.resource_lines["ost_a"]), (0, 6));
        assert_eq!(old.config, load(NEW, "f").expect("new").config);
        // Without `failover_pairs`, no group fails over, as in HALO.
        let alone =
            load(&OLD.replace("failover_pairs: [[oss1:8000, oss2]]", ""), "f").expect("no pairs").config;
        assert!(alone.groups.values().all(|group| group.failover.is_empty()) && alone.groups.len() == 2);
    }

    #[test]
    fn errors_point_to_the_original_lines() {
        for (old, new, line, expected_text) in [
            ("requires: pool_a", "requires: pool_b", 6, "no resource \"pool_b\""),
            ("[[oss1:8000, oss2]]", "[[oss1:8000, oss3]]", 12, "no host \"oss3\""),
            ("[[oss1:8000, oss2]]", "[[oss1:8000]]", 12, "expected a pair of hosts"),
            ("kind: heartbeat/ZFS, parameters: {pool: b}", "knd: x", 11, "unknown key"),
            ("pool_b:", "pool_a:", 11, "already defined in line 7"),
        ] {
            let problems = load(&OLD.replace(old, new), "f").expect_err(new);
            assert!(
                problems
                    .iter()
                    .any(|problem| problem.line == line && problem.to_string().contains(expected_text)),
                "{new}: {problems:?}"
            );
        }
    }

    #[test]
    fn toml_is_recognized_and_conversion_is_suggested() {
        let text = "failover_pairs = [\n  [\"a:1\", \"b:2\"]\n]\n\n[[hosts]]\nhostname = \"a:1\"\n";
        let problems = load(text, "f").expect_err("TOML");
        assert!(problems.len() == 1 && problems[0].to_string().contains("tomllib"), "{problems:?}");
    }
}
