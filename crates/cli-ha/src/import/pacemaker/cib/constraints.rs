//! Reads `<constraints>`, and expands resource sets into pairs (`pcmk_sched_ordering.c` and
//! `pcmk_sched_colocation.c`, Pacemaker 3.0).
//!
//! `Element::read` and `Element::ignore` mark an attribute as handled. Any attribute without that mark is
//! later reported as unsupported.

use super::super::cluster::{Colocation, OrderConstraint};
use super::super::element::Element;
use super::super::error::Rejection;
use super::super::values;
use super::{Reader, entries};

/// Bounds the memory for the expansion of sets, which is quadratic.
const MAX_PAIRS: usize = 200_000;

/// A `<resource_set>`, or one side of a constraint without sets.
pub(super) struct ResourceSet<'a> {
    pub element: &'a Element,
    pub members: Vec<&'a str>,
    is_sequential: bool,
}

impl<'a> ResourceSet<'a> {
    /// Returns the action that an order constraint applies to.
    fn action(&self) -> &'a str {
        self.element.read("action").unwrap_or("start")
    }
    /// Returns the members that a constraint with another set applies to at the start of this set: the first
    /// member if the set is sequential, and otherwise all members.
    fn first_members(&self) -> &[&'a str] {
        if self.is_sequential {
            self.members.first_chunk::<1>().map_or(&[], |first| first)
        } else {
            &self.members
        }
    }

    /// Returns the members that a constraint with another set applies to at the end of this set: the last
    /// member if the set is sequential, and otherwise all members.
    fn last_members(&self) -> &[&'a str] {
        if self.is_sequential {
            self.members.last_chunk::<1>().map_or(&[], |last| last)
        } else {
            &self.members
        }
    }
}

/// One side of an order constraint: an action, such as `start`, of some resources.
struct OrderSide<'s, 'a> {
    action: &'a str,
    resources: &'s [&'a str],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OrderKind {
    Mandatory,
    Optional,
    /// The actions must not run at the same time, but may run in any order.
    Serialize,
}

pub(super) fn score(element: &Element) -> Result<Option<i64>, Rejection> {
    let Some(text) = element.read("score") else { return Ok(None) };
    values::score(text).map(Some).ok_or_else(|| Rejection::InvalidScore(text.to_owned()))
}

fn read_boolean(element: &Element, name: &'static str) -> Result<Option<bool>, Rejection> {
    let Some(text) = element.read(name) else { return Ok(None) };
    values::boolean(text).map(Some).ok_or_else(|| Rejection::NotBoolean { name, value: text.to_owned() })
}

fn order_kind(element: &Element) -> Result<Option<OrderKind>, Rejection> {
    // `kind` replaced `score`, where 0 meant optional.
    match (element.read("kind"), score(element)?) {
        (None, None) => Ok(None),
        (Some("Optional"), _) | (None, Some(0)) => Ok(Some(OrderKind::Optional)),
        (Some("Mandatory"), _) | (None, Some(_)) => Ok(Some(OrderKind::Mandatory)),
        (Some("Serialize"), _) => Ok(Some(OrderKind::Serialize)),
        (Some(other), _) => Err(Rejection::invalid_attribute("kind", other)),
    }
}

fn require_started_role(element: &Element, attribute: &str) -> Result<(), Rejection> {
    match element.read(attribute) {
        None | Some("Started") => Ok(()),
        Some(role) => Err(Rejection::Role(role.to_owned())),
    }
}

impl<'a> Reader<'a> {
    pub(super) fn constraints(&mut self, configuration: &'a Element) {
        let names = ["rsc_location", "rsc_order", "rsc_colocation", "rsc_ticket"];
        for constraint in entries(configuration, "constraints", &names) {
            let (result, fix) = match constraint.name.as_str() {
                "rsc_location" => {
                    (self.read_location(constraint), "set `home_host` and `failover_hosts` by hand")
                }
                "rsc_order" => (self.read_order(constraint), "set `dependents` or `after` by hand"),
                "rsc_colocation" => {
                    (self.read_colocation(constraint), "set `dependents` or `apart_from` by hand")
                }
                _ => (
                    Err(Rejection::Ticket),
                    "if another site can run the resources of this constraint, remove those resources from \
                     the generated configuration",
                ),
            };
            if let Err(cause) = result {
                self.reject(constraint, cause, fix);
            }
        }
    }

