//! Host sets in the notation of ClusterShell, such as `oss[01-40],mds1`. Node groups (`@name`) are not
//! supported. See clustershell.readthedocs.io/en/latest/tools/nodeset.html.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A larger set is assumed to be a typing error.
const MAX_HOSTS: usize = 100_000;
/// The maximum nesting depth of parentheses.
const MAX_DEPTH: usize = 32;

/// The reason why a text is not a host set.
#[derive(Debug, thiserror::Error)]
enum SyntaxError {
    #[error("{0:?} is not a number, or is too large")]
    Number(String),
    #[error("{0:?} is not a valid range")]
    Range(String),
    #[error("unexpected text {0:?}")]
    UnexpectedText(String),
    #[error("missing closing parenthesis")]
    UnclosedParenthesis,
    #[error("missing closing bracket")]
    UnclosedBracket,
    #[error("node groups (@NAME) are not supported")]
    NodeGroup,
    #[error("the host set has more than {MAX_HOSTS} hosts")]
    TooManyHosts,
}

/// An operator that combines two host sets.
#[derive(Debug, Clone, Copy)]
enum Operator {
    Union,
    Difference,
    Intersection,
    SymmetricDifference,
}

/// A number in a host name, with its width: `1`, `01` and `001` are different values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Number {
    digits: usize,
    value: u64,
}

impl Number {
    fn read(text: &str) -> Result<Self, SyntaxError> {
        let value = text.parse().map_err(|_| SyntaxError::Number(text.to_owned()))?;
        Ok(Self { digits: text.len(), value })
    }

    fn begins_with_zeros(self) -> bool {
        self.digits > 1 && self.to_string().starts_with('0')
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0digits$}", self.value, digits = self.digits)
    }
}

/// The text parts of a host name. A number follows each part, except the last part if `ends_with_text` is
/// set.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Pattern {
    texts: Vec<String>,
    ends_with_text: bool,
}

impl Pattern {
    fn fill<T: fmt::Display>(&self, numbers: &[T]) -> String {
        let mut numbers = numbers.iter();
        let with_number = |text: &String| match numbers.next() {
            Some(number) => format!("{text}{number}"),
            None => text.clone(),
        };
        self.texts.iter().map(with_number).collect()
    }
}

/// A set of host names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeSet(BTreeSet<(Pattern, Vec<Number>)>);

impl NodeSet {
    /// Returns the names. Names that differ only in their numbers are adjacent, in numeric order.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(pattern, numbers)| pattern.fill(numbers))
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes time in proportion to `other`, because a long list calls this for each name.
    fn combine(&mut self, operator: Operator, other: Self) {
        match operator {
            Operator::Union => self.0.extend(other.0),
            Operator::Difference => {
                for host in &other.0 {
                    self.0.remove(host);
                }
            }
            Operator::Intersection => self.0 = &self.0 & &other.0,
            Operator::SymmetricDifference => {
                for host in other.0 {
                    if !self.0.remove(&host) {
                        self.0.insert(host);
                    }
                }
            }
        }
    }
}

/// Parses `oss[1-4,7]`, `oss[01-40/2]` and `rack[1-2]n[1-8]`, combined with these operators: `,` or a space
/// (union), `!` or ` - ` (difference), `&` (intersection) and `^` (symmetric difference).
impl std::str::FromStr for NodeSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Reader { rest: text }.whole_text().map_err(|error| error.to_string())
    }
}

struct Reader<'a> {
    rest: &'a str,
}

