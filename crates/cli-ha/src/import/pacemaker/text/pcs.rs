//! Parses the output of `pcs config`. The layout differs between pcs 0.9 and 0.10 (RHEL 7 and 8), and 0.11
//! and 0.12 (RHEL 9 and 10). A line that fits none of them is an error.

use std::collections::BTreeSet;

use super::super::element::Element;
use super::pcs_lines::{Line, Token, Unparsed, tree};
use super::{Sections, fencing_level, nvpair, pcs_constraints};
use crate::import::report::Report;

/// Lines that stand for an empty section.
const PLACEHOLDERS: [&str; 3] = ["No alerts defined", "No defaults set", "No tags defined"];

struct Parser<'a> {
    sections: Sections,
    nodes: BTreeSet<String>,
    report: &'a mut Report,
}

pub(in super::super) fn parse(text: &str, report: &mut Report) -> Element {
    report.warn(
        "`pcs config` omits node attributes such as standby, and some other settings; prefer `cibadmin -Q`"
            .to_owned(),
    );
    let mut parser = Parser { sections: Sections::default(), nodes: BTreeSet::new(), report };
    for mut section in tree(text) {
        section.below.retain(|line| !PLACEHOLDERS.contains(&line.text.as_str()));
        if let Err(unparsed) = parser.section(&section) {
            parser.reject(&unparsed);
        }
    }
    parser.sections.into_configuration()
}

impl Parser<'_> {
    fn reject(&mut self, Unparsed(number): &Unparsed) {
        self.report
            .error(format!("line {number}: unknown syntax; import the output of `cibadmin -Q` instead"));
    }

    /// Adds a top-level line of the output, with the lines below it, to the configuration.
    fn section(&mut self, section: &Line) -> Result<(), Unparsed> {
        match section.before_colon() {
            "Cluster Name" if section.below.is_empty() => {
                // The lowest score lets a `cluster-name` in the properties take precedence.
                let name = nvpair("cluster-name", section.after_colon(), section.number);
                let set = section.element("cluster_property_set").with("score", "-INFINITY");
                self.sections.add("crm_config", set.with_children([name]));
            }
            "Cluster Properties" => {
                self.sections.add("crm_config", attribute_set(section, "cluster_property_set")?)
            }
            // These sections describe Corosync and are irrelevant.
            "Corosync Nodes" | "Quorum" | "UID/GID" => {}
            heading => match cib_section(heading) {
                Some(name) if section.after_colon().is_empty() => self.entries(name, section),
                _ => return Err(section.unparsed()),
            },
        }
        Ok(())
    }

    /// Adds the entries of a section, and reports those that cannot be parsed. `name` is the section of the
    /// CIB.
    fn entries(&mut self, name: &'static str, section: &Line) {
        for line in &section.below {
            match self.entry(name, section, line) {
                Ok(elements) => elements.into_iter().for_each(|element| self.sections.add(name, element)),
                Err(unparsed) => {
                    self.reject(&unparsed);

                    // Add an invalid level, so that no fencing is imported. Without that level, devices that
                    // must all succeed could be imported as alternatives.
                    if name == "fencing-topology" {
                        self.sections.add(name, line.element("fencing-level"));
                    }
                }
            }
        }
    }

    /// Parses one entry of a section. `name` is the section of the CIB.
    fn entry(&mut self, name: &str, section: &Line, line: &Line) -> Result<Vec<Element>, Unparsed> {
        Ok(match name {
            "nodes" => {
                let names: Vec<String> = line.joined().split_whitespace().map(str::to_owned).collect();
                self.nodes.extend(names.iter().cloned());
                names.iter().map(|name| line.element("node").with("uname", name)).collect()
            }
            "resources" => vec![resource(line)?],
            "fencing-topology" => self.levels(line)?,
            "constraints" => pcs_constraints::parse(section.before_colon(), line, self.report)?,
            "alerts" => vec![line.element("alert").with("id", first_word(line.after_colon()))],
            "tags" => {
                let text = line.joined();
                let members =
                    text.split_whitespace().skip(1).map(|id| line.element("obj_ref").with("id", id));
                vec![line.element("tag").with("id", first_word(&text)).with_children(members)]
            }
            _ if line.before_colon().starts_with("Meta Attrs") => {
                vec![attribute_set(line, "meta_attributes")?]
            }
            _ => vec![line.element("meta_attributes").with_children(nvpairs(line)?)],
        })
    }

    /// Parses `Target (node): oss1` with `Level 1: a b`, or the older `Target: oss1` with `Level 1 - a,b`.
    fn levels(&self, line: &Line) -> Result<Vec<Element>, Unparsed> {
        let target = line.after_colon();
        // In the output of older pcs versions, `Target` can be a node, an attribute or a pattern. Infer which
        // it is from the text.
        let attributes = match (line.before_colon(), target.split_once('=')) {
            ("Target (node)" | "Node", _) => vec![("target", target)],
            ("Target", _) if self.nodes.contains(target) => vec![("target", target)],
            ("Target (attribute)" | "Target", Some((name, value))) => {
                vec![("target-attribute", name), ("target-value", value)]
            }
            ("Target (regexp)" | "Target", _) => vec![("target-pattern", target)],
            _ => return Err(line.unparsed()),
        };

        let mut levels = Vec::new();
        for level in &line.below {
            let text = level.joined();
            let words: Vec<&str> =
                text.split([' ', ',', ':']).filter(|word| !["", "-"].contains(word)).collect();
            let ["Level", index, devices @ ..] = words.as_slice() else { return Err(level.unparsed()) };
            levels.push(fencing_level(index, &devices.join(","), &attributes, level.number));
        }
        if levels.is_empty() { Err(line.unparsed()) } else { Ok(levels) }
    }
}

