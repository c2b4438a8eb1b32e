//! The text of `pcs config`, which is made for people and differs between versions: 0.9 and 0.10 (RHEL 7 and 8), 0.11 before
//! and after its constraints became sentences (RHEL 9). Names of parts and their nesting say what is what.

use super::{
    Cluster, Colocation, Container, Level, Location, Operation, Order, Pairs, Primitive, Rule, score,
};

/// Deeper lines belong to the last of these.
const MAX_DEPTH: usize = 16;

/// A line, and those that are indented below it.
#[derive(Debug, Default)]
struct Line {
    text: String,
    below: Vec<Line>,
}

impl Line {
    /// `Attributes` of `Attributes: a=b`.
    fn head(&self) -> &str {
        self.text.split_once(':').map_or(&self.text, |(head, _)| head)
    }

    /// `a=b` of `Attributes: a=b`.
    fn rest(&self) -> &str {
        self.text.split_once(':').map_or("", |(_, rest)| rest.trim())
    }

    /// It and all below it, in one: long lines may be broken.
    fn whole(&self) -> String {
        self.below.iter().fold(self.text.clone(), |text, line| text + " " + &line.whole())
    }

    fn below(&self, heads: &[&str]) -> impl Iterator<Item = &Line> {
        self.below.iter().filter(move |line| heads.contains(&line.head()))
    }
}

/// Lines with what is indented below them.
fn tree(text: &str) -> Vec<Line> {
    let mut open: Vec<(usize, Line)> = Vec::new();
    let mut all = Vec::new();
    let mut close = |open: &mut Vec<(usize, Line)>| {
        let Some((_, line)) = open.pop() else { return };
        match open.last_mut() {
            Some((_, above)) => above.below.push(line),
            None => all.push(line),
        }
    };
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        while open.last().is_some_and(|(last, _)| *last >= indent) || open.len() > MAX_DEPTH {
            close(&mut open);
        }
        open.push((indent, Line { text: line.trim().to_owned(), below: Vec::new() }));
    }
    while !open.is_empty() {
        close(&mut open);
    }
    all
}

/// Words, with what is in quotes as a part of one. pcs puts a value in either kind of quotes if there is a blank in it.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match quote {
            Some(end) if letter == end => quote = None,
            Some(end) if letter == '\\' && letters.peek() == Some(&end) => word.extend(letters.next()),
            None if matches!(letter, '"' | '\'') && (word.is_empty() || word.ends_with('=')) => {
                quote = Some(letter)
            }
            None if letter.is_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

/// All `name=value` in a text.
fn pairs(text: &str) -> Pairs {
    let pair = |word: String| word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    words(text).into_iter().filter_map(pair).collect()
}

/// What is in `(name:value)` behind a constraint.
fn bracket<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("({name}:"))?;
    rest.split_once(')').map(|(value, _)| value.trim())
}

/// Reads what `pcs config` prints.
pub(in super::super) fn pcs(text: &str) -> Cluster {
    let mut cluster = Cluster::default();
    for line in tree(text) {
        let below = &line.below;
        match line.head() {
            "Cluster Name" => {
                drop(cluster.properties.insert("cluster-name".to_owned(), line.rest().to_owned()))
            }
            "Pacemaker Nodes" => cluster.nodes = below.iter().flat_map(|line| words(&line.text)).collect(),
            "Resources" | "Stonith Devices" => {
                below.iter().for_each(|line| drop(resource(&mut cluster, line)))
            }
            "Fencing Levels" => below.iter().for_each(|line| levels(&mut cluster, line)),
            "Location Constraints" => below.iter().for_each(|line| location(&mut cluster, line)),
            "Ordering Constraints" | "Order Constraints" | "Order Set Constraints" => {
                below.iter().for_each(|line| order(&mut cluster, line));
            }
            "Colocation Constraints" | "Colocation Set Constraints" => {
                below.iter().for_each(|line| colocation(&mut cluster, line));
            }
            "Location Set Constraints" | "Ticket Constraints" => {
                let others = below.iter().map(|line| format!("{}: {}", line.head(), line.rest()));
                cluster.others.extend(others);
            }
            "Alerts" => {
                let alerts = below.iter().filter(|line| line.head() == "Alert");
                let words = alerts
                    .map(|line| format!("alert {}: Pacemaker's alert agents are not called", line.rest()));
                cluster.others.extend(words);
            }
            "Resources Defaults" => cluster.resource_defaults = pairs(&line.whole()),
            "Operations Defaults" => cluster.operation_defaults = pairs(&line.whole()),
            "Cluster Properties" => {
                for line in below {
                    // `name: value`, later `name=value`.
                    let pair = line.text.split_once('=').or_else(|| line.text.split_once(": "));
                    cluster
                        .properties
                        .extend(pair.map(|(name, value)| (name.to_owned(), value.trim().to_owned())));
                }
            }
            _ => {}
        }
    }
    cluster
}