impl<'a> Reader<'a> {
    fn take_while(&mut self, takes: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !takes(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn take(&mut self, expected: char) -> bool {
        let rest = self.rest.strip_prefix(expected);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn whole_text(mut self) -> Result<NodeSet, SyntaxError> {
        let set = self.expression(0)?;
        if self.rest.is_empty() { Ok(set) } else { Err(SyntaxError::UnexpectedText(self.rest.to_owned())) }
    }

    /// Parses operands and operators up to the end or a closing parenthesis. All operators have the same
    /// precedence, and apply from left to right.
    fn expression(&mut self, depth: usize) -> Result<NodeSet, SyntaxError> {
        let mut set = NodeSet::default();
        let mut next_operator = Some(Operator::Union);
        self.take_while(char::is_whitespace);

        while !self.rest.is_empty() && !self.rest.starts_with(')') {
            let Some(operator) = next_operator else {
                return Err(SyntaxError::UnexpectedText(self.rest.to_owned()));
            };
            set.combine(operator, self.operand(depth)?);
            next_operator = self.operator();
        }
        Ok(set)
    }

    /// Parses a host pattern, or an expression in parentheses.
    fn operand(&mut self, depth: usize) -> Result<NodeSet, SyntaxError> {
        if !self.take('(') {
            return self.hosts();
        }
        // The limit keeps the recursion from overflowing the stack.
        let inner = if depth < MAX_DEPTH { self.expression(depth + 1)? } else { NodeSet::default() };
        if self.take(')') { Ok(inner) } else { Err(SyntaxError::UnclosedParenthesis) }
    }

    fn operator(&mut self) -> Option<Operator> {
        let follows_space = !self.take_while(char::is_whitespace).is_empty();
        let operator = match self.rest.chars().next()? {
            ',' => Operator::Union,
            '!' => Operator::Difference,
            '&' => Operator::Intersection,
            '^' => Operator::SymmetricDifference,
            // Without spaces on both sides, a hyphen is part of a name.
            '-' if follows_space && self.rest[1..].starts_with(char::is_whitespace) => Operator::Difference,
            _ if follows_space => return Some(Operator::Union),
            _ => return None,
        };
        self.rest = self.rest[1..].trim_start();
        Some(operator)
    }

    /// Parses a range that is not part of a name, such as `1-3`, which needs no brackets. Consumes nothing if
    /// the input starts with anything else.
    fn bare_range(&mut self) -> Option<NodeSet> {
        let mut ahead = Reader { rest: self.rest };
        let text = ahead.take_while(|c| c.is_ascii_digit() || c == '-' || c == '/');
        let is_whole_operand = ahead.rest.is_empty()
            || ahead.rest.starts_with([',', '&', '!', '^', '(', ')'])
            || ahead.rest.starts_with(char::is_whitespace);
        if !is_whole_operand || !text.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }
        let numbers = range(text).ok()?;

        self.rest = ahead.rest;
        let pattern = Pattern { texts: vec![String::new()], ends_with_text: false };
        Some(NodeSet(numbers.into_iter().map(|number| (pattern.clone(), vec![number])).collect()))
    }

    /// Parses one host pattern, such as `rack[1-2]n[1-8]`.
    fn hosts(&mut self) -> Result<NodeSet, SyntaxError> {
        if let Some(set) = self.bare_range() {
            return Ok(set);
        }

        // Texts and numbers alternate. Each combination of the numbers is one host.
        let start = self.rest;
        let mut pattern = Pattern::default();
        let mut combinations = vec![Vec::new()];
        loop {
            let text = self.take_while(|c| c.is_alphabetic() || "-_./+:".contains(c));
            // A name may start with a number. Every later number must follow some text.
            let numbers =
                if text.is_empty() && !pattern.texts.is_empty() { Vec::new() } else { self.numbers()? };
            if !text.is_empty() || !numbers.is_empty() {
                pattern.texts.push(text.to_owned());
            }
            if numbers.is_empty() {
                pattern.ends_with_text = !text.is_empty();
                break;
            }
            combinations = append_each(&combinations, &numbers)?;
        }

        if start.starts_with('@') {
            return Err(SyntaxError::NodeGroup);
        }
        if pattern.texts.is_empty() {
            return Err(SyntaxError::UnexpectedText(start.to_owned()));
        }
        Ok(NodeSet(combinations.into_iter().map(|numbers| (pattern.clone(), numbers)).collect()))
    }

    /// Parses a number (`12`) or bracketed ranges (`1[2-4]`, which equals `[12-14]`). Returns an empty list
    /// if the input starts with neither.
    fn numbers(&mut self) -> Result<Vec<Number>, SyntaxError> {
        let before = self.take_while(|c| c.is_ascii_digit());
        if !self.take('[') {
            return if before.is_empty() { Ok(Vec::new()) } else { Ok(vec![Number::read(before)?]) };
        }
        let ranges = self.take_while(|c| c != ']');
        if !self.take(']') {
            return Err(SyntaxError::UnclosedBracket);
        }
        let behind = self.take_while(|c| c.is_ascii_digit());

        let mut numbers = Vec::new();
        for part in ranges.split(',') {
            for number in range(part)? {
                numbers.push(Number::read(&format!("{before}{number}{behind}"))?);
            }
            check_host_count(numbers.len())?;
        }
        Ok(numbers)
    }
}

/// Expands a range such as `7`, `1-4`, `01-40` or `1-9/2`.
fn range(text: &str) -> Result<Vec<Number>, SyntaxError> {
    let (ends, step) = text.split_once('/').unwrap_or((text, "1"));
    let (from, to) = ends.split_once('-').unwrap_or((ends, ends));
    let from = Number::read(from)?;
    let to = Number::read(to)?;
    let step = Number::read(step)?.value;

    let is_padded = from.begins_with_zeros() || to.begins_with_zeros();
    if from.value > to.value || step == 0 || (is_padded && from.digits != to.digits) {
        return Err(SyntaxError::Range(text.to_owned()));
    }
    check_host_count(usize::try_from((to.value - from.value) / step).unwrap_or(usize::MAX))?;

    let number = |value: u64| Number { digits: from.digits.max(value.to_string().len()), value };
    Ok((from.value..=to.value).step_by(step as usize).map(number).collect())
}

/// Returns each of the `combinations`, followed by each of the `numbers`.
fn append_each(combinations: &[Vec<Number>], numbers: &[Number]) -> Result<Vec<Vec<Number>>, SyntaxError> {
    check_host_count(combinations.len().saturating_mul(numbers.len()))?;
    let mut longer = Vec::new();
    for combination in combinations {
        longer.extend(numbers.iter().map(|number| [&combination[..], &[*number]].concat()));
    }
    Ok(longer)
}

fn check_host_count(hosts: usize) -> Result<(), SyntaxError> {
    if hosts > MAX_HOSTS { Err(SyntaxError::TooManyHosts) } else { Ok(()) }
}

/// Formats the set with ranges: `oss[1-4],mds1`.
impl fmt::Display for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A product describes several hosts: it has a set of numbers for each position in a name, and stands
        // for all their combinations, like `rack[1-2]n[1-4]`. At first, each host is its own product.
        let mut products: BTreeMap<&Pattern, Vec<Vec<BTreeSet<Number>>>> = BTreeMap::new();
        for (pattern, numbers) in &self.0 {
            let one = numbers.iter().map(|number| BTreeSet::from([*number])).collect();
            products.entry(pattern).or_default().push(one);
        }

        let mut comma = "";
        for (pattern, mut products) in products {
            // Fold the last number first, to prefer `rack1n[1-4]` to `rack[1-4]n1`.
            for place in (0..products[0].len()).rev() {
                products = merge_products(products, place);
            }
            products.sort();
            for product in products {
                let ranges: Vec<String> = product.iter().map(folded).collect();
                write!(f, "{comma}{}", pattern.fill(&ranges))?;
                comma = ",";
            }
        }
        Ok(())
    }
}

