//! Parses the constraints in the output of `crm configure show`. Each function gets the words after the
//! constraint's id.

use super::super::element::Element;
use super::super::values;
use super::{Word, expression, resource_ref};

/// Marks a set of at most two resources, which would otherwise look like a plain constraint.
const SET_MARKER: &str = "_rsc_set_";

/// Parses `100:`, `inf:` or `-inf:`.
pub(super) fn score(word: &Word) -> Option<&str> {
    match word.text.strip_suffix(':')? {
        "inf" | "+inf" => Some("INFINITY"),
        "-inf" => Some("-INFINITY"),
        number => values::score(number).map(|_| number),
    }
}

/// Parses `RESOURCE | /PATTERN/ | { SETS }`, options, and then `SCORE: NODE` or rules.
pub(super) fn location(mut element: Element, words: &[Word]) -> Option<Element> {
    let (subject, mut rest) = words.split_first()?;
    if subject.is("{") {
        let end = rest.iter().position(|word| word.is("}"))?;
        // In a location constraint, the text after a member's colon is its role.
        let sets = sets(&rest[..end], "role", element.line)?;
        element = element.with_children(sets);
        rest = &rest[end + 1..];
    } else if let Some(pattern) = subject.text.strip_prefix('/') {
        element.set("rsc-pattern", pattern.strip_suffix('/')?);
    } else {
        element.set("rsc", &subject.text);
    }

    // The words before the first `rule` are options, and may end with a score and a node.
    let mut parts = rest.split(|word| word.is("rule"));
    match extract_options(&mut element, parts.next()?).as_slice() {
        [] => {}
        [score_word, node] => element = element.with("score", score(score_word)?).with("node", &node.text),
        _ => return None,
    }
    for words in parts {
        element.push(rule(words, element.line)?);
    }
    Some(element)
}

/// Sets the words `name=value` as attributes, and returns the others.
fn extract_options(element: &mut Element, words: &[Word]) -> Vec<Word> {
    words.iter().filter_map(Word::pair).for_each(|(name, value)| element.set(name, value));
    words.iter().filter(|word| word.pair().is_none()).cloned().collect()
}

/// Parses `[$id=ID] [$role=ROLE] [SCORE: | ATTRIBUTE:] EXPRESSION [and|or EXPRESSION]...`, or `$id-ref=ID`.
fn rule(mut words: &[Word], line: usize) -> Option<Element> {
    let mut rule = Element::new("rule", line);
    while let Some((name, value)) = words.first().and_then(Word::pair) {
        rule.set(name.strip_prefix('$')?, value);
        words = &words[1..];
    }

    // A rule with `$id-ref` has nothing else.
    let Some(first) = words.first() else { return Some(rule) };

    // crmsh omits the score if it is infinite.
    match (score(first), first.text.strip_suffix(':')) {
        (Some(score), _) => rule.set("score", score),
        (None, Some(attribute)) => rule.set("score-attribute", attribute),
        (None, None) => rule.set("score", "INFINITY"),
    }
    let words = if first.text.ends_with(':') { &words[1..] } else { words };

    // Without parentheses, a rule can have only one kind of operator.
    let operator = if words.iter().any(|word| word.is("or")) { "or" } else { "and" };
    if operator == "or" && words.iter().any(|word| word.is("and")) {
        return None;
    }
    for part in words.split(|word| word.is(operator)) {
        let part: Vec<&str> = part.iter().map(|word| word.text.as_str()).collect();
        rule.push(expression(&part, line)?);
    }
    Some(rule.with("boolean-op", operator))
}

/// Parses `[KIND: | SCORE:] RESOURCE[:ACTION]... [symmetrical=BOOL]`.
pub(super) fn order(mut element: Element, words: &[Word]) -> Option<Element> {
    let first = words.first()?;
    match (score(first), first.text.strip_suffix(':')) {
        (Some(score), _) => element.set("score", score),
        (None, Some(kind)) => element.set("kind", kind),
        (None, None) => {}
    }
    let words = if first.text.ends_with(':') { &words[1..] } else { words };
    related(element, words, "action", [("first", "first-action"), ("then", "then-action")])
}

