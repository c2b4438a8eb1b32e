//! Parses the output of `crm configure show` (`cliformat.py` and `cibconfig.py`, crmsh 4.4). crmsh prints an object as
//! `xml ...` if its own syntax cannot express it. A statement that is not understood completely is an error.

use std::collections::BTreeMap;

use super::super::element::Element;
use super::{Sections, Word, crm_constraints, nvpair, words};
use crate::import::report::Report;

/// Keywords that start a clause of a node or resource, with the element that the clause becomes.
const CLAUSES: [(&str, &str); 8] = [
    ("attributes", "instance_attributes"),
    ("meta", "meta_attributes"),
    ("op", "op"),
    ("op_meta", "meta_attributes"),
    ("op_params", "instance_attributes"),
    ("operations", "operations"),
    ("params", "instance_attributes"),
    ("utilization", "utilization"),
];

/// A resource, and the ids of the resources inside it. crmsh prints those as separate statements.
struct Resource {
    element: Element,
    members: Vec<String>,
}

#[derive(Default)]
struct Parser {
    sections: Sections,
    resources: Vec<Resource>,
}

pub(in super::super) fn parse(text: &str, report: &mut Report) -> Element {
    let mut parser = Parser::default();
    for (line, statement) in statements(text) {
        if parser.statement(&statement, line).is_some() {
            continue;
        }
        report.error(format!("line {line}: unknown syntax; import the output of `cibadmin -Q` instead"));
        if statement.contains("fencing_topology") || statement.contains("<fencing-topology") {
            // Add an invalid level, so that no fencing is imported. Without a topology, devices that must all
            // succeed would be imported as alternatives.
            parser.sections.add("fencing-topology", Element::new("fencing-level", line));
        }
    }
    for resource in nest(parser.resources, report) {
        parser.sections.add("resources", resource);
    }
    parser.sections.into_configuration()
}

/// Joins continued lines, and drops comments. Returns each statement with the number of its first line.
fn statements(text: &str) -> Vec<(usize, String)> {
    let mut statements: Vec<(usize, String)> = Vec::new();
    let mut is_continued = false;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        let content = line.strip_suffix('\\').unwrap_or(line);
        match statements.last_mut() {
            Some((_, statement)) if is_continued => statement.extend([" ", content]),
            _ if line.is_empty() || line.starts_with('#') => continue,
            _ => statements.push((number, content.to_owned())),
        }
        is_continued = line.ends_with('\\');
    }
    statements
}

impl Parser {
    fn statement(&mut self, text: &str, line: usize) -> Option<()> {
        if let Some(xml) = text.strip_prefix("xml ") {
            return self.xml(Element::from_xml(xml.trim(), line).ok()?);
        }
        let words = words(text)?;
        let (keyword, words) = words.split_first()?;
        let named =
            |name: &str| Some(Element::new(name, line).with("id", words.first()?.text.trim_end_matches(':')));
        let (section, element) = match keyword.text.as_str() {
            "primitive" => return self.resource(named("primitive")?, &words[1..]),
            "rsc_template" => return self.resource(named("template")?, &words[1..]),
            name @ ("group" | "clone") => return self.resource(named(name)?, &words[1..]),
            "ms" | "master" => return self.resource(named("master")?, &words[1..]),
            "bundle" => ("resources", named("bundle")?),
            "node" => ("nodes", node(words, line)?),
            "location" => ("constraints", crm_constraints::location(named("rsc_location")?, &words[1..])?),
            "order" => ("constraints", crm_constraints::order(named("rsc_order")?, &words[1..])?),
            "colocation" => {
                ("constraints", crm_constraints::colocation(named("rsc_colocation")?, &words[1..])?)
            }
            "rsc_ticket" => ("constraints", named("rsc_ticket")?),
            "property" => ("crm_config", named_set("cluster_property_set", words, line)?),
            "rsc_defaults" => ("rsc_defaults", named_set("meta_attributes", words, line)?),
            "op_defaults" => ("op_defaults", named_set("meta_attributes", words, line)?),
            "alert" => ("alerts", named("alert")?),
            "role" | "user" | "acl_target" | "acl_group" => ("acls", named("acl_role")?),
            "tag" => {
                let members =
                    words.iter().skip(1).map(|id| Element::new("obj_ref", line).with("id", &id.text));
                ("tags", named("tag")?.with_children(members))
            }
            "fencing_topology" => {
                levels(words, line)?
                    .into_iter()
                    .for_each(|level| self.sections.add("fencing-topology", level));
                return Some(());
            }
            _ => return None,
        };
        self.sections.add(section, element);
        Some(())
    }

