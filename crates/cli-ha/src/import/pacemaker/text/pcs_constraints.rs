//! Parses the constraints in the output of `pcs config`. Since version 0.11.6, pcs prints them as sentences.

use super::super::element::Element;
use super::pcs_lines::{Line, Token, Unparsed};
use super::{expression, resource_ref};
use crate::import::report::Report;

/// Parses one entry below a heading such as `Location Constraints`.
pub(super) fn parse(heading: &str, line: &Line, report: &mut Report) -> Result<Vec<Element>, Unparsed> {
    let name = match heading.split(' ').next() {
        Some("Location") => "rsc_location",
        Some("Order" | "Ordering") => "rsc_order",
        Some("Colocation") => "rsc_colocation",
        Some("Ticket") => return Ok(vec![line.element("rsc_ticket")]),
        _ => return Err(line.unparsed()),
    };
    match (name, line.before_colon()) {
        (_, "Resource Sets") => line.below.iter().map(|line| inline_sets(name, line)).collect(),
        (_, "Set Constraint") => Ok(nested_sets(name, line, report)?.into_iter().collect()),
        ("rsc_location", "Resource") => locations_of(line, "rsc"),
        ("rsc_location", "Resource pattern") => locations_of(line, "rsc-pattern"),
        ("rsc_location", _) => Ok(vec![location_sentence(line)?]),
        ("rsc_order", _) => {
            Ok(vec![pair(name, line, "then", [("first", "first-action"), ("then", "then-action")])?])
        }
        _ => Ok(vec![pair(name, line, "with", [("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")])?]),
    }
}

fn as_strs(words: &[String]) -> Vec<&str> {
    words.iter().map(String::as_str).collect()
}

/// Parses `start resource 'a' then start resource 'b'` or `a with b`. `sides` names the attributes for the
/// resource and for its action or role.
fn pair(name: &str, line: &Line, separator: &str, sides: [(&str, &str); 2]) -> Result<Element, Unparsed> {
    let mut element = line.element(name);
    let words = line.extract_attributes(&line.joined(), &mut element)?;
    let words = as_strs(&words);
    let parts: Vec<&[&str]> = words.split(|word| *word == separator).collect();
    if parts.len() != sides.len() {
        return Err(line.unparsed());
    }
    for (part, (resource, qualifier)) in parts.into_iter().zip(sides) {
        match *part {
            [id] | ["resource", id] => element.set(resource, id),
            [prefix, id] | [prefix, "resource", id] => {
                element.set(resource, id);
                element.set(qualifier, prefix);
            }
            _ => return Err(line.unparsed()),
        }
    }
    Ok(element)
}

/// Parses `[ROLE] resource [pattern] 'a' [prefers|avoids node 'b' with score 1]` and the options and rules
/// below it.
fn location_sentence(line: &Line) -> Result<Element, Unparsed> {
    // pcs wraps a long sentence over several lines. Join the nested lines to the sentence, except for the
    // `Rules` section.
    let mut element = line.element("rsc_location");
    let mut text = line.text.clone();
    for part in &line.below {
        if part.before_colon() == "Rules" {
            element = element.with_children(rules(part)?);
        } else {
            text = text + " " + &part.joined();
        }
    }

    // Remove the optional words before the id: the role, `resource` and `pattern`.
    let words = line.extract_attributes(&text, &mut element)?;
    let words = as_strs(&words);
    let after_resource = match words.as_slice() {
        ["resource", rest @ ..] => rest,
        [role, "resource", rest @ ..] => {
            element.set("role", role);
            rest
        }
        _ => return Err(line.unparsed()),
    };

    // A resource may also be named `pattern`. Only the quotes in the original line tell the two apart.
    let (attribute, from_id) = match after_resource {
        ["pattern", rest @ ..] if line.text.contains("resource pattern '") => ("rsc-pattern", rest),
        _ => ("rsc", after_resource),
    };

    match *from_id {
        [id] => Ok(element.with(attribute, id)),
        [id, verb @ ("prefers" | "avoids"), "node", node, "with", "score", score] => {
            let sign = if verb == "avoids" { "-" } else { "" };
            Ok(element.with(attribute, id).with("node", node).with("score", &format!("{sign}{score}")))
        }
        _ => Err(line.unparsed()),
    }
}

/// Parses the older `Resource: a` with `Enabled on:`, `Disabled on:` and `Constraint:` below it.
fn locations_of(resource: &Line, attribute: &str) -> Result<Vec<Element>, Unparsed> {
    let mut locations = Vec::new();
    for part in &resource.below {
        match part.before_colon() {
            "Constraint" | "Constraint (expired)" => {
                let location = part.element("rsc_location").with(attribute, resource.after_colon());
                locations.push(with_options(location.with_children(rules(part)?), part, "id")?);
            }
            "Enabled on" | "Disabled on" => {
                // pcs 0.9 prints the node on the same line, and 0.10 prints `Node:` lines below.
                let same_line = if part.after_colon().is_empty() { None } else { Some(part) };
                for line in same_line.into_iter().chain(&part.below) {
                    let location = line.element("rsc_location").with(attribute, resource.after_colon());
                    locations.push(with_options(location, line, "node")?);
                }
            }
            _ => return Err(part.unparsed()),
        }
    }
    Ok(locations)
}