/// Reads a resource, or a group or clone with its members; gives the names of resources in it.
fn resource(cluster: &mut Cluster, line: &Line) -> Vec<String> {
    let id = line.rest().split_whitespace().next().unwrap_or_default().to_owned();
    let meta = line.below(&["Meta Attrs", "Meta Attributes"]).flat_map(|line| pairs(&line.whole())).collect();
    match line.head() {
        "Resource" => {
            let kind = line.rest().split_once('(').map_or("", |(_, kind)| kind.trim_end_matches(')'));
            let mut kind = pairs(kind);
            let mut take = |name: &str| kind.remove(name).unwrap_or_default();
            let operations = line.below(&["Operations"]).flat_map(operations).collect();
            cluster.primitives.push(Primitive {
                id: id.clone(),
                class: take("class"),
                provider: take("provider"),
                kind: take("type"),
                parameters: line.below(&["Attributes"]).flat_map(|line| pairs(&line.whole())).collect(),
                meta,
                operations,
            });
            vec![id]
        }
        "Group" | "Clone" | "Master" => {
            let inner = line.below(&["Resource", "Group"]);
            let members: Vec<String> = inner.flat_map(|line| resource(cluster, line)).collect();
            let container = Container { id, members: members.clone(), meta };
            let containers = if line.head() == "Group" { &mut cluster.groups } else { &mut cluster.clones };
            containers.push(if line.head() == "Master" { container.promotable() } else { container });
            members
        }
        "Bundle" => {
            cluster.others.push(format!("bundle {id}: containers are not managed"));
            Vec::new()
        }
        _ => Vec::new(),
    }
}

/// `Operations: monitor interval=20s (ID)` with further ones below, later `monitor: ID` with its times below.
fn operations(line: &Line) -> Vec<Operation> {
    let operation = |text: &str| {
        let name = text.split([' ', ':']).next().filter(|name| !name.is_empty())?;
        Some(Operation { name: name.to_owned(), settings: pairs(text) })
    };
    let below = line.below.iter().filter_map(|line| operation(&line.whole()));
    operation(line.rest()).into_iter().chain(below).collect()
}

/// `Target: oss1` (later `Target (node): oss1`) with `Level 1 - a,b` (later `Level 1: a b`).
fn levels(cluster: &mut Cluster, line: &Line) {
    let node = line.rest().trim_matches('\'').to_owned();
    if !matches!(line.head(), "Target" | "Target (node)") {
        cluster
            .others
            .push(format!("fencing level for nodes like {node}: only levels for named nodes are read"));
        return;
    }
    for level in &line.below {
        let text = level.whole();
        let mut words =
            text.split([' ', ',', ':', '\'']).filter(|word| !word.is_empty() && *word != "-").skip(1);
        let index = words.next().and_then(|index| index.parse().ok()).unwrap_or(0);
        cluster.levels.push(Level { node: node.clone(), index, devices: words.map(str::to_owned).collect() });
    }
}