/// Returns the section of the CIB for the entries below a heading.
fn cib_section(heading: &str) -> Option<&'static str> {
    Some(match heading {
        "Pacemaker Nodes" => "nodes",
        "Resources" | "Stonith Devices" => "resources",
        "Fencing Levels" => "fencing-topology",
        "Resources Defaults" => "rsc_defaults",
        "Operations Defaults" => "op_defaults",
        "Alerts" => "alerts",
        "Tags" => "tags",
        _ if heading.ends_with(" Constraints") => "constraints",
        _ => return None,
    })
}

fn first_word(text: &str) -> &str {
    text.split_whitespace().next().unwrap_or_default()
}

/// Parses `a=b c=d`, or the older `a: b`.
fn nvpairs(line: &Line) -> Result<Vec<Element>, Unparsed> {
    if let Some(name) = first_word(&line.text).strip_suffix(':').filter(|name| !name.contains('=')) {
        return Ok(vec![nvpair(name, &line.joined_after_colon(), line.number)]);
    }
    pairs_in(line, line.tokens(&line.joined())?)
}

fn pairs_in(line: &Line, tokens: Vec<Token>) -> Result<Vec<Element>, Unparsed> {
    let mut pairs = Vec::new();
    for token in tokens {
        match token {
            Token::Pair(name, value) => pairs.push(nvpair(&name, &value, line.number)),
            Token::Id(_) => {}
            Token::Word(_) => return Err(line.unparsed()),
        }
    }
    Ok(pairs)
}

/// Parses `Attributes: ID score=1` with pairs below it, or the older `Attributes: a=b`.
fn attribute_set(line: &Line, name: &str) -> Result<Element, Unparsed> {
    let mut set = line.element(name);
    let tokens = line.tokens(line.after_colon())?;
    if let Some(Token::Word(id)) = tokens.first() {
        set.set("id", id);
        if line.extract_attributes(line.after_colon(), &mut set)?.len() > 1 {
            return Err(line.unparsed());
        }
    } else {
        set = set.with_children(pairs_in(line, tokens)?);
    }

    for inner in &line.below {
        if inner.before_colon() == "Rule" || inner.text.starts_with("Rule (") {
            // An attribute set with a rule is reported as an error, so the rule need not be parsed.
            set.push(inner.element("rule"));
        } else {
            set = set.with_children(nvpairs(inner)?);
        }
    }
    Ok(set)
}

/// Converts a resource, group or clone, with the lines below it, to its CIB element. The content of a bundle
/// and of `Utilization` is not parsed.
fn resource(line: &Line) -> Result<Element, Unparsed> {
    let name = match line.before_colon() {
        "Resource" => "primitive",
        "Group" => "group",
        "Clone" => "clone",
        "Master" => "master",
        "Bundle" => return Ok(line.element("bundle").with("id", first_word(line.after_colon()))),
        _ => return Err(line.unparsed()),
    };

    // The line is like `Resource: ost0 (class=ocf provider=lustre type=Lustre)`.
    let id = first_word(line.after_colon());
    let mut element = line.element(name).with("id", id);
    line.set_only_attributes(&line.after_colon()[id.len()..], &mut element)?;

    for part in &line.below {
        element.push(match part.before_colon() {
            "Description" => continue,
            "Attributes" => attribute_set(part, "instance_attributes")?,
            "Meta Attrs" | "Meta Attributes" => attribute_set(part, "meta_attributes")?,
            "Utilization" => part.element("utilization"),
            "Operations" => operations(part)?,
            // Any other line must be a member of this group or clone.
            _ => resource(part)?,
        });
    }
    Ok(element)
}

/// Parses `monitor: ID` with settings below it, or the older `monitor interval=20s (ID)`, which starts on the
/// heading's line.
fn operations(heading: &Line) -> Result<Element, Unparsed> {
    let first = Some((heading, heading.after_colon().to_owned())).filter(|(_, text)| !text.is_empty());
    let mut operations = heading.element("operations");
    for (line, text) in first.into_iter().chain(heading.below.iter().map(|line| (line, line.joined()))) {
        let mut operation = line.element("op");
        match line.extract_attributes(&text, &mut operation)?.as_slice() {
            [name] => operation.set("name", name.trim_end_matches(':')),
            [name, _id] if name.ends_with(':') => operation.set("name", name.trim_end_matches(':')),
            _ => return Err(line.unparsed()),
        }
        operations.push(operation);
    }
    Ok(operations)
}
