//! Parses YAML, including JSON, into a tree with source positions.
//!
//! The parser does not recurse, and it limits nesting depth and size, also after aliases are expanded.
//!
//! A [`Reader`] converts the [`Field`]s of the tree to typed values, and collects the errors.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod field;
mod problem;
mod reader;

use std::collections::{BTreeMap, BTreeSet};

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, Tag};

pub use field::{Dialect, ErrorLocation, Field, Location, NullValue};
pub use problem::Problem;
pub use reader::{MAX_DURATION, Names, Reader};

pub const MAX_TEXT_BYTES: usize = 16 << 20;
/// Maximum nesting depth. A valid configuration needs nine levels.
pub const MAX_DEPTH: usize = 32;
/// Maximum number of values after aliases are expanded.
pub const MAX_NODES: usize = 2_000_000;
/// A long text counts as several values towards [`MAX_NODES`], because each alias copies the text. This is
/// the number of bytes per additional value.
const TEXT_BYTES_PER_NODE: usize = 256;
/// Parsing stops after this many errors.
const MAX_FAULTS: usize = 100;
/// The parser numbers anchors from 1.
const NO_ANCHOR: usize = 0;

/// A source position. Line and column are 1-based.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Place {
    /// The index of the file; 0 is the main configuration file.
    pub file: usize,
    pub line: usize,
    /// Counted in characters.
    pub column: usize,
}

impl Place {
    fn of(file: usize, mark: Marker) -> Self {
        Self { file, line: mark.line().max(1), column: mark.col() + 1 }
    }
}

/// A YAML value and its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The position where the value starts.
    pub place: Place,
    pub value: Value,
    /// The number of nodes in this subtree, including this one. See [`TEXT_BYTES_PER_NODE`].
    size: usize,
}

/// The content of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string, number, boolean or null.
    Scalar {
        /// The text with quotes and escapes resolved.
        text: String,
        /// A quoted scalar is always a string, even if it looks like null.
        quoted: bool,
    },
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in file order.
    Map(Vec<(Key, Node)>),
}

/// A key of a mapping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    pub place: Place,
    pub text: String,
}

impl Node {
    /// Creates a node and computes its size.
    pub fn new(place: Place, value: Value) -> Self {
        let size = 1 + match &value {
            Value::Scalar { text, .. } => text.len() / TEXT_BYTES_PER_NODE,
            Value::List(items) => items.iter().map(|node| node.size).sum(),
            Value::Map(items) => {
                items.iter().map(|(key, node)| key.text.len() / TEXT_BYTES_PER_NODE + node.size).sum()
            }
        };
        Self { place, value, size }
    }

    /// Returns whether this is YAML's null.
    pub fn is_null(&self) -> bool {
        matches!(&self.value, Value::Scalar { text, quoted: false }
            if matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL"))
    }

    /// Returns the keys and values of a mapping.
    pub fn entries(&self) -> Option<&[(Key, Node)]> {
        if let Value::Map(entries) = &self.value { Some(entries) } else { None }
    }

    /// Returns the text of a scalar.
    pub fn text(&self) -> Option<&str> {
        if let Value::Scalar { text, .. } = &self.value { Some(text) } else { None }
    }

    /// Returns the elements of a list.
    pub fn items(&self) -> Option<&[Node]> {
        if let Value::List(items) = &self.value { Some(items) } else { None }
    }

    /// Returns the value of a key in a mapping.
    pub fn get(&self, name: &str) -> Option<&Node> {
        self.entries()?.iter().find(|(key, _)| key.text == name).map(|(_, node)| node)
    }

    /// Returns the total length of the scalars in this subtree.
    pub fn text_bytes(&self) -> usize {
        match &self.value {
            Value::Scalar { text, .. } => text.len(),
            Value::List(items) => items.iter().map(Self::text_bytes).sum(),
            Value::Map(entries) => entries.iter().map(|(_, node)| node.text_bytes()).sum(),
        }
    }

    /// Describes the value for an error message.
    pub fn describe(&self) -> String {
        match &self.value {
            _ if self.is_null() => "no value".to_owned(),
            Value::Scalar { text, .. } if text.chars().count() > 40 => "a long string".to_owned(),
            Value::Scalar { text, .. } => format!("{text:?}"),
            Value::List(_) => "a list".to_owned(),
            Value::Map(_) => "a mapping".to_owned(),
        }
    }
}

/// A YAML syntax or structure error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub place: Place,
    /// The path of the enclosing value, such as `hosts[1]`.
    pub path: String,
    pub message: String,
    /// How to fix the error.
    pub hint: Option<&'static str>,
}

