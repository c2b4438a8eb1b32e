//! Evaluates location rules for each node at import time (`lib/common/rules.c`, Pacemaker 3.0).
//!
//! The HA configuration has fixed host lists. A rule that depends on the time, or on a node attribute that is
//! set at run time, has no fixed result. The exception is the attribute of a health check, for which rules
//! are evaluated as on a healthy node.

use std::cmp::Ordering;

use super::cluster::{Cluster, Node};
use super::values;

#[derive(Debug, Clone)]
pub(super) struct Rule {
    pub score: RuleScore,
    pub condition: Condition,
}

#[derive(Debug, Clone)]
pub(super) enum RuleScore {
    Fixed(i64),
    /// The score is the value of this node attribute.
    Attribute(String),
}

#[derive(Debug, Clone)]
pub(super) enum Condition {
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Defined(String),
    NotDefined(String),
    Compare {
        attribute: String,
        operator: Operator,
        value: String,
        as_number: bool,
    },
    /// Cannot be evaluated at import time. The text completes "the rule depends on".
    Unsupported(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A cloned agent that publishes the health of its node in a node attribute. The value is 0 if the check
/// fails, and otherwise a positive number.
#[derive(Debug)]
pub(super) struct HealthCheck {
    /// The name of the clone in the result.
    pub clone: String,
    pub attribute: String,
    /// The lowest value on a healthy node, which is the agent's `multiplier`.
    pub minimum: i64,
    pub hosts: Vec<String>,
}

/// The reason why a rule has no fixed result. The text completes "the rule depends on".
#[derive(Debug)]
pub(super) struct Undecidable(pub String);

enum Value<'a> {
    Undefined,
    Fixed(&'a str),
    AtLeast(i64),
}

/// The inputs of a rule on one node.
pub(super) struct Context<'a> {
    pub cluster: &'a Cluster,
    pub checks: &'a [HealthCheck],
    pub node: &'a Node,
}

impl Operator {
    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "eq" => Self::Equal,
            "ne" => Self::NotEqual,
            "lt" => Self::Less,
            "lte" => Self::LessOrEqual,
            "gt" => Self::Greater,
            "gte" => Self::GreaterOrEqual,
            _ => return None,
        })
    }

    pub(super) fn is_equality(self) -> bool {
        matches!(self, Self::Equal | Self::NotEqual)
    }

    fn accepts(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::LessOrEqual => ordering.is_le(),
            Self::Greater => ordering.is_gt(),
            Self::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

impl Rule {
    /// Creates the rule for a location constraint that names a node.
    pub(super) fn for_node(node: &str, score: i64) -> Self {
        let condition = Condition::Compare {
            attribute: "#uname".to_owned(),
            operator: Operator::Equal,
            value: node.to_owned(),
            as_number: false,
        };
        Self { score: RuleScore::Fixed(score), condition }
    }

    /// Returns whether the rule can ban a resource from a node.
    pub(super) fn can_ban(&self) -> bool {
        !matches!(self.score, RuleScore::Fixed(0..))
    }

    pub(super) fn reads(&self, attribute: &str) -> bool {
        matches!(&self.score, RuleScore::Attribute(name) if name == attribute)
            || self.condition.reads(attribute)
    }

    /// Returns the score on a node, or `None` if the rule does not match the node.
    pub(super) fn evaluate(&self, context: &Context<'_>) -> Result<Option<i64>, Undecidable> {
        if !self.condition.evaluate(context)? {
            return Ok(None);
        }
        let name = match &self.score {
            RuleScore::Fixed(score) => return Ok(Some(*score)),
            RuleScore::Attribute(name) => name,
        };
        match context.value(name)? {
            // Pacemaker 2 bans a node that lacks the attribute. Pacemaker 3 skips the rule, which is less
            // strict.
            Value::Undefined => Ok(Some(-values::INFINITY)),
            Value::AtLeast(minimum) => Ok(Some(minimum.min(values::INFINITY))),
            Value::Fixed(text) => values::score(text)
                .map(Some)
                .ok_or_else(|| Undecidable(format!("node attribute {name}, which is not a score"))),
        }
    }
}

impl Condition {
    fn reads(&self, name: &str) -> bool {
        match self {
            Self::All(parts) | Self::Any(parts) => parts.iter().any(|part| part.reads(name)),
            Self::Defined(attribute) | Self::NotDefined(attribute) | Self::Compare { attribute, .. } => {
                attribute == name
            }
            Self::Unsupported(_) => false,
        }
    }

    fn evaluate(&self, context: &Context<'_>) -> Result<bool, Undecidable> {
        match self {
            Self::All(parts) => combine(parts, false, context),
            Self::Any(parts) => combine(parts, true, context),
            Self::Defined(name) => Ok(!matches!(context.value(name)?, Value::Undefined)),
            Self::NotDefined(name) => Ok(matches!(context.value(name)?, Value::Undefined)),
            Self::Unsupported(reason) => Err(Undecidable(reason.clone())),
            Self::Compare { attribute, operator, value, as_number } => {
                let result = match context.value(attribute)? {
                    Value::Undefined => Some(*operator == Operator::NotEqual),
                    Value::Fixed(actual) => {
                        compare(actual, value, *as_number).map(|ordering| operator.accepts(ordering))
                    }
                    Value::AtLeast(minimum) => compare_health(minimum, *operator, value, *as_number),
                };
                result.ok_or_else(|| Undecidable(format!("a comparison of {attribute} with {value}")))
            }
        }
    }
}

/// Evaluates an `and` (pass false as `decisive`) or an `or` (pass true) of the `parts`. If one part evaluates
/// to `decisive`, that is the result, even if other parts are undecidable.
fn combine(parts: &[Condition], decisive: bool, context: &Context<'_>) -> Result<bool, Undecidable> {
    let mut result = Ok(!decisive);
    for part in parts {
        match part.evaluate(context) {
            Ok(value) if value == decisive => return Ok(decisive),
            Ok(_) => {}
            Err(reason) => result = Err(reason),
        }
    }
    result
}

/// Compares the node attribute of a health check with `reference`, assuming that the node is healthy. On a
/// healthy node, the attribute can have any value from `minimum` upwards. Returns `None` unless the result is
/// the same for all those values.
fn compare_health(minimum: i64, operator: Operator, reference: &str, as_number: bool) -> Option<bool> {
    if !as_number && !operator.is_equality() {
        return None;
    }

    let at_minimum = minimum.cmp(&reference.parse().ok()?);
    let result = operator.accepts(at_minimum);
    if at_minimum.is_ge() && result == operator.accepts(Ordering::Greater) { Some(result) } else { None }
}

fn compare(actual: &str, reference: &str, as_number: bool) -> Option<Ordering> {
    if as_number {
        Some(actual.parse::<i64>().ok()?.cmp(&reference.parse().ok()?))
    } else {
        Some(actual.to_ascii_lowercase().cmp(&reference.to_ascii_lowercase()))
    }
}

impl Context<'_> {
    fn value(&self, name: &str) -> Result<Value<'_>, Undecidable> {
        let mut checks = self.checks.iter().filter(|check| check.attribute == name).peekable();
        if checks.peek().is_some() {
            let local = checks.filter(|check| check.hosts.contains(&self.node.name));
            return Ok(local.map(|check| check.minimum).min().map_or(Value::Undefined, Value::AtLeast));
        }

        // If the configuration sets an attribute on no node, only a resource agent or a script can set it, at
        // run time. Such an attribute has no fixed value.
        let is_permanent = !self.cluster.transient_attributes.contains(name)
            && self.cluster.nodes.iter().any(|node| node.attributes.contains_key(name));
        match (name, &self.node.id) {
            ("#uname", _) => Ok(Value::Fixed(&self.node.name)),
            ("#id", Some(id)) => Ok(Value::Fixed(id)),
            ("#kind", _) => Ok(Value::Fixed("cluster")),
            _ if is_permanent => {
                Ok(self.node.attributes.get(name).map_or(Value::Undefined, |text| Value::Fixed(text)))
            }
            _ => Err(Undecidable(format!("node attribute {name}, which has no fixed value in the input"))),
        }
    }
}
