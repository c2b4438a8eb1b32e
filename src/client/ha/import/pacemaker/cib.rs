//! The XML of `cibadmin -Q` (Pacemaker's schemas, `resources-3.*.rng`, `constraints-3.*.rng`).

use roxmltree::{Document, Node, ParsingOptions};

use super::{
    Cluster, Colocation, Container, Level, Location, Operation, Order, Pairs, Primitive, Rule, score,
};

/// Reads a CIB.
///
/// # Errors
/// When it is no XML, or another one.
pub(in super::super) fn cib(text: &str) -> Result<Cluster, String> {
    let options = ParsingOptions { nodes_limit: 2_000_000, ..ParsingOptions::default() };
    let document = Document::parse_with_options(text, options).map_err(|error| error.to_string())?;
    let root = document.root_element();
    if !root.has_tag_name("cib") && !root.has_tag_name("configuration") {
        return Err(format!("<{}> instead of Pacemaker's <cib>", root.tag_name().name()));
    }
    let section = |name: &'static str| root.descendants().find(move |node| node.has_tag_name(name));
    let parts = |name| section(name).into_iter().flat_map(|section| section.children());
    let settings = |name| section(name).map(pairs).unwrap_or_default();
    let mut cluster = Cluster {
        properties: settings("crm_config"),
        resource_defaults: settings("rsc_defaults"),
        operation_defaults: settings("op_defaults"),
        nodes: parts("nodes").filter_map(|node| node.attribute("uname").map(str::to_owned)).collect(),
        ..Cluster::default()
    };
    if let Some(resources) = section("resources") {
        self::resources(&mut cluster, resources);
    }
    for node in parts("constraints") {
        constraint(&mut cluster, node);
    }
    for level in parts("fencing-topology") {
        let get = |name| level.attribute(name).unwrap_or_default();
        if level.has_attribute("target") {
            let devices = get("devices").split(',').map(|device| device.trim().to_owned()).collect();
            cluster.levels.push(Level {
                node: get("target").into(),
                index: get("index").parse().unwrap_or(0),
                devices,
            });
        } else if level.is_element() {
            let which = [get("target-pattern"), get("target-attribute")].concat();
            cluster
                .others
                .push(format!("fencing level for nodes like {which}: only levels for named nodes are read"));
        }
    }
    for alert in parts("alerts").filter(Node::is_element) {
        let path = alert.attribute("path").unwrap_or_default();
        cluster.others.push(format!("alert {path}: Pacemaker's alert agents are not called"));
    }
    Ok(cluster)
}

/// All `<nvpair>` directly in the sets of an element.
fn pairs(node: Node<'_, '_>) -> Pairs {
    let sets = node.children().filter(|set| {
        set.tag_name().name().ends_with("_attributes") || set.has_tag_name("cluster_property_set")
    });
    let pairs = sets.flat_map(|set| set.children()).filter(|pair| pair.has_tag_name("nvpair"));
    pairs.filter_map(|pair| Some((pair.attribute("name")?.into(), pair.attribute("value")?.into()))).collect()
}

fn set(node: Node<'_, '_>, name: &str) -> Pairs {
    let sets = node.children().filter(|set| set.has_tag_name(name)).flat_map(|set| set.children());
    sets.filter_map(|pair| Some((pair.attribute("name")?.into(), pair.attribute("value")?.into()))).collect()
}

fn id(node: Node<'_, '_>) -> String {
    node.attribute("id").unwrap_or_default().to_owned()
}