/// Parses a single YAML document. `file` is the index stored in each [`Place`]. It stops after `MAX_FAULTS`
/// errors.
///
/// # Errors
/// Returns all errors, including duplicate keys, up to the first one that makes the rest unreadable.
pub fn parse(text: &str, file: usize) -> Result<Node, Vec<Fault>> {
    let mut builder = Builder::default();
    let whole_file = Place { file, ..Place::default() };
    if text.len() > MAX_TEXT_BYTES {
        builder.give_up(whole_file, format!("the file is larger than {MAX_TEXT_BYTES} bytes"), None);
    }

    // Some editors write a byte order mark at the start.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut parser = Parser::new_from_str(text);
    let mut has_seen_document = false;
    while !builder.has_given_up && builder.faults.len() < MAX_FAULTS {
        match parser.next_event() {
            None | Some(Ok((Event::StreamEnd, _))) => break,
            Some(Ok((Event::DocumentStart(_), span))) if has_seen_document => {
                let message = "a second document starts here, but the configuration must be a single YAML \
                               document";
                builder.give_up(
                    Place::of(file, span.start),
                    message.to_owned(),
                    Some("remove the `---` line"),
                );
            }
            Some(Ok((Event::DocumentStart(_), _))) => has_seen_document = true,
            Some(Ok((event, span))) => builder.handle(event, Place::of(file, span.start)),
            Some(Err(error)) => {
                let (place, hint) = likely_cause(text, Place::of(file, *error.marker()));
                builder.give_up(place, format!("invalid YAML: {}", error.info()), hint);
            }
        }
    }

    if builder.root.is_none() && builder.faults.is_empty() {
        builder.add_fault(whole_file, "the file is empty".to_owned(), None);
    }
    match builder.root {
        Some(root) if builder.faults.is_empty() => Ok(root),
        _ => Err(builder.faults),
    }
}

/// Looks for a common mistake behind the syntax error at `place`. Returns the place to report, and a hint.
fn likely_cause(text: &str, place: Place) -> (Place, Option<&'static str>) {
    if let Some(tab) = tab_near(text, place) {
        (tab, Some("indent with spaces; YAML does not allow tabs"))
    } else if let Some(space) = no_break_space(text, place) {
        (space, Some("this line contains a no-break space; replace it with a normal space"))
    } else if is_after_comma_in_parentheses(text, place) {
        (place, Some("in `{...}` or `[...]`, put single quotes around a value with commas"))
    } else {
        (place, None)
    }
}

/// Recognizes a value such as `name in ("a", "b")`, which a one-line mapping or list splits at the comma.
fn is_after_comma_in_parentheses(text: &str, place: Place) -> bool {
    let line = text.lines().nth(place.line.saturating_sub(1)).unwrap_or_default();
    let before: String = line.chars().take(place.column).collect();
    before
        .rsplit_once('(')
        .is_some_and(|(outside, inside)| outside.contains(['{', '[']) && inside.contains(','))
}

/// Finds a tab in the indentation of the line at `place` or of a neighboring line.
fn tab_near(text: &str, place: Place) -> Option<Place> {
    for (line, number) in text.lines().zip(1..).skip(place.line.saturating_sub(2)).take(3) {
        let spaces = line.len() - line.trim_start_matches(' ').len();
        if line[spaces..].starts_with('\t') {
            return Some(Place { line: number, column: spaces + 1, ..place });
        }
    }
    None
}