/// Parses `SCORE: RESOURCE[:ROLE]... [node-attribute=NAME]`.
pub(super) fn colocation(element: Element, words: &[Word]) -> Option<Element> {
    let (score_word, words) = words.split_first()?;
    related(
        element.with("score", score(score_word)?),
        words,
        "role",
        [("rsc", "rsc-role"), ("with-rsc", "with-rsc-role")],
    )
}

/// Parses the resources of an order or colocation.
///
/// For a constraint without sets, `sides` has two attribute names for each side: one for the resource, and
/// one for its action or role. For a constraint with sets, `qualifier` is the attribute of a set that gets
/// the action or role.
fn related(
    mut element: Element,
    words: &[Word],
    qualifier: &str,
    sides: [(&str, &str); 2],
) -> Option<Element> {
    let end = words.iter().rposition(|word| word.pair().is_none())? + 1;
    let (words, options) = words.split_at(end);
    extract_options(&mut element, options);

    // Exactly two resources form a constraint without sets.
    if words.len() != sides.len() || words[0].is(SET_MARKER) {
        let sets = sets(words, qualifier, element.line)?;
        return Some(element.with_children(sets));
    }

    for (word, (resource, qualifier)) in words.iter().zip(sides) {
        element = match word.text.split_once(':') {
            Some((id, value)) => element.with(resource, id).with(qualifier, value),
            None => element.with(resource, &word.text),
        };
    }
    Some(element)
}

/// Parses resource sets, such as `a:start b:start ( c d )`. `qualifier` is `action` or `role`: the attribute
/// of a set that gets the text after its members' colons.
fn sets(mut words: &[Word], qualifier: &str, line: usize) -> Option<Vec<Element>> {
    let mut sets = Vec::new();
    while let Some((first, rest)) = words.split_first() {
        // crmsh prints `SET_MARKER` only to show that sets follow. It is not a resource.
        if first.is(SET_MARKER) {
            words = rest;
            continue;
        }

        let mut set = Element::new("resource_set", line);
        let members;
        if let Some(bracket) = closing_bracket(first) {
            // `( a b )` is not sequential. `[ a b ]` also has `require-all=false`, which the import ignores.
            let end = rest.iter().position(|word| word.is(bracket))?;
            members = extract_options(&mut set, &rest[..end]);
            if set.peek("sequential").is_none() {
                set.set("sequential", "false");
            }
            words = &rest[end + 1..];
        } else {
            // Outside brackets, a new set starts where the action or role changes.
            let length = words
                .iter()
                .take_while(|word| {
                    closing_bracket(word).is_none() && action_or_role(word) == action_or_role(first)
                })
                .count();
            members = words[..length].to_vec();
            words = &words[length..];
        }

        sets.push(with_members(set, &members, qualifier)?);
    }
    Some(sets)
}

/// Adds the members to a set. Returns `None` if there are no members, or if their actions or roles differ.
fn with_members(mut set: Element, members: &[Word], qualifier: &str) -> Option<Element> {
    let common = action_or_role(members.first()?);
    if members.iter().any(|member| action_or_role(member) != common) {
        return None;
    }
    if let Some(value) = common {
        set.set(qualifier, value);
    }

    let line = set.line;
    let ids = members.iter().filter_map(|member| member.text.split(':').next());
    Some(set.with_children(ids.map(|id| resource_ref(id, line))))
}

/// Returns the text after the colon in `RESOURCE:ACTION` or `RESOURCE:ROLE`.
fn action_or_role(word: &Word) -> Option<&str> {
    word.text.split_once(':').map(|(_, suffix)| suffix)
}

/// If `word` is an opening bracket, returns its counterpart.
fn closing_bracket(word: &Word) -> Option<&'static str> {
    [("(", ")"), ("[", "]")].into_iter().find(|(open, _)| word.is(open)).map(|(_, close)| close)
}
