//! Reads location constraints and their rules (`pcmk_sched_location.c`, Pacemaker 3.0).

use super::super::cluster::Location;
use super::super::element::Element;
use super::super::rules::{Condition, Operator, Rule, RuleScore};
use super::super::values;
use super::Reader;
use super::constraints::score;

/// Prefixes of the constraints that `crm_resource --move` and `--ban` create.
const MANUAL_MOVES: [&str; 3] = ["cli-ban-", "cli-prefer-", "cli-standby-"];

impl<'a> Reader<'a> {
    pub(super) fn location(&mut self, constraint: &'a Element) -> Result<(), String> {
        let is_exclusive = match constraint.get("resource-discovery") {
            // These need no translation, because the manager probes a resource only on the hosts of its
            // group.
            None | Some("always" | "never") => false,
            Some("exclusive") => true,
            Some(other) => return Err(format!("resource-discovery={other} is invalid")),
        };
        let mut rules = Vec::new();
        if let Some(node) = constraint.get("node") {
            rules.push(Rule::for_node(node, score(constraint)?.ok_or("it has no score")?));
        }
        for rule in constraint.children(&["rule"]) {
            let Some(rule) = self.resolve(rule) else { continue };
            check_role(rule)?;
            let score = match rule.get("score-attribute") {
                Some(name) => RuleScore::Attribute(name.to_owned()),
                None => RuleScore::Fixed(score(rule)?.ok_or("its rule has no score")?),
            };
            rules.push(Rule { score, condition: condition(rule)? });
        }
        if rules.is_empty() {
            return Err("it has neither a node nor a rule".to_owned());
        }
        check_role(constraint)?;
        let place = constraint.place();
        for resource in self.located_resources(constraint)? {
            let locations =
                rules.iter().map(|rule| Location { place: place.clone(), rule: rule.clone(), is_exclusive });
            self.cluster.locations.entry(resource.to_owned()).or_default().extend(locations);
        }
        if MANUAL_MOVES.iter().any(|prefix| constraint.id().starts_with(prefix)) {
            self.report.warn(format!(
                "constraint {} is left over from a manual move, and is imported as permanent; \
                 to drop it, run `crm_resource --clear` and import again",
                constraint.id()
            ));
        }
        Ok(())
    }

    fn located_resources(&mut self, constraint: &'a Element) -> Result<Vec<&'a str>, String> {
        if let Some(id) = constraint.get("rsc") {
            return self.referenced(id);
        }
        if let Some(text) = constraint.get("rsc-pattern") {
            let inverted = text.strip_prefix('!');
            let pattern = values::pattern(inverted.unwrap_or(text))?;
            let matches = |id: &&str| pattern.is_match(id) == inverted.is_none();
            return Ok(self.top_level.iter().copied().filter(matches).collect());
        }
        let sets = self.sets(constraint)?;
        if sets.is_empty() {
            return Err("it names no resource".to_owned());
        }
        sets.iter().try_for_each(|set| check_role(set.element))?;
        Ok(sets.into_iter().flat_map(|set| set.members).collect())
    }
}

/// Rejects roles that cannot be imported. Pacemaker applies a location for the unpromoted role to every
/// started instance, so that role is accepted.
fn check_role(element: &Element) -> Result<(), String> {
    match element.get("role") {
        None | Some("Started" | "Unpromoted" | "Slave") => Ok(()),
        Some(role) => Err(format!("it applies to the role {role}, and resource roles are not supported")),
    }
}

fn condition(rule: &Element) -> Result<Condition, String> {
    let mut parts = Vec::new();
    for part in rule.children(&["expression", "date_expression", "rule"]) {
        parts.push(match part.name.as_str() {
            "expression" => expression(part)?,
            "rule" => {
                // Only the score of the outermost rule counts.
                part.get("score");
                condition(part)?
            }
            _ => {
                part.skip();
                Condition::Unsupported("the date or time".to_owned())
            }
        });
    }
    match rule.get("boolean-op") {
        _ if parts.is_empty() => Err("one of its rules has no expression".to_owned()),
        None | Some("and") => Ok(Condition::All(parts)),
        Some("or") => Ok(Condition::Any(parts)),
        Some(other) => Err(format!("boolean-op={other} is invalid")),
    }
}

fn expression(element: &Element) -> Result<Condition, String> {
    let attribute = element.get("attribute").ok_or("an expression has no attribute")?.to_owned();
    let value = element.get("value");
    let value_type = element.get("type");
    if element.get("value-source").is_some_and(|source| source != "literal") {
        element.skip();
        return Ok(Condition::Unsupported("a parameter of the resource".to_owned()));
    }
    let operator = match element.get("operation").unwrap_or_default() {
        "defined" => return Ok(Condition::Defined(attribute)),
        "not_defined" => return Ok(Condition::NotDefined(attribute)),
        other => Operator::parse(other).ok_or_else(|| format!("the operation {other:?} is invalid"))?,
    };
    let as_number = match value_type {
        None => !operator.is_equality(),
        Some("string") => false,
        Some("integer" | "number") => true,
        Some(other) => return Ok(Condition::Unsupported(format!("a comparison of type {other}"))),
    };
    let value = value.ok_or("an expression has no value")?.to_owned();
    Ok(Condition::Compare { attribute, operator, value, as_number })
}
