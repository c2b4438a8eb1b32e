//! Reads location constraints and their rules (`pcmk_sched_location.c`, Pacemaker 3.0).
//!
//! `Element::read` and `Element::ignore` mark an attribute as handled. Any attribute without that mark is
//! later reported as unsupported.

use super::super::cluster::Location;
use super::super::element::Element;
use super::super::error::Rejection;
use super::super::rules::{Condition, Operator, Rule, RuleScore};
use super::super::values;
use super::Reader;
use super::constraints::score;

/// Prefixes of the constraints that `crm_resource --move` and `--ban` create.
const MANUAL_MOVE_ID_PREFIXES: [&str; 3] = ["cli-ban-", "cli-prefer-", "cli-standby-"];

impl<'a> Reader<'a> {
    /// Reads a location constraint, and adds each of its rules to each resource that it applies to. The rules
    /// are evaluated later.
    pub(super) fn read_location(&mut self, constraint: &'a Element) -> Result<(), Rejection> {
        let is_exclusive = match constraint.read("resource-discovery") {
            // These need no translation, because the manager probes a resource only on the hosts of its
            // group.
            None | Some("always" | "never") => false,
            // The resource may then run only on the nodes that such a constraint matches.
            Some("exclusive") => true,
            Some(other) => return Err(Rejection::invalid_attribute("resource-discovery", other)),
        };
        let rules = self.read_rules(constraint)?;
        check_role(constraint)?;

        let label = constraint.label();
        for resource in self.constrained_resources(constraint)? {
            let locations =
                rules.iter().map(|rule| Location { label: label.clone(), rule: rule.clone(), is_exclusive });
            self.cluster.locations.entry(resource.to_owned()).or_default().extend(locations);
        }

        if MANUAL_MOVE_ID_PREFIXES.iter().any(|prefix| constraint.id().starts_with(prefix)) {
            self.report.warn(format!(
                "constraint {} is left over from a manual move, and is imported as permanent; to drop it, \
                 run `crm_resource --clear` and import again",
                constraint.id()
            ));
        }
        Ok(())
    }

    /// Returns the rules of a location constraint. Its attribute `node` becomes a rule too.
    fn read_rules(&mut self, constraint: &'a Element) -> Result<Vec<Rule>, Rejection> {
        let mut rules = Vec::new();
        if let Some(node) = constraint.read("node") {
            rules.push(Rule::for_node(node, score(constraint)?.ok_or(Rejection::Missing("score"))?));
        }

        for rule in constraint.read_children(&["rule"]) {
            let Some(rule) = self.resolve(rule) else { continue };
            check_role(rule)?;
            let score = match rule.read("score-attribute") {
                Some(name) => RuleScore::Attribute(name.to_owned()),
                None => RuleScore::Fixed(score(rule)?.ok_or(Rejection::RuleWithoutScore)?),
            };
            rules.push(Rule { score, condition: condition(rule)? });
        }

        if rules.is_empty() { Err(Rejection::NoNodeOrRule) } else { Ok(rules) }
    }

    fn constrained_resources(&mut self, constraint: &'a Element) -> Result<Vec<&'a str>, Rejection> {
        if let Some(id) = constraint.read("rsc") {
            return self.referenced(id);
        }

        // A leading `!` selects the resources that do not match.
        if let Some(text) = constraint.read("rsc-pattern") {
            let inverted = text.strip_prefix('!');
            let pattern = values::pattern(inverted.unwrap_or(text))?;
            let mut ids = self.top_level.clone();
            ids.retain(|id| pattern.is_match(id) == inverted.is_none());
            return Ok(ids);
        }

        let sets = self.read_sets(constraint)?;
        if sets.is_empty() {
            return Err(Rejection::NoResource);
        }
        sets.iter().try_for_each(|set| check_role(set.element))?;
        Ok(sets.into_iter().flat_map(|set| set.members).collect())
    }
}

/// Rejects roles that cannot be imported. Pacemaker applies a location for the unpromoted role to every
/// started instance, so that role is accepted.
fn check_role(element: &Element) -> Result<(), Rejection> {
    match element.read("role") {
        None | Some("Started" | "Unpromoted" | "Slave") => Ok(()),
        Some(role) => Err(Rejection::Role(role.to_owned())),
    }
}

fn condition(rule: &Element) -> Result<Condition, Rejection> {
    let mut parts = Vec::new();
    for part in rule.read_children(&["expression", "date_expression", "rule"]) {
        parts.push(match part.name.as_str() {
            "expression" => expression(part)?,
            "rule" => {
                // Only the score of the outermost rule counts.
                part.ignore("score");
                condition(part)?
            }
            _ => {
                part.mark_all_read();
                Condition::Unsupported("the date or time".to_owned())
            }
        });
    }

    match rule.read("boolean-op") {
        _ if parts.is_empty() => Err(Rejection::EmptyRule),
        None | Some("and") => Ok(Condition::All(parts)),
        Some("or") => Ok(Condition::Any(parts)),
        Some(other) => Err(Rejection::invalid_attribute("boolean-op", other)),
    }
}

/// Translates an `<expression>` of a rule. An invalid expression is a `Rejection`. A valid one that cannot be
/// evaluated here becomes `Condition::Unsupported`, which is reported when the rule is evaluated.
fn expression(element: &Element) -> Result<Condition, Rejection> {
    let attribute = element.read("attribute").ok_or(Rejection::IncompleteExpression("attribute"))?.to_owned();

    // An attribute that is never read is reported as unsupported, so read these before any early return.
    let value = element.read("value");
    let value_type = element.read("type");

    // Unless `value-source` is `literal`, `value` is not the value to compare with. It is the name of a
    // parameter of the resource.
    if element.read("value-source").is_some_and(|source| source != "literal") {
        element.mark_all_read();
        return Ok(Condition::Unsupported("a parameter of the resource".to_owned()));
    }

    let operator = match element.read("operation").unwrap_or_default() {
        "defined" => return Ok(Condition::Defined(attribute)),
        "not_defined" => return Ok(Condition::NotDefined(attribute)),
        other => Operator::parse(other).ok_or_else(|| Rejection::InvalidOperation(other.to_owned()))?,
    };

    // Without a type, `eq` and `ne` compare strings, and the other operators compare numbers.
    let as_number = match value_type {
        None => !operator.is_equality(),
        Some("string") => false,
        Some("integer" | "number") => true,
        Some(other) => return Ok(Condition::Unsupported(format!("a comparison of type {other}"))),
    };
    let value = value.ok_or(Rejection::IncompleteExpression("value"))?.to_owned();
    Ok(Condition::Compare { attribute, operator, value, as_number })
}
