//! Reads `<constraints>`, and expands resource sets into pairs (`pcmk_sched_ordering.c` and `pcmk_sched_colocation.c`,
//! Pacemaker 3.0).

use super::super::cluster::{Colocation, Order};
use super::super::element::Element;
use super::super::values;
use super::{Reader, entries};

/// Bounds the memory for the expansion of sets, which is quadratic.
const MAX_PAIRS: usize = 200_000;

/// A `<resource_set>`, or one side of a constraint without sets.
pub(super) struct Set<'a> {
    pub element: &'a Element,
    pub members: Vec<&'a str>,
    is_sequential: bool,
}

impl<'a> Set<'a> {
    /// Returns the members that are constrained when another set is linked to the start of this set.
    fn head(&self) -> &[&'a str] {
        if self.is_sequential {
            self.members.first_chunk::<1>().map_or(&[], |first| first)
        } else {
            &self.members
        }
    }

    /// Returns the members that are constrained when another set is linked to the end of this set.
    fn tail(&self) -> &[&'a str] {
        if self.is_sequential {
            self.members.last_chunk::<1>().map_or(&[], |last| last)
        } else {
            &self.members
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OrderKind {
    Mandatory,
    Optional,
    Serialize,
}

pub(super) fn score(element: &Element) -> Result<Option<i64>, String> {
    let parse = |text| values::score(text).ok_or_else(|| format!("the score {text:?} is invalid"));
    element.get("score").map(parse).transpose()
}

fn flag(element: &Element, name: &str) -> Result<Option<bool>, String> {
    let parse = |text| values::boolean(text).ok_or_else(|| format!("{name}={text} is not a boolean"));
    element.get(name).map(parse).transpose()
}

fn order_kind(element: &Element) -> Result<Option<OrderKind>, String> {
    // `kind` replaced `score`, where 0 meant optional.
    match (element.get("kind"), score(element)?) {
        (None, None) => Ok(None),
        (Some("Optional"), _) | (None, Some(0)) => Ok(Some(OrderKind::Optional)),
        (Some("Mandatory"), _) | (None, Some(_)) => Ok(Some(OrderKind::Mandatory)),
        (Some("Serialize"), _) => Ok(Some(OrderKind::Serialize)),
        (Some(other), _) => Err(format!("kind={other} is invalid")),
    }
}

fn check_started(element: &Element, attribute: &str) -> Result<(), String> {
    match element.get(attribute) {
        None | Some("Started") => Ok(()),
        Some(role) => Err(format!("it applies to the role {role}, and resource roles are not supported")),
    }
}

impl<'a> Reader<'a> {
    pub(super) fn constraints(&mut self, configuration: &'a Element) {
        let names = ["rsc_location", "rsc_order", "rsc_colocation", "rsc_ticket"];
        for constraint in entries(configuration, "constraints", &names) {
            let (result, fix) = match constraint.name.as_str() {
                "rsc_location" => (self.location(constraint), "set `home_host` and `failover_hosts` by hand"),
                "rsc_order" => (self.order(constraint), "set `dependents` or `after` by hand"),
                "rsc_colocation" => (self.colocation(constraint), "set `dependents` or `apart_from` by hand"),
                _ => (
                    Err("tickets are not supported".to_owned()),
                    "keep its resources out of the configuration if another site can run them",
                ),
            };
            if let Err(cause) = result {
                self.reject(constraint, &cause, fix);
            }
        }
    }

    /// Returns the resources that the id of a resource, tag or template refers to.
    pub(super) fn referenced(&self, id: &str) -> Result<Vec<&'a str>, String> {
        self.references.get(id).cloned().ok_or_else(|| format!("the input defines no resource {id:?}"))
    }

    pub(super) fn sets(&mut self, constraint: &'a Element) -> Result<Vec<Set<'a>>, String> {
        let mut sets = Vec::new();
        for element in constraint.children(&["resource_set"]) {
            let Some(element) = self.resolve(element) else { continue };
            let mut members = Vec::new();
            for member in element.children(&["resource_ref"]) {
                members.extend(self.referenced(member.id())?);
            }
            // Ignore `require-all`: the imported constraint always requires all members, which is stricter
            // than requiring one.
            flag(element, "require-all")?;
            sets.push(Set { element, members, is_sequential: flag(element, "sequential")?.unwrap_or(true) });
        }
        Ok(sets)
    }

    fn side(&self, constraint: &Element, attribute: &str) -> Result<Vec<&'a str>, String> {
        self.referenced(constraint.get(attribute).ok_or_else(|| format!("it has no attribute {attribute}"))?)
    }

    /// Combines each resource on the left with each on the right.
    fn product(&self, left: &[&'a str], right: &[&'a str]) -> Result<Vec<(&'a str, &'a str)>, String> {
        let stored = self.cluster.orders.len() + self.cluster.colocations.len();
        if left.len().saturating_mul(right.len()).saturating_add(stored) > MAX_PAIRS {
            return Err(format!("the constraints relate more than {MAX_PAIRS} pairs of resources"));
        }
        Ok(left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right))).collect())
    }

    fn order(&mut self, constraint: &'a Element) -> Result<(), String> {
        let kind = order_kind(constraint)?.unwrap_or(OrderKind::Mandatory);
        flag(constraint, "require-all")?;
        let sets = self.sets(constraint)?;
        if sets.is_empty() {
            let first = self.side(constraint, "first")?;
            let then = self.side(constraint, "then")?;
            let first_action = constraint.get("first-action").unwrap_or("start");
            let actions = (first_action, constraint.get("then-action").unwrap_or(first_action));
            return self.add_orders(constraint, kind, actions, &first, &then);
        }
        let action = |set: &Set<'a>| set.element.get("action").unwrap_or("start");
        for set in &sets {
            // Pacemaker ignores the role in an order set.
            set.element.get("role");
            let kind = order_kind(set.element)?.unwrap_or(kind);
            let actions = (action(set), action(set));
            for pair in set.members.windows(2).filter(|_| set.is_sequential || kind == OrderKind::Serialize) {
                self.add_orders(constraint, kind, actions, &pair[..1], &pair[1..])?;
            }
        }
        for (first, then) in sets.iter().zip(&sets[1..]) {
            self.add_orders(constraint, kind, (action(first), action(then)), first.tail(), then.head())?;
        }
        flag(constraint, "symmetrical").map(drop)
    }

    fn add_orders(
        &mut self,
        constraint: &Element,
        kind: OrderKind,
        actions: (&str, &str),
        first: &[&'a str],
        then: &[&'a str],
    ) -> Result<(), String> {
        let is_symmetrical = flag(constraint, "symmetrical")?.unwrap_or(true);
        let (pairs, stops_only) = match actions {
            _ if kind == OrderKind::Serialize => {
                let id = constraint.id();
                self.report.warn(format!(
                    "constraint {id} (Serialize) is not imported: its resources can start at the \
                         same time"
                ));
                return Ok(());
            }
            ("start", "start") => (self.product(first, then)?, false),
            ("stop", "stop") => (self.product(then, first)?, !is_symmetrical),
            (first, then) => return Err(format!("an order of {first} before {then} is not supported")),
        };
        self.cluster.orders.extend(pairs.into_iter().map(|(first, then)| Order {
            place: constraint.place(),
            first: first.to_owned(),
            then: then.to_owned(),
            is_mandatory: kind == OrderKind::Mandatory,
            stops_only,
        }));
        Ok(())
    }

    fn colocation(&mut self, constraint: &'a Element) -> Result<(), String> {
        // `influence` only decides whether a failing dependent moves its primary.
        constraint.get("influence");
        if let Some(name) = constraint.get("node-attribute").filter(|name| *name != "#uname") {
            return Err(format!("it compares the node attribute {name} instead of hosts"));
        }
        let common_score = score(constraint)?;
        let sets = self.sets(constraint)?;
        if sets.is_empty() {
            check_started(constraint, "rsc-role")?;
            check_started(constraint, "with-rsc-role")?;
            let dependents = self.side(constraint, "rsc")?;
            let primaries = self.side(constraint, "with-rsc")?;
            return self.add_colocations(constraint, common_score, &dependents, &primaries);
        }
        sets.iter().try_for_each(|set| check_started(set.element, "role"))?;
        for set in &sets {
            let score = score(set.element)?.or(common_score);
            let mut members = set.members.clone();
            if set.element.get("ordering").is_some_and(|ordering| ordering != "group") {
                members.reverse();
            }
            for index in (1..members.len()).filter(|_| set.is_sequential) {
                // A member runs with the previous member, or apart from all previous members.
                let from = if score.is_some_and(i64::is_negative) { 0 } else { index - 1 };
                self.add_colocations(constraint, score, &members[index..=index], &members[from..index])?;
            }
        }
        for (dependents, primaries) in sets.iter().zip(&sets[1..]) {
            self.add_colocations(constraint, common_score, dependents.head(), primaries.tail())?;
        }
        Ok(())
    }

    fn add_colocations(
        &mut self,
        constraint: &Element,
        score: Option<i64>,
        dependents: &[&'a str],
        primaries: &[&'a str],
    ) -> Result<(), String> {
        let score = score.ok_or("it has no score")?;
        let pairs = self.product(dependents, primaries)?.into_iter().filter(|_| score != 0);
        self.cluster.colocations.extend(pairs.map(|(resource, with)| Colocation {
            place: constraint.place(),
            resource: resource.to_owned(),
            with: with.to_owned(),
            score,
        }));
        Ok(())
    }
}
