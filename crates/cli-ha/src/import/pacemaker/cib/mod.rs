//! Reads the tree of a CIB into a [`Cluster`] (Pacemaker's schemas in `xml/*.rng`), and reports every part
//! that was not read.

mod constraints;
mod locations;
mod resources;

use std::collections::BTreeMap;
use std::fmt::Display;

use super::cluster::{Cluster, Level, Node, Pairs, Target};
use super::element::Element;
use super::error::{InvalidInput, Rejection};
use super::{options, values};
use crate::import::report::Report;

/// This property set has priority over all others, regardless of scores.
const BOOTSTRAP_OPTIONS: &str = "cib-bootstrap-options";

struct Reader<'a> {
    /// Elements by name and id.
    index: BTreeMap<(&'a str, &'a str), &'a Element>,
    /// The resources that each id in a constraint refers to. A resource id refers to that resource; a tag or
    /// template id refers to the resources that use it.
    references: BTreeMap<&'a str, Vec<&'a str>>,
    /// Resources that are not inside a group or clone. Patterns match only these.
    top_level: Vec<&'a str>,
    cluster: Cluster,
    report: &'a mut Report,
}

/// Reads a `<cib>` or its `<configuration>`. Each part that no step has read is then reported as an error.
pub(super) fn read(root: &Element, report: &mut Report) -> Result<Cluster, InvalidInput> {
    let configuration = match (root.name.as_str(), root.read_children(&["configuration"]).as_slice()) {
        ("cib", [configuration]) => *configuration,
        ("cib", _) => return Err(InvalidInput::ConfigurationCount),
        ("configuration", _) => root,
        (name, _) => return Err(InvalidInput::WrongRoot(name.to_owned())),
    };

    // Mark the attributes of the root as read. They are version counters and the state of the last election.
    root.read_attributes().for_each(drop);

    let mut reader = Reader {
        index: BTreeMap::new(),
        references: BTreeMap::new(),
        top_level: Vec::new(),
        cluster: Cluster::default(),
        report,
    };
    configuration.add_to_index(&mut reader.index);
    reader.read_configuration(configuration);
    for status in root.read_children(&["status"]) {
        reader.read_transient_attributes(status);
    }

    // A part that the reader does not know may be a restriction, so it must not be dropped silently.
    let mut unread = Vec::new();
    root.list_unread(&mut unread);
    for part in unread {
        reader.report.error_unsupported(&part);
    }
    Ok(reader.cluster)
}

/// Returns the named children of all sections with this name.
fn entries<'a>(parent: &'a Element, section: &str, names: &[&str]) -> Vec<&'a Element> {
    parent.read_children(&[section]).into_iter().flat_map(|section| section.read_children(names)).collect()
}

impl<'a> Reader<'a> {
    /// Reads the sections in an order in which each can refer to the earlier ones.
    fn read_configuration(&mut self, configuration: &'a Element) {
        let resource_defaults = self.properties_and_defaults(configuration);
        for node in entries(configuration, "nodes", &["node"]) {
            self.node(node);
        }
        self.resources(configuration, resource_defaults);
        for tag in entries(configuration, "tags", &["tag"]) {
            self.tag(tag);
        }
        self.constraints(configuration);

        for element in entries(configuration, "fencing-topology", &["fencing-level"]) {
            match self.level(element) {
                Ok(level) => self.cluster.levels.push(level),
                Err(cause) => {
                    self.cluster.has_unreadable_level = true;
                    self.reject(
                        element,
                        cause,
                        "write `fencing` by hand for each host that has no `fencing` in the result",
                    );
                }
            }
        }

        self.skip_alerts_and_acls(configuration);
    }