/// Adds the options of a line to an element. The line's only plain word becomes the attribute `name`.
fn with_options(mut element: Element, line: &Line, name: &str) -> Result<Element, Unparsed> {
    let words = line.extract_attributes(line.after_colon(), &mut element)?;
    let [word] = words.as_slice() else { return Err(line.unparsed()) };
    Ok(element.with(name, word))
}

/// Parses the rules and expressions below a line.
fn rules(parent: &Line) -> Result<Vec<Element>, Unparsed> {
    parent.below.iter().map(rule_or_expression).collect()
}

fn rule_or_expression(line: &Line) -> Result<Element, Unparsed> {
    // A remark in parentheses may follow the keyword, as in `Rule (expired):`.
    match line.before_colon().split(" (").next() {
        Some("Rule") => {
            let mut rule = line.element("rule");
            line.set_only_attributes(line.after_colon(), &mut rule)?;
            Ok(rule.with_children(rules(line)?))
        }
        Some("Expression") if line.below.iter().any(|inner| inner.before_colon() == "Date Spec") => {
            Ok(line.element("date_expression"))
        }
        Some("Expression") => {
            expression(&as_strs(&words_without_id(line)?), line.number).ok_or(line.unparsed())
        }
        _ => Err(line.unparsed()),
    }
}

fn words_without_id(line: &Line) -> Result<Vec<String>, Unparsed> {
    let mut words = Vec::new();
    for token in line.tokens(&line.joined_after_colon())? {
        match token {
            Token::Word(word) => words.push(word),
            Token::Pair(name, value) => words.push(format!("{name}={value}")),
            Token::Id(_) => {}
        }
    }
    Ok(words)
}

/// Parses the older `set a b sequential=false set c setoptions kind=Optional`.
fn inline_sets(name: &str, line: &Line) -> Result<Element, Unparsed> {
    let mut constraint = line.element(name);
    let mut sets: Vec<Element> = Vec::new();
    let text = line.joined();
    let (members, options) = text.split_once(" setoptions").unwrap_or((&text, ""));
    line.set_only_attributes(options, &mut constraint)?;
    for token in line.tokens(members)? {
        if matches!(&token, Token::Word(word) if word == "set") {
            sets.push(line.element("resource_set"));
            continue;
        }
        let set = sets.last_mut().ok_or(line.unparsed())?;
        if let Some(id) = token.extract_attributes(set) {
            set.push(resource_ref(&id, line.number));
        }
    }
    Ok(constraint.with_children(sets))
}

/// Parses `Set Constraint:` with `Resource Set:` lines below it. Returns `None` if the order of the members
/// is uncertain.
///
/// pcs 0.11.6 to 0.12.2 sort the members by name (`format_list` in `pcs/cli/constraint/output/set.py`), and
/// the output does not show the version. Only members that are not sorted are certainly in their real order.
fn nested_sets(name: &str, line: &Line, report: &mut Report) -> Result<Option<Element>, Unparsed> {
    let mut constraint = line.element(name).with("id", line.after_colon());
    let mut set_count = 0;
    let mut may_be_reordered = false;
    for part in &line.below {
        // The other lines have the options of the constraint.
        if part.before_colon() != "Resource Set" {
            part.set_only_attributes(&part.joined(), &mut constraint)?;
            continue;
        }

        let (set, members) = nested_set(part)?;
        let is_sequential = !matches!(set.peek("sequential"), Some("0" | "false"));
        may_be_reordered |= is_sequential && members.len() > 1 && members.is_sorted();
        set_count += 1;
        constraint.push(set.with_children(members.iter().map(|id| resource_ref(id, part.number))));
    }

    // A wrong order of the members would change the meaning, so such a constraint is left out.
    if may_be_reordered && depends_on_member_order(&constraint, set_count) {
        report.error(format!(
            "{}: pcs prints the members of a set sorted by name, so their order is unknown; import the \
             output of `cibadmin -Q` instead",
            constraint.label()
        ));
        return Ok(None);
    }
    Ok(Some(constraint))
}

/// Parses a `Resource Set:` into an element with its options, and the ids of its members.
fn nested_set(heading: &Line) -> Result<(Element, Vec<String>), Unparsed> {
    let mut set = heading.element("resource_set");
    let mut members = Vec::new();
    for line in &heading.below {
        if line.before_colon() == "Resources" {
            members.extend(
                line.joined_after_colon().split(',').map(|id| id.trim().trim_matches('\'').to_owned()),
            );
        } else {
            line.set_only_attributes(&line.joined(), &mut set)?;
        }
    }
    Ok((set, members))
}

fn depends_on_member_order(constraint: &Element, set_count: usize) -> bool {
    match constraint.name.as_str() {
        "rsc_order" => constraint.peek("kind") != Some("Serialize"),
        // A negative colocation keeps only the first and the last member of a set apart from the neighboring
        // sets, so the order of the members matters.
        "rsc_colocation" => {
            set_count > 1 && constraint.peek("score").is_some_and(|score| score.starts_with('-'))
        }
        _ => false,
    }
}