/// Finds the first no-break space that is used as indentation or after a key, up to the line at `place`. Text
/// copied from web pages often has them.
fn no_break_space(text: &str, place: Place) -> Option<Place> {
    for (line, number) in text.lines().zip(1..=place.line) {
        let Some((before, _)) = line.split_once('\u{a0}') else { continue };
        if !before.contains('#') && (before.ends_with(':') || before.trim_matches([' ', '-']).is_empty()) {
            return Some(Place { line: number, column: before.chars().count() + 1, ..place });
        }
    }
    None
}

/// A list or mapping that is still being parsed.
struct OpenCollection {
    node: Node,
    /// The parser's number for the anchor of this node, or [`NO_ANCHOR`].
    anchor: usize,
    /// The keys that this mapping already has. They are used to detect duplicates.
    keys: BTreeSet<String>,
    /// The key whose value comes next.
    pending_key: Option<Key>,
}

#[derive(Default)]
struct Builder {
    open_collections: Vec<OpenCollection>,
    anchors: BTreeMap<usize, Node>,
    root: Option<Node>,
    nodes: usize,
    faults: Vec<Fault>,
    has_given_up: bool,
}

impl Builder {
    fn add_fault(&mut self, place: Place, message: String, hint: Option<&'static str>) {
        self.faults.push(Fault { place, path: self.path(), message, hint });
    }

    /// Returns the key path of the value that is being parsed.
    fn path(&self) -> String {
        let mut path = String::new();
        for collection in &self.open_collections {
            match (collection.node.items(), &collection.pending_key) {
                (Some(items), _) => path += &format!("[{}]", items.len()),
                (_, Some(key)) if path.is_empty() => path += &sanitized(&key.text),
                (_, Some(key)) => path += &format!(".{}", sanitized(&key.text)),
                (None, None) => {}
            }
        }
        path
    }

    fn give_up(&mut self, place: Place, message: String, hint: Option<&'static str>) {
        self.add_fault(place, message, hint);
        self.has_given_up = true;
    }