    /// Reads the cluster's properties and the defaults for operations. Returns the defaults for resources.
    fn properties_and_defaults(&mut self, configuration: &'a Element) -> Pairs {
        self.cluster.properties = self.merge(entries(configuration, "crm_config", &["cluster_property_set"]));
        options::normalize_properties(&mut self.cluster.properties);

        let mut resource_defaults = self.merge(entries(configuration, "rsc_defaults", &["meta_attributes"]));
        options::report_unsupported_meta("resource defaults", &resource_defaults, self.report);
        self.cluster.operation_defaults =
            self.merge(entries(configuration, "op_defaults", &["meta_attributes"]));

        // Pacemaker 1 also has these defaults as properties.
        for (property, name, defaults) in [
            ("default-resource-stickiness", "resource-stickiness", &mut resource_defaults),
            ("default-action-timeout", "timeout", &mut self.cluster.operation_defaults),
        ] {
            if let Some(value) = self.cluster.properties.remove(property) {
                defaults.entry(name.to_owned()).or_insert(value);
            }
        }
        resource_defaults
    }

    /// Alerts and ACLs do not affect where resources run, so leaving them out is only a warning.
    fn skip_alerts_and_acls(&mut self, configuration: &Element) {
        for alert in entries(configuration, "alerts", &["alert"]) {
            alert.mark_all_read();
            self.report
                .warn(format!("alert {}: Pacemaker's alert agents are not called; use `notify`", alert.id()));
        }

        for acls in configuration.read_children(&["acls"]) {
            if !acls.read_children(&["acl_role", "acl_target", "acl_group", "acl_user"]).is_empty() {
                self.report
                    .warn("ACLs are not imported; access depends on the roles of certificates".to_owned());
            }
            acls.mark_all_read();
        }
    }

    /// Reports an element as a whole.
    fn reject(&mut self, element: &Element, cause: impl Display, fix: &str) {
        element.mark_all_read();
        self.report.error(format!("{}: {cause}; {fix}", element.label()));
    }