    fn xml(&mut self, element: Element) -> Option<()> {
        let section = match element.name.as_str() {
            "primitive" | "template" => {
                self.resources.push(Resource { element, members: Vec::new() });
                return Some(());
            }
            "rsc_location" | "rsc_order" | "rsc_colocation" | "rsc_ticket" => "constraints",
            "node" => "nodes",
            "cluster_property_set" => "crm_config",
            _ => return None,
        };
        self.sections.add(section, element);
        Some(())
    }

    fn resource(&mut self, mut element: Element, words: &[Word]) -> Option<()> {
        let mut members = clauses(&mut element, words)?;
        if ["primitive", "template"].contains(&element.name.as_str()) {
            let [agent] = std::mem::take(&mut members).try_into().ok()?;
            set_agent(&mut element, &agent)?;
        }
        self.resources.push(Resource { element, members });
        Some(())
    }
}

/// Parses `@TEMPLATE`, `ocf:PROVIDER:TYPE`, `CLASS:TYPE`, or `TYPE` for an agent of `ocf:heartbeat`.
fn set_agent(element: &mut Element, agent: &str) -> Option<()> {
    if let Some(template) = agent.strip_prefix('@') {
        element.set("template", template);
        return Some(());
    }
    let (class, provider, kind) = match agent.split_once(':') {
        None => ("ocf", "heartbeat", agent),
        Some(("ocf", rest)) => rest.split_once(':').map(|(provider, kind)| ("ocf", provider, kind))?,
        Some((class, kind)) => (class, "", kind),
    };
    for (name, value) in [("class", class), ("provider", provider), ("type", kind)] {
        element.set(name, value);
    }
    Some(())
}

/// Moves primitives into their groups, and primitives and groups into their clones.
fn nest(resources: Vec<Resource>, report: &mut Report) -> Vec<Element> {
    let positions: BTreeMap<String, usize> =
        resources.iter().enumerate().map(|(position, one)| (one.element.id().to_owned(), position)).collect();
    let mut slots: Vec<Option<Resource>> = resources.into_iter().map(Some).collect();
    for (outer, inner) in
        [(&["group"][..], &["primitive"][..]), (&["clone", "master"], &["primitive", "group"])]
    {
        for position in 0..slots.len() {
            let is_outer = |resource: &mut Resource| outer.contains(&resource.element.name.as_str());
            let Some(mut container) = slots[position].take_if(is_outer) else { continue };
            for id in &container.members {
                let is_inner = |resource: &mut Resource| inner.contains(&resource.element.name.as_str());
                match positions.get(id).and_then(|member| slots[*member].take_if(is_inner)) {
                    Some(member) => container.element.push(member.element),
                    None => report.error(format!(
                        "{}: its member {id} is missing; import the output of `cibadmin -Q` instead",
                        container.element.place()
                    )),
                }
            }
            slots[position] = Some(container);
        }
    }
    slots.into_iter().flatten().map(|resource| resource.element).collect()
}

fn clause_element(word: &Word) -> Option<&'static str> {
    CLAUSES.iter().find(|(keyword, _)| word.is(keyword)).map(|(_, name)| *name)
}

/// Adds the clauses of a node or resource to its element. Returns the plain words before the first clause.
fn clauses(element: &mut Element, words: &[Word]) -> Option<Vec<String>> {
    let line = element.line;
    let (head, rest) = words.split_at(words.iter().take_while(|word| clause_element(word).is_none()).count());
    let mut plain = Vec::new();
    for word in head {
        match word.pair() {
            Some((name, value)) => element.set(name.trim_start_matches('$'), value),
            None => plain.push(word.text.clone()),
        }
    }
    let mut list = Element::new("operations", line);
    let mut operations: Vec<Element> = Vec::new();
    for clause in rest.chunk_by(|_, next| clause_element(next).is_none()) {
        let (keyword, words) = clause.split_first()?;
        let name = clause_element(keyword)?;
        match keyword.text.as_str() {
            "operations" => set_attributes(&mut list, words)?,
            "op" => {
                let (action, settings) = words.split_first()?;
                let mut operation = Element::new(name, line).with("name", &action.text);
                set_attributes(&mut operation, settings)?;
                operations.push(operation);
            }
            "op_meta" | "op_params" => {
                operations.last_mut()?.push(attribute_set(Element::new(name, line), words)?)
            }
            _ => element.push(attribute_set(Element::new(name, line), words)?),
        }
    }
    if !operations.is_empty() || list.peek("id-ref").is_some() || list.peek("id").is_some() {
        element.push(list.with_children(operations));
    }
    Some(plain)
}