    /// Returns the resources that the id of a resource, tag or template refers to.
    pub(super) fn referenced(&self, id: &str) -> Result<Vec<&'a str>, Rejection> {
        self.references.get(id).cloned().ok_or_else(|| Rejection::UnknownResource(id.to_owned()))
    }

    pub(super) fn read_sets(&mut self, constraint: &'a Element) -> Result<Vec<ResourceSet<'a>>, Rejection> {
        let mut sets = Vec::new();
        for element in constraint.read_children(&["resource_set"]) {
            let Some(element) = self.resolve(element) else { continue };
            let mut members = Vec::new();
            for member in element.read_children(&["resource_ref"]) {
                members.extend(self.referenced(member.id())?);
            }
            // Ignore `require-all`: the imported constraint always requires all members, which is stricter
            // than requiring one.
            read_boolean(element, "require-all")?;
            sets.push(ResourceSet {
                element,
                members,
                is_sequential: read_boolean(element, "sequential")?.unwrap_or(true),
            });
        }
        Ok(sets)
    }

    /// Returns the resources on one side of a constraint without sets.
    fn resources_named_by(
        &self,
        constraint: &Element,
        attribute: &'static str,
    ) -> Result<Vec<&'a str>, Rejection> {
        self.referenced(constraint.read(attribute).ok_or(Rejection::MissingAttribute(attribute))?)
    }

    /// Combines each resource on the left with each on the right.
    fn all_pairs(&self, left: &[&'a str], right: &[&'a str]) -> Result<Vec<(&'a str, &'a str)>, Rejection> {
        let stored = self.cluster.orders.len() + self.cluster.colocations.len();
        if left.len().saturating_mul(right.len()).saturating_add(stored) > MAX_PAIRS {
            return Err(Rejection::TooManyPairs(MAX_PAIRS));
        }
        Ok(left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right))).collect())
    }

    /// Reads an order constraint, between two resources or with resource sets, and adds its pairs to the
    /// cluster. Pairs that were added before a rejection stay.
    fn read_order(&mut self, constraint: &'a Element) -> Result<(), Rejection> {
        let kind = order_kind(constraint)?.unwrap_or(OrderKind::Mandatory);
        // `require-all` is only validated. The imported order always requires all members, which is stricter
        // than requiring one.
        read_boolean(constraint, "require-all")?;

        let sets = self.read_sets(constraint)?;
        if sets.is_empty() {
            let first = self.resources_named_by(constraint, "first")?;
            let then = self.resources_named_by(constraint, "then")?;
            let first_action = constraint.read("first-action").unwrap_or("start");
            let then_action = constraint.read("then-action").unwrap_or(first_action);
            let first = OrderSide { action: first_action, resources: &first };
            let then = OrderSide { action: then_action, resources: &then };
            return self.add_orders(constraint, kind, &first, &then);
        }

        // Inside a sequential set, each member follows the previous one.
        for set in &sets {
            // Pacemaker ignores the role in an order set.
            set.element.ignore("role");
            let kind = order_kind(set.element)?.unwrap_or(kind);
            let action = set.action();
            // A `Serialize` order applies to the members of a set even if the set is not sequential. Call
            // `add_orders` for it too, which warns that the order is not imported.
            if set.is_sequential || kind == OrderKind::Serialize {
                for pair in set.members.windows(2) {
                    let first = OrderSide { action, resources: &pair[..1] };
                    let then = OrderSide { action, resources: &pair[1..] };
                    self.add_orders(constraint, kind, &first, &then)?;
                }
            }
        }

        // Each set follows the previous set.
        for (first, then) in sets.iter().zip(&sets[1..]) {
            let first = OrderSide { action: first.action(), resources: first.last_members() };
            let then = OrderSide { action: then.action(), resources: then.first_members() };
            self.add_orders(constraint, kind, &first, &then)?;
        }

        // Read the attribute even if the sets have produced no pair, so that it is not reported as unknown.
        read_boolean(constraint, "symmetrical").map(drop)
    }

    /// Orders each resource of `first` before each resource of `then`. The two actions must be both `start`
    /// or both `stop`. A `Serialize` order is left out with a warning.
    fn add_orders(
        &mut self,
        constraint: &Element,
        kind: OrderKind,
        first: &OrderSide<'_, 'a>,
        then: &OrderSide<'_, 'a>,
    ) -> Result<(), Rejection> {
        // A symmetrical order also applies, reversed, to the opposite actions.
        let is_symmetrical = read_boolean(constraint, "symmetrical")?.unwrap_or(true);
        if kind == OrderKind::Serialize {
            self.report.warn(format!(
                "constraint {} (Serialize) is not imported: its resources can start at the same time",
                constraint.id()
            ));
            return Ok(());
        }

        // Only start orders are stored. Resources stop in the reverse of their start order, so a stop order
        // is stored with `first` and `then` swapped.
        let pairs = match (first.action, then.action) {
            ("start", "start") => self.all_pairs(first.resources, then.resources)?,
            ("stop", "stop") => self.all_pairs(then.resources, first.resources)?,
            (first, then) => {
                return Err(Rejection::OrderOfActions { first: first.to_owned(), then: then.to_owned() });
            }
        };

        let stops_only = first.action == "stop" && !is_symmetrical;
        self.cluster.orders.extend(pairs.into_iter().map(|(first, then)| OrderConstraint {
            label: constraint.label(),
            first: first.to_owned(),
            then: then.to_owned(),
            is_mandatory: kind == OrderKind::Mandatory,
            stops_only,
        }));
        Ok(())
    }

    /// Reads a colocation constraint, between two resources or with resource sets, and adds its pairs to the
    /// cluster. Rejects a colocation by a node attribute other than the name, and any role but `Started`.
    fn read_colocation(&mut self, constraint: &'a Element) -> Result<(), Rejection> {
        // `influence` only decides whether the failure of a dependent resource moves the resource that it is
        // colocated with.
        constraint.ignore("influence");

        // `#uname` is the name of the node. Any other attribute can have the same value on several nodes.
        if let Some(name) = constraint.read("node-attribute")
            && name != "#uname"
        {
            return Err(Rejection::ColocationByAttribute(name.to_owned()));
        }
        let common_score = score(constraint)?;

        let sets = self.read_sets(constraint)?;
        if sets.is_empty() {
            require_started_role(constraint, "rsc-role")?;
            require_started_role(constraint, "with-rsc-role")?;
            let dependents = self.resources_named_by(constraint, "rsc")?;
            let primaries = self.resources_named_by(constraint, "with-rsc")?;
            return self.add_colocations(constraint, common_score, &dependents, &primaries);
        }

        // A set's own score applies among its members.
        sets.iter().try_for_each(|set| require_started_role(set.element, "role"))?;
        for set in &sets {
            self.colocate_members(constraint, set, score(set.element)?.or(common_score))?;
        }

        // Each set is placed relative to the next set.
        for (dependents, primaries) in sets.iter().zip(&sets[1..]) {
            self.add_colocations(
                constraint,
                common_score,
                dependents.first_members(),
                primaries.last_members(),
            )?;
        }
        Ok(())
    }

    /// Adds the colocations inside one set.
    fn colocate_members(
        &mut self,
        constraint: &Element,
        set: &ResourceSet<'a>,
        score: Option<i64>,
    ) -> Result<(), Rejection> {
        let mut members = set.members.clone();
        if set.element.read("ordering").is_some_and(|ordering| ordering != "group") {
            members.reverse();
        }
        if !set.is_sequential {
            return Ok(());
        }

        // A member runs with the previous member, or apart from all previous members.
        for index in 1..members.len() {
            let from = if score.is_some_and(i64::is_negative) { 0 } else { index - 1 };
            self.add_colocations(constraint, score, &members[index..=index], &members[from..index])?;
        }
        Ok(())
    }

    fn add_colocations(
        &mut self,
        constraint: &Element,
        score: Option<i64>,
        dependents: &[&'a str],
        primaries: &[&'a str],
    ) -> Result<(), Rejection> {
        let score = score.ok_or(Rejection::Missing("score"))?;
        let pairs = self.all_pairs(dependents, primaries)?;
        if score == 0 {
            return Ok(());
        }

        self.cluster.colocations.extend(pairs.into_iter().map(|(resource, with)| Colocation {
            label: constraint.label(),
            resource: resource.to_owned(),
            with: with.to_owned(),
            score,
        }));
        Ok(())
    }
}