    fn handle(&mut self, event: Event<'_>, place: Place) {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let quoted =
                    style != ScalarStyle::Plain || tag.as_deref().is_some_and(|tag| tag.suffix == "str");
                self.refuse_tag(tag.as_deref(), place);
                self.add(Node::new(place, Value::Scalar { text: text.into_owned(), quoted }), anchor);
            }
            Event::SequenceStart(anchor, tag) => {
                self.open(place, Value::List(Vec::new()), anchor, tag.as_deref())
            }
            Event::MappingStart(anchor, tag) => {
                self.open(place, Value::Map(Vec::new()), anchor, tag.as_deref())
            }
            Event::SequenceEnd | Event::MappingEnd => match self.open_collections.pop() {
                Some(collection) => self.add(collection.node, collection.anchor),
                None => self.has_given_up = true,
            },
            Event::Alias(anchor) => self.expand_alias(anchor, place),
            _ => {}
        }
    }

    /// Adds a copy of an anchored value. The copy keeps the position of the original.
    fn expand_alias(&mut self, anchor: usize, place: Place) {
        // A value is stored under its anchor only when it is complete.
        let Some(node) = self.anchors.get(&anchor) else {
            return self.give_up(place, "this alias is inside the value that it refers to".to_owned(), None);
        };

        // Check the limits before copying, because nested aliases grow exponentially.
        let depth = self.open_collections.len() + height(node);
        self.count_against_limit(node.size, place);
        if depth > MAX_DEPTH + 1 {
            self.give_up(place, format!("values are nested more than {MAX_DEPTH} levels deep"), None);
        }

        if !self.has_given_up
            && let Some(node) = self.anchors.get(&anchor)
        {
            self.add(node.clone(), NO_ANCHOR);
        }
    }

    fn refuse_tag(&mut self, tag: Option<&Tag>, place: Place) {
        const CORE: &str = "tag:yaml.org,2002:";
        if let Some(tag) = tag.filter(|tag| tag.handle != CORE && tag.handle != "!!") {
            let message = format!("the YAML tag {}{} is not supported", tag.handle, tag.suffix);
            self.add_fault(place, message, Some("quote a string that starts with !"));
        }
    }

    fn open(&mut self, place: Place, empty: Value, anchor: usize, tag: Option<&Tag>) {
        self.refuse_tag(tag, place);
        let is_key = self
            .open_collections
            .last()
            .is_some_and(|last| last.node.entries().is_some() && last.pending_key.is_none());
        if is_key {
            let hint = Some("quote a string that starts with { or [");
            self.give_up(place, "a key must be a string".to_owned(), hint);
        } else if self.open_collections.len() >= MAX_DEPTH {
            self.give_up(place, format!("values are nested more than {MAX_DEPTH} levels deep"), None);
        } else {
            self.open_collections.push(OpenCollection {
                node: Node::new(place, empty),
                anchor,
                keys: BTreeSet::new(),
                pending_key: None,
            });
        }
    }

    fn count_against_limit(&mut self, more: usize, place: Place) {
        self.nodes = self.nodes.saturating_add(more);
        if self.nodes > MAX_NODES && !self.has_given_up {
            self.give_up(
                place,
                format!("the file has more than {MAX_NODES} values after expanding aliases"),
                None,
            );
        }
    }

    /// Adds a complete value to the list or mapping that is open, or makes it the root. `anchor` is the id
    /// under which aliases refer to the value, or `NO_ANCHOR`. The value is dropped if the document exceeds
    /// `MAX_NODES`.
    fn add(&mut self, node: Node, anchor: usize) {
        // A value with an anchor (`&name`) is stored a second time, for its aliases. That copy counts too.
        self.count_against_limit(1, node.place);
        if anchor != NO_ANCHOR {
            self.count_against_limit(node.size, node.place);
        }
        if self.has_given_up {
            return;
        }
        if anchor != NO_ANCHOR {
            self.anchors.insert(anchor, node.clone());
        }

        let Some(collection) = self.open_collections.last_mut() else {
            self.root = Some(node);
            return;
        };
        if let Value::List(items) = &mut collection.node.value {
            collection.node.size += node.size;
            items.push(node);
            return;
        }

        // In a mapping, keys and values alternate. `pending_key` is the key that waits for its value.
        if collection.pending_key.is_some() {
            self.add_entry(node);
        } else if let Value::Scalar { text, .. } = node.value {
            collection.pending_key = Some(Key { place: node.place, text });
        } else {
            self.give_up(node.place, "a key must be a string".to_owned(), None);
        }
    }

    /// Adds the value for the pending key of the mapping that is open.
    fn add_entry(&mut self, value: Node) {
        let Some(OpenCollection { node: mapping, keys, pending_key, .. }) = self.open_collections.last_mut()
        else {
            return;
        };
        let (Value::Map(entries), Some(key)) = (&mut mapping.value, pending_key.as_ref()) else { return };
        mapping.size += key.text.len() / TEXT_BYTES_PER_NODE + value.size;
        if keys.insert(key.text.clone()) {
            entries.extend(pending_key.take().map(|key| (key, value)));
            return;
        }

        // Clear `pending_key` only after `add_fault`, so that the key path in the error includes this key.
        let first = entries.iter().find(|(other, _)| other.text == key.text);
        let line = first.map_or(0, |(other, _)| other.place.line);
        let place = key.place;
        self.add_fault(place, format!("duplicate key; it is already defined in line {line}"), None);
        if let Some(collection) = self.open_collections.last_mut() {
            collection.pending_key = None;
        }
    }
}

/// Returns the nesting depth of a value. [`MAX_DEPTH`] bounds the recursion.
fn height(node: &Node) -> usize {
    match &node.value {
        Value::Scalar { .. } => 1,
        Value::List(items) => 1 + items.iter().map(height).max().unwrap_or(0),
        Value::Map(items) => 1 + items.iter().map(|(_, node)| height(node)).max().unwrap_or(0),
    }
}