/// Sets `name=value` and `$name=value` as attributes.
fn set_attributes(element: &mut Element, words: &[Word]) -> Option<()> {
    for word in words {
        let (name, value) = word.pair()?;
        element.set(name.trim_start_matches('$'), value);
    }
    Some(())
}

/// Parses `[$id=ID | $id-ref=ID] [SCORE:] [rule ...] PAIR...`, where a pair is `name=value`, `$ID:name=value` or `@ID[:name]`.
fn attribute_set(mut set: Element, words: &[Word]) -> Option<Element> {
    let line = set.line;
    for word in words {
        if word.is("rule") {
            // An attribute set with a rule is reported as an error, so the remaining words need not be
            // parsed.
            set.push(Element::new("rule", line));
            break;
        }
        match (word.pair(), word.text.strip_prefix('@')) {
            (Some((name @ ("$id" | "$id-ref"), value)), _) => set.set(&name[1..], value),
            (Some((name, value)), _) => set.push(match name.strip_prefix('$') {
                Some(rest) => {
                    rest.split_once(':').map(|(id, name)| nvpair(name, value, line).with("id", id))?
                }
                None => nvpair(name, value, line),
            }),
            (None, Some(reference)) => set.push(match reference.split_once(':') {
                Some((id, name)) => Element::new("nvpair", line).with("id-ref", id).with("name", name),
                None => Element::new("nvpair", line).with("id-ref", reference),
            }),
            (None, None) => set.set("score", crm_constraints::score(word)?),
        }
    }
    Some(set)
}

/// Parses `[ID:] PAIR...` after `property`, `rsc_defaults` or `op_defaults`.
fn named_set(name: &str, words: &[Word], line: usize) -> Option<Element> {
    let set = Element::new(name, line);
    match words.first().filter(|word| word.pair().is_none()).and_then(|word| word.text.strip_suffix(':')) {
        Some(id) => attribute_set(set.with("id", id), &words[1..]),
        None => attribute_set(set, words),
    }
}

/// Parses `[ID:] NAME[:TYPE] CLAUSE...`.
fn node(words: &[Word], line: usize) -> Option<Element> {
    let mut node = Element::new("node", line);
    let head = clauses(&mut node, words)?;
    let name = match head.as_slice() {
        [name] => name,
        [id, name] => {
            node.set("id", id.strip_suffix(':')?);
            name
        }
        _ => return None,
    };
    Some(match name.split_once(':') {
        Some((name, kind)) => node.with("uname", name).with("type", kind),
        None => node.with("uname", name),
    })
}

/// Parses `[NODE: | pattern:REGEX | attr:NAME=VALUE] DEVICE[,DEVICE]...`, repeated. Levels without a target are for all nodes.
fn levels(words: &[Word], line: usize) -> Option<Vec<Element>> {
    let mut levels = Vec::new();
    let mut target = vec![("target-pattern", ".*")];
    let mut index = 0_usize;
    for Word { text, .. } in words {
        target = if let Some(pattern) = text.strip_prefix("pattern:").filter(|pattern| !pattern.is_empty()) {
            vec![("target-pattern", pattern)]
        } else if let Some(node) = text.strip_suffix(':') {
            vec![("target", node)]
        } else if let Some(attribute) = text.strip_prefix("attr:") {
            attribute
                .split_once('=')
                .map(|(name, value)| vec![("target-attribute", name), ("target-value", value)])?
        } else {
            index += 1;
            let mut level =
                Element::new("fencing-level", line).with("index", &index.to_string()).with("devices", text);
            target.iter().for_each(|(name, value)| level.set(name, value));
            levels.push(level);
            continue;
        };
        index = 0;
    }
    Some(levels)
}