    /// Follows the `id-ref` of an element, if it has one.
    fn resolve(&mut self, element: &'a Element) -> Option<&'a Element> {
        let Some(id) = element.read("id-ref") else { return Some(element) };
        let target = self.index.get(&(element.name.as_str(), id)).copied();
        let target = target.filter(|target| target.peek("id-ref").is_none());
        if target.is_none() {
            self.reject(element, format!("id-ref {id} is not defined"), "import the complete CIB");
        }
        target
    }

    /// Reads and merges the attribute sets of `parent` whose element name is `name`.
    fn pairs(&mut self, parent: &'a Element, name: &str) -> Pairs {
        self.merge(parent.read_children(&[name]))
    }

    /// Merges attribute sets. The highest score wins, then the first set (`pcmk__cmp_nvpair_blocks`,
    /// Pacemaker 3.0).
    fn merge(&mut self, sets: Vec<&'a Element>) -> Pairs {
        let sets = self.sort_by_priority(sets);

        let mut pairs = Pairs::new();
        for pair in sets.into_iter().flat_map(|set| set.read_children(&["nvpair"])) {
            // A pair with an `id-ref` takes the value of the pair that it refers to. It also takes that
            // pair's name, unless it has a name of its own.
            let Some(source) = self.resolve(pair) else { continue };
            match (pair.read("name").or(source.read("name")), source.read("value")) {
                (None, _) => self.reject(pair, "it has no name", "correct it in the input"),
                // Pacemaker treats a missing value and `#default` as not set.
                (Some(_), None | Some("#default")) => {}
                (Some(name), Some(value)) => {
                    pairs.entry(name.to_owned()).or_insert_with(|| value.to_owned());
                }
            }
        }
        pairs
    }

    /// Returns the attribute sets that can be imported, with the highest priority first. Reports the others.
    fn sort_by_priority(&mut self, sets: Vec<&'a Element>) -> Vec<&'a Element> {
        let mut scored = Vec::new();
        for set in sets {
            let Some(set) = self.resolve(set) else { continue };
            if !set.read_children(&["rule"]).is_empty() {
                let cause =
                    "a rule limits its values to certain hosts or times, and such rules are not supported";
                self.reject(set, cause, "set one value by hand that is right on every host and at all times");
                continue;
            }
            match values::score(set.read("score").unwrap_or("0")) {
                Some(score) => scored.push((set, score)),
                None => self.reject(set, "its score is invalid", "correct it in the input"),
            }
        }

        scored.sort_by_key(|(set, score)| (set.id() != BOOTSTRAP_OPTIONS, -score));
        scored.into_iter().map(|(set, _)| set).collect()
    }

    fn node(&mut self, node: &'a Element) {
        let Some(name) = node.read("uname").filter(|name| self.cluster.node(name).is_none()) else {
            return self.reject(node, "its name is missing or repeated", "correct it in the input");
        };
        if let Some(kind) = node.read("type").filter(|kind| !["member", "normal"].contains(kind)) {
            let cause = format!("{name} is a node of type {kind}");
            return self.reject(
                node,
                &cause,
                "if it is a server, add it to `hosts` and to its groups by hand",
            );
        }

        skip_utilization(node);
        let attributes = self.pairs(node, "instance_attributes");
        options::report_if_standby_or_maintenance(name, &attributes, self.report);
        let id = node.peek("id").map(str::to_owned);
        self.cluster.nodes.push(Node { name: name.to_owned(), id, attributes });
    }

    fn tag(&mut self, tag: &'a Element) {
        // A tag may also name objects that are not resources. Constraints ignore those.
        let members = tag.read_children(&["obj_ref"]).into_iter().map(Element::id);
        let members = members.filter(|id| self.is_resource(id)).collect();
        self.references.insert(tag.id(), members);
    }

    /// Unlike a tag or a template, a resource refers only to itself.
    fn is_resource(&self, id: &str) -> bool {
        self.references.get(id).is_some_and(|ids| *ids == [id])
    }

    fn level(&self, level: &Element) -> Result<Level, Rejection> {
        let target =
            match (level.read("target"), level.read("target-pattern"), level.read("target-attribute")) {
                (Some(name), None, None) => {
                    let node =
                        self.cluster.node(name).ok_or_else(|| Rejection::UnknownNode(name.to_owned()))?;
                    Target::Node(node.name.clone())
                }
                (None, Some(pattern), None) => Target::Pattern(values::pattern(pattern)?),
                (None, None, Some(name)) => {
                    if !self.cluster.nodes.iter().any(|node| node.attributes.contains_key(name)) {
                        return Err(Rejection::UnknownNodeAttribute(name.to_owned()));
                    }
                    let value = level.read("target-value").ok_or(Rejection::Missing("target-value"))?;
                    Target::Attribute { name: name.to_owned(), value: value.to_owned() }
                }
                _ => return Err(Rejection::TargetCount),
            };

        let index =
            level.read("index").and_then(|index| index.parse().ok()).ok_or(Rejection::InvalidIndex)?;
        let devices = level.read("devices").ok_or(Rejection::Missing("devices"))?;
        Ok(Level { target, index, devices: devices.split(',').map(|id| id.trim().to_owned()).collect() })
    }

    /// Reads the transient node attributes, which can put a node in standby. The rest of the status section
    /// is history and is ignored.
    fn read_transient_attributes(&mut self, status: &Element) {
        for node in status.read_children(&["node_state"]) {
            let sets = entries(node, "transient_attributes", &["instance_attributes"]);
            let pairs = sets.into_iter().flat_map(|set| set.read_children(&["nvpair"]));
            let pairs =
                pairs.filter_map(|pair| Some((pair.read("name")?.into(), pair.read("value")?.into())));
            let attributes: Pairs = pairs.collect();
            options::report_if_standby_or_maintenance(
                node.read("uname").unwrap_or(node.id()),
                &attributes,
                self.report,
            );
            self.cluster.transient_attributes.extend(attributes.into_keys());
        }
        status.mark_all_read();
    }
}

/// Ignores the `<utilization>` of an element. Utilization has an effect only together with the property
/// `placement-strategy`, and the import reports that property.
fn skip_utilization(element: &Element) {
    element.read_children(&["utilization"]).into_iter().for_each(Element::mark_all_read);
}