/// Truncates and escapes text from the file, so that it fits on one line of a message.
pub fn sanitized(text: &str) -> String {
    text.chars().take(60).collect::<String>().escape_debug().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(text: &str) -> Vec<(usize, String, String)> {
        let faults = parse(text, 0).expect_err(text);
        faults.into_iter().map(|fault| (fault.place.line, fault.path, fault.message)).collect()
    }

    #[test]
    fn invalid_yaml_is_reported_with_its_line() {
        let table: [(&str, usize, &str); 9] = [
            ("", 0, "empty"),
            ("# nothing\n", 0, "empty"),
            ("a: 1\n\tb: 2\n", 2, "YAML"),
            ("a: [1\n", 2, "YAML"),
            ("a: 1\n---\nb: 1\n", 2, "second document"),
            ("a: 1\n? [b]\n: 2\n", 2, "key must be"),
            ("a: !secret x\n", 1, "!secret"),
            ("a: &x [*x]\n", 1, "alias"),
            ("a: *x\n", 1, "YAML"),
        ];
        for (text, line, message) in table {
            let found = faults(text);
            assert!(found[0].0 == line && found[0].2.contains(message), "{text:?}: {found:?}");
        }
        let tab = parse("a:\n\tb: 2\n", 0).expect_err("tab");
        assert!(tab[0].hint.is_some_and(|hint| hint.contains("spaces")), "{tab:?}");
        let pasted = parse("a:\u{a0}1\n# b\nc: 2\n", 0).expect_err("no-break space");
        assert!(pasted[0].place.line == 1 && pasted[0].hint.is_some(), "{pasted:?}");
    }

    /// The YAML specification forbids these, but released versions have read them.
    #[test]
    fn lax_yaml_stays_readable() {
        let table = [
            ("a:\n  - 'x\n  y'\n", "x y"),
            ("a: [>1G]\n", ">1G"),
            ("a: [|x]\n", "|x"),
            ("# \u{c}\na: [x] # it\u{92}s\n", "x"),
        ];
        for (text, expected) in table {
            let root = parse(text, 0).expect(text);
            assert_eq!(root.get("a").and_then(Node::items).unwrap()[0].text(), Some(expected));
        }
    }

    #[test]
    fn every_duplicate_key_is_reported() {
        let found = faults("a: 1\nb:\n- c: 1\n- d: 1\n  d: 2\na: 3\n");
        let expected = [(5, "b[1].d", "line 4"), (6, "a", "line 1")];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for ((line, path, message), (in_line, key, expected_text)) in found.iter().zip(expected) {
            assert!(*line == in_line && path == key && message.contains(expected_text), "{found:?}");
        }
    }

    #[test]
    fn alias_expansion_is_bounded() {
        let node = parse("a: &x {y: 1}\nb: *x\n", 0).expect("aliases");
        let Value::Map(items) = node.value else { panic!("{node:?}") };
        assert_eq!(items[0].1.value, items[1].1.value);
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
        for n in 1..20 {
            let last = format!("*a{}", n - 1);
            bomb += &format!("a{n}: &a{n} [{}]\n", vec![last; 9].join(", "));
        }
        let found = faults(&bomb);
        assert!(found[0].2.contains("values") || found[0].2.contains("deep"), "{found:?}");
        let long_text = format!("a: &a {}\nb: [{}]\n", "x".repeat(1 << 20), vec!["*a"; 600].join(", "));
        assert!(faults(&long_text)[0].2.contains("values"));
        for deep in ["[".repeat(100_000), "- ".repeat(100_000), "{a: ".repeat(100_000), "? ".repeat(10_000)] {
            faults(&deep);
        }
    }

    #[test]
    fn null_is_distinguished_from_strings_and_numbers() {
        let node = parse("{a: 1, b: \"1\", c: ~, d: !!str null, e: , \"f\": 'x'}", 0).expect("json");
        let Value::Map(items) = &node.value else { panic!("{node:?}") };
        let nulls: Vec<bool> = items.iter().map(|(_, node)| node.is_null()).collect();
        assert_eq!(nulls, [false, false, true, false, true, false]);
        assert_eq!(items[5].0.text, "f");
    }
}