fn resources(cluster: &mut Cluster, resources: Node<'_, '_>) {
    for node in resources.descendants() {
        let members = || {
            let inner = node.descendants().filter(|inner| inner.has_tag_name("primitive"));
            inner.map(id).collect::<Vec<_>>()
        };
        let container = || Container { id: id(node), members: members(), meta: set(node, "meta_attributes") };
        match node.tag_name().name() {
            "primitive" => {
                // What it has not itself is in its template.
                let template = node.attribute("template").and_then(|name| {
                    resources.children().find(|other| other.has_tag_name("template") && id(*other) == name)
                });
                cluster.primitives.push(primitive(node, template));
            }
            "group" => cluster.groups.push(container()),
            "clone" => cluster.clones.push(container()),
            "master" => cluster.clones.push(container().promotable()),
            "bundle" => cluster.others.push(format!("bundle {}: containers are not managed", id(node))),
            _ => {}
        }
    }
}

fn primitive(node: Node<'_, '_>, template: Option<Node<'_, '_>>) -> Primitive {
    let from = |name: &str| {
        let own = node.attribute(name).or_else(|| template?.attribute(name));
        own.unwrap_or_default().to_owned()
    };
    let pairs = |name: &str| {
        let mut pairs = template.map(|template| set(template, name)).unwrap_or_default();
        pairs.extend(set(node, name));
        pairs
    };
    let operations = |node: Node<'_, '_>| -> Vec<Operation> {
        let all =
            node.children().filter(|part| part.has_tag_name("operations")).flat_map(|part| part.children());
        let operation = |node: Node<'_, '_>| {
            let mut settings: Pairs = set(node, "instance_attributes");
            settings.extend(node.attributes().map(|pair| (pair.name().to_owned(), pair.value().to_owned())));
            Operation { name: node.attribute("name").unwrap_or_default().to_owned(), settings }
        };
        all.filter(|op| op.has_tag_name("op")).map(operation).collect()
    };
    let mut all = operations(node);
    all.extend(template.map(operations).unwrap_or_default());
    Primitive {
        id: id(node),
        class: from("class"),
        provider: from("provider"),
        kind: from("type"),
        parameters: pairs("instance_attributes"),
        meta: pairs("meta_attributes"),
        operations: all,
    }
}

fn constraint(cluster: &mut Cluster, node: Node<'_, '_>) {
    let get = |name| node.attribute(name).unwrap_or_default().to_owned();
    let sets: Vec<Vec<String>> = {
        let sets = node.children().filter(|set| set.has_tag_name("resource_set"));
        sets.map(|set| set.children().filter(|part| part.is_element()).map(id).collect()).collect()
    };
    let loose = node.children().any(|set| set.attribute("sequential") == Some("false"));
    match node.tag_name().name() {
        "rsc_location" if node.has_attribute("rsc") && node.has_attribute("node") => {
            let score = score(node.attribute("score"));
            cluster.locations.push(Location { resource: get("rsc"), node: get("node"), score });
        }
        "rsc_location" if node.has_attribute("rsc") => {
            let named = node.descendants().filter_map(|part| part.attribute("attribute"));
            cluster.rules.push(Rule { resource: get("rsc"), words: named.map(str::to_owned).collect() });
        }
        "rsc_location" => {
            let what = get("rsc-pattern");
            cluster.others.push(format!("location rule {} for {what}", id(node)));
        }
        "rsc_order" => {
            // `kind` has taken the place of `score`, where 0 made it optional.
            let optional = node.attribute("score").is_some_and(|text| score(Some(text)) == 0);
            let mandatory = node.attribute("kind").map_or(!optional, |kind| kind == "Mandatory");
            if sets.is_empty() {
                cluster.orders.push(Order { first: get("first"), then: get("then"), mandatory });
            } else {
                cluster.orders.extend(super::order::of_sets(&sets, loose, mandatory));
            }
        }
        "rsc_colocation" => {
            let score = score(node.attribute("score"));
            if sets.is_empty() {
                cluster.colocations.push(Colocation { resource: get("rsc"), with: get("with-rsc"), score });
            } else {
                cluster.colocations.extend(super::order::colocated_sets(&sets, score));
            }
        }
        "rsc_ticket" => cluster.others.push(format!("ticket constraint {}", id(node))),
        _ => {}
    }
}