/// Merges the products that differ only in the numbers at index `place`. A *product* has a set of numbers for
/// each position in a host name, like `rack[1-2]n[1-4]`.
fn merge_products(products: Vec<Vec<BTreeSet<Number>>>, place: usize) -> Vec<Vec<BTreeSet<Number>>> {
    let mut others: BTreeMap<Vec<BTreeSet<Number>>, BTreeSet<Number>> = BTreeMap::new();
    for mut product in products {
        let here = product.remove(place);
        others.entry(product).or_default().extend(here);
    }
    let together = |(mut product, here): (Vec<_>, _)| {
        product.insert(place, here);
        product
    };
    others.into_iter().map(together).collect()
}

/// Formats numbers as `7` or `[1-4,7]`.
fn folded(numbers: &BTreeSet<Number>) -> String {
    let mut ranges: Vec<(Number, Number)> = Vec::new();
    for &number in numbers {
        match ranges.last_mut() {
            Some((from, to))
                if number.value == to.value + 1
                    && (number.digits == from.digits
                        || !from.begins_with_zeros() && !number.begins_with_zeros()) =>
            {
                *to = number;
            }
            _ => ranges.push((number, number)),
        }
    }
    let range =
        |(from, to): &(Number, Number)| if from == to { from.to_string() } else { format!("{from}-{to}") };
    let text = ranges.iter().map(range).collect::<Vec<_>>().join(",");
    if numbers.len() == 1 { text } else { format!("[{text}]") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> String {
        text.parse::<NodeSet>()
            .map_or_else(|error| panic!("{text}: {error}"), |set| set.names().collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn sets_are_unfolded() {
        for (text, hosts) in [
            ("mds", "mds"),
            ("oss[1-3]", "oss1 oss2 oss3"),
            ("oss[8-11]", "oss8 oss9 oss10 oss11"),
            ("oss[08-11]", "oss08 oss09 oss10 oss11"),
            ("oss[1,3-4,01]", "oss1 oss3 oss4 oss01"),
            ("oss[0-10/5]", "oss0 oss5 oss10"),
            ("oss1[0-2]5", "oss105 oss115 oss125"),
            ("r[1-2]n[1-2]-ib0", "r1n1-ib0 r1n2-ib0 r2n1-ib0 r2n2-ib0"),
            ("oss1.cluster,mds-1:8000", "mds-1:8000 oss1.cluster"),
            ("10.0.0.[1-2]", "10.0.0.1 10.0.0.2"),
            ("1-3", "1 2 3"),
            ("[1-2]a", "1a 2a"),
            ("b a,a", "a b"),
            (" a , b, ", "a b"),
            ("oss[1-5]!oss[2-3]", "oss1 oss4 oss5"),
            ("oss[1-5] - oss[2-3],oss9", "oss1 oss4 oss5 oss9"),
            ("oss[1-5]&oss[4-9]", "oss4 oss5"),
            ("oss[1-3]^oss[3-4]", "oss1 oss2 oss4"),
            ("a[1-4]!(a1,a2)", "a3 a4"),
            ("", ""),
        ] {
            assert_eq!(names(text), hosts, "{text}");
        }
    }

    #[test]
    fn invalid_sets_are_rejected() {
        for text in [
            "oss[1-",
            "oss[1-3",
            "oss]1",
            "oss[a-b]",
            "oss[3-1]",
            "oss[01-100]",
            "oss[1-4/0]",
            "oss[]",
            "oss[1][2]",
            "(a",
            "a)",
            "a(b)",
            "@group",
            "a,,b",
            "*",
            "oss[1-999999999]",
            "a[1-999]b[1-999]",
            "oss[99999999999999999999]",
            &"(".repeat(100_000),
        ] {
            assert!(text.parse::<NodeSet>().is_err(), "{text}");
        }
    }

    #[test]
    fn sets_are_folded() {
        for (text, folded) in [
            ("h1,h0,mds", "h[0-1],mds"),
            ("h8,h9,h10,h12", "h[8-10,12]"),
            ("h08,h09,h10,h100", "h[08-10,100]"),
            ("h9,h010", "h[9,010]"),
            ("r1n1,r1n2,r2n1,r2n2", "r[1-2]n[1-2]"),
            ("r1n1,r1n2,r2n1", "r1n[1-2],r2n1"),
            ("oss1-ib0,oss2-ib0", "oss[1-2]-ib0"),
        ] {
            assert_eq!(text.parse::<NodeSet>().unwrap().to_string(), folded, "{text}");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(3000))]

        /// Formatting a set and parsing the result gives the same set.
        #[test]
        fn folding_loses_nothing(
            names in proptest::collection::vec("[a-b]?0?[0-9]{1,2}(-0?[0-9])?c?", 0..12)
        ) {
            let set: NodeSet = names.join(",").parse().unwrap();
            proptest::prop_assert_eq!(set.to_string().parse::<NodeSet>().unwrap(), set);
        }
    }
}