fn location(cluster: &mut Cluster, line: &Line) {
    if let [resource, id, how @ ("prefers" | "avoids"), "node", node, "with", "score", number, ..] =
        words(&line.text).iter().map(String::as_str).collect::<Vec<_>>().as_slice()
    {
        debug_assert_eq!(*resource, "resource");
        let sign = if *how == "avoids" { -1 } else { 1 };
        let score = sign * score(Some(number));
        cluster.locations.push(Location { resource: (*id).to_owned(), node: (*node).to_owned(), score });
        return;
    }
    if let Some((resource, _)) = line.text.strip_prefix("resource '").and_then(|rest| rest.split_once('\'')) {
        cluster.rules.push(Rule { resource: resource.to_owned(), words: words(&line.whole()) });
        return;
    }
    if line.head() != "Resource" {
        cluster.others.push(format!("location rule: {}", line.text));
        return;
    }
    let resource = line.rest().to_owned();
    for how in &line.below {
        if !matches!(how.head(), "Enabled on" | "Disabled on") {
            cluster.rules.push(Rule { resource: resource.clone(), words: words(&how.whole()) });
            continue;
        }
        // `Enabled on: oss1 (score:100)`, later one line below for each node.
        let first = Some(how.rest()).filter(|text| !text.is_empty());
        for text in first.into_iter().chain(how.below.iter().map(Line::rest)) {
            let node = text.split_whitespace().next().unwrap_or_default().to_owned();
            cluster.locations.push(Location {
                resource: resource.clone(),
                node,
                score: score(bracket(text, "score")),
            });
        }
    }
}

/// Words that stand before the names in constraints.
const ROLES: &[&str] = &[
    "resource",
    "start",
    "promote",
    "stop",
    "demote",
    "Started",
    "Stopped",
    "Promoted",
    "Unpromoted",
    "Master",
    "Slave",
];

/// The two names of `start resource 'a' then start resource 'b' (...)`, with `then` between them.
fn two(text: &str, between: &str) -> Option<(String, String)> {
    let text = text.split(" (").next().unwrap_or_default();
    let (one, other) = text.split_once(&format!(" {between} "))?;
    let name = |text: &str| words(text).into_iter().rfind(|word| !ROLES.contains(&word.as_str()));
    Some((name(one)?, name(other)?))
}

/// Sets below `Set Constraint: ID`, or `set a b (...) set c (...) setoptions kind=X`.
fn sets(line: &Line) -> Option<Vec<Vec<String>>> {
    if line.head() == "Set Constraint" {
        let sets = line.below(&["Resource Set"]).flat_map(|set| set.below(&["Resources"]));
        let names = |line: &Line| -> Vec<String> {
            line.rest().split(',').map(|name| name.trim().trim_matches('\'').to_owned()).collect()
        };
        return Some(sets.map(names).collect());
    }
    let text = line.whole();
    let text = text.strip_prefix("set ")?.split(" setoptions ").next()?.to_owned();
    let names = |set: &str| -> Vec<String> {
        set.split_whitespace().filter(|word| !word.contains(['=', '(', ':'])).map(str::to_owned).collect()
    };
    Some(text.split(" set ").map(names).collect())
}

fn order(cluster: &mut Cluster, line: &Line) {
    if line.head() == "Resource Sets" {
        return line.below.iter().for_each(|line| order(cluster, line));
    }
    let text = line.whole();
    let settings = pairs(&text);
    let kind = bracket(&text, "kind").or(settings.get("kind").map(String::as_str));
    let mandatory = kind.is_none_or(|kind| kind == "Mandatory") && bracket(&text, "score") != Some("0");
    if let Some(sets) = sets(line) {
        let loose = text.contains("sequential=false") || text.contains("sequential=0");
        cluster.orders.extend(super::order::of_sets(&sets, loose, mandatory));
    } else if let Some((first, then)) = two(&text, "then") {
        cluster.orders.push(Order { first, then, mandatory });
    } else {
        cluster.others.push(format!("order: {text}"));
    }
}

fn colocation(cluster: &mut Cluster, line: &Line) {
    if line.head() == "Resource Sets" {
        return line.below.iter().for_each(|line| colocation(cluster, line));
    }
    let text = line.whole();
    let settings = pairs(&text);
    let score = score(bracket(&text, "score").or(settings.get("score").map(String::as_str)));
    if let Some(sets) = sets(line) {
        cluster.colocations.extend(super::order::colocated_sets(&sets, score));
    } else if let Some((resource, with)) = two(&text, "with") {
        cluster.colocations.push(Colocation { resource, with, score });
    } else {
        cluster.others.push(format!("colocation: {text}"));
    }
}
