//! Parses the output of `crm configure show` (`cliformat.py` and `cibconfig.py`, crmsh 4.4). crmsh prints an
//! object as `xml ...` if its own syntax cannot express it. A statement that is not understood completely is
//! an error.

use std::collections::BTreeMap;

use super::super::element::Element;
use super::{Sections, Word, crm_constraints, fencing_level, nvpair, words};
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

/// The statements of the form `KEYWORD ID ...`. Each entry has the keyword, the section of the CIB, and the
/// element that the statement becomes.
const STATEMENTS_WITH_ID: [(&str, &str, &str); 17] = [
    ("primitive", "resources", "primitive"),
    ("rsc_template", "resources", "template"),
    ("group", "resources", "group"),
    ("clone", "resources", "clone"),
    ("ms", "resources", "master"),
    ("master", "resources", "master"),
    ("bundle", "resources", "bundle"),
    ("location", "constraints", "rsc_location"),
    ("order", "constraints", "rsc_order"),
    ("colocation", "constraints", "rsc_colocation"),
    ("rsc_ticket", "constraints", "rsc_ticket"),
    ("alert", "alerts", "alert"),
    ("role", "acls", "acl_role"),
    ("user", "acls", "acl_role"),
    ("acl_target", "acls", "acl_role"),
    ("acl_group", "acls", "acl_role"),
    ("tag", "tags", "tag"),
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
    /// Adds a statement to the configuration. Returns `None` if it is not understood.
    fn statement(&mut self, text: &str, line: usize) -> Option<()> {
        if let Some(xml) = text.strip_prefix("xml ") {
            return self.xml(Element::from_xml(xml.trim(), line).ok()?);
        }
        let words = words(text)?;
        let (keyword, words) = words.split_first()?;

        // These statements need not start with an id.
        let (section, element) = match keyword.text.as_str() {
            "node" => ("nodes", node(words, line)?),
            "property" => ("crm_config", named_set("cluster_property_set", words, line)?),
            "rsc_defaults" => ("rsc_defaults", named_set("meta_attributes", words, line)?),
            "op_defaults" => ("op_defaults", named_set("meta_attributes", words, line)?),
            "fencing_topology" => {
                for level in fencing_levels(words, line)? {
                    self.sections.add("fencing-topology", level);
                }
                return Some(());
            }
            keyword => return self.statement_with_id(keyword, words, line),
        };
        self.sections.add(section, element);
        Some(())
    }

    /// Adds a statement of the form `KEYWORD ID ...`.
    fn statement_with_id(&mut self, keyword: &str, words: &[Word], line: usize) -> Option<()> {
        let (id, words) = words.split_first()?;
        let (_, section, name) = STATEMENTS_WITH_ID.iter().find(|(known, ..)| *known == keyword)?;
        let element = Element::new(name, line).with("id", id.text.trim_end_matches(':'));

        let element = match *name {
            // A resource is added to its section later, when it is known whether a group or clone contains
            // it.
            "primitive" | "template" | "group" | "clone" | "master" => return self.resource(element, words),
            "rsc_location" => crm_constraints::location(element, words)?,
            "rsc_order" => crm_constraints::order(element, words)?,
            "rsc_colocation" => crm_constraints::colocation(element, words)?,
            "tag" => element
                .with_children(words.iter().map(|id| Element::new("obj_ref", line).with("id", &id.text))),
            // The other objects are not imported, and only their ids are reported.
            _ => element,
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

    // A resource leaves its slot when it moves into a container. Groups are filled first, because a clone
    // can contain a group.
    let mut slots: Vec<Option<Resource>> = resources.into_iter().map(Some).collect();
    fill_containers(&mut slots, &positions, &["group"], &["primitive"], report);
    fill_containers(&mut slots, &positions, &["clone", "master"], &["primitive", "group"], report);
    slots.into_iter().flatten().map(|resource| resource.element).collect()
}

/// Moves the members of each container of these kinds into it. `positions` has the slot of each id.
fn fill_containers(
    slots: &mut [Option<Resource>],
    positions: &BTreeMap<String, usize>,
    container_kinds: &[&str],
    member_kinds: &[&str],
    report: &mut Report,
) {
    for position in 0..slots.len() {
        let Some(mut container) = take_if_kind(&mut slots[position], container_kinds) else { continue };

        for id in &container.members {
            match positions.get(id).and_then(|member| take_if_kind(&mut slots[*member], member_kinds)) {
                Some(member) => container.element.push(member.element),
                None => report.error(format!(
                    "{}: its member {id} is missing; import the output of `cibadmin -Q` instead",
                    container.element.label()
                )),
            }
        }
        slots[position] = Some(container);
    }
}

fn take_if_kind(slot: &mut Option<Resource>, kinds: &[&str]) -> Option<Resource> {
    slot.take_if(|resource| kinds.contains(&resource.element.name.as_str()))
}

fn element_name_of_keyword(word: &Word) -> Option<&'static str> {
    CLAUSES.iter().find(|(keyword, _)| word.is(keyword)).map(|(_, name)| *name)
}

/// Adds the clauses of a node or resource to its element. Returns the plain words before the first clause.
/// Returns `None` if a clause is not understood.
fn clauses(element: &mut Element, words: &[Word]) -> Option<Vec<String>> {
    let line = element.line;
    let first_clause = words.iter().take_while(|word| element_name_of_keyword(word).is_none()).count();
    let (head, rest) = words.split_at(first_clause);

    // Before the first clause, `name=value` and `$name=value` are attributes of the element itself.
    let mut plain_words = Vec::new();
    for word in head {
        match word.pair() {
            Some((name, value)) => element.set(name.trim_start_matches('$'), value),
            None => plain_words.push(word.text.clone()),
        }
    }

    // Each clause runs from its keyword to the next keyword. `op_meta` and `op_params` belong to the
    // preceding `op`.
    let mut operation_list = Element::new("operations", line);
    let mut operations: Vec<Element> = Vec::new();
    for clause in rest.chunk_by(|_, next| element_name_of_keyword(next).is_none()) {
        let (keyword, words) = clause.split_first()?;
        let name = element_name_of_keyword(keyword)?;
        match keyword.text.as_str() {
            "operations" => set_attributes(&mut operation_list, words)?,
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

    // A list without operations matters only if it has an id, or refers to another list.
    if !operations.is_empty()
        || operation_list.peek("id-ref").is_some()
        || operation_list.peek("id").is_some()
    {
        element.push(operation_list.with_children(operations));
    }
    Some(plain_words)
}

/// Sets `name=value` and `$name=value` as attributes.
fn set_attributes(element: &mut Element, words: &[Word]) -> Option<()> {
    for word in words {
        let (name, value) = word.pair()?;
        element.set(name.trim_start_matches('$'), value);
    }
    Some(())
}

/// Parses `[$id=ID | $id-ref=ID] [SCORE:] [rule ...] PAIR...`, where a pair is `name=value`, `$ID:name=value`
/// or `@ID[:name]`.
fn attribute_set(mut set: Element, words: &[Word]) -> Option<Element> {
    let line = set.line;
    for word in words {
        // An attribute set with a rule is reported as an error, so the remaining words need not be parsed.
        if word.is("rule") {
            set.push(Element::new("rule", line));
            break;
        }

        match (word.pair(), word.text.strip_prefix('@')) {
            (Some((name @ ("$id" | "$id-ref"), value)), _) => set.set(&name[1..], value),
            (Some((name, value)), _) => set.push(pair_with_optional_id(name, value, line)?),
            (None, Some(reference)) => set.push(pair_reference(reference, line)),
            (None, None) => set.set("score", crm_constraints::score(word)?),
        }
    }
    Some(set)
}

/// Parses a pair whose left side is `name` or `$ID:name`.
fn pair_with_optional_id(left: &str, value: &str, line: usize) -> Option<Element> {
    let Some(id_and_name) = left.strip_prefix('$') else { return Some(nvpair(left, value, line)) };
    let (id, name) = id_and_name.split_once(':')?;
    Some(nvpair(name, value, line).with("id", id))
}

/// Parses the `ID[:name]` after an `@`, which refers to the value of another pair.
fn pair_reference(text: &str, line: usize) -> Element {
    let pair = Element::new("nvpair", line);
    match text.split_once(':') {
        Some((id, name)) => pair.with("id-ref", id).with("name", name),
        None => pair.with("id-ref", text),
    }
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

/// Parses `[NODE: | pattern:REGEX | attr:NAME=VALUE] DEVICE[,DEVICE]...`, repeated. Returns one element per
/// level, or `None` if an `attr:` has no `=`. Each word of devices is one level.
fn fencing_levels(words: &[Word], line: usize) -> Option<Vec<Element>> {
    // Levels without a target are for all nodes.
    let mut target_attributes = vec![("target-pattern", ".*")];
    let mut index = 0_usize;

    // A word that selects nodes applies to all following levels, and restarts their numbering.
    let mut levels = Vec::new();
    for Word { text, .. } in words {
        if let Some(pattern) = text.strip_prefix("pattern:").filter(|pattern| !pattern.is_empty()) {
            target_attributes = vec![("target-pattern", pattern)];
            index = 0;
        } else if let Some(node) = text.strip_suffix(':') {
            target_attributes = vec![("target", node)];
            index = 0;
        } else if let Some(attribute) = text.strip_prefix("attr:") {
            let (name, value) = attribute.split_once('=')?;
            target_attributes = vec![("target-attribute", name), ("target-value", value)];
            index = 0;
        } else {
            index += 1;
            levels.push(fencing_level(&index.to_string(), text, &target_attributes, line));
        }
    }
    Some(levels)
}
