//! The tree of a CIB (Pacemaker's cluster information base). All input formats are parsed into it.
//!
//! Reading an attribute or a child marks it. Anything that is unmarked after the translation is reported as
//! an error, so a restriction that the importer does not know cannot be lost silently.

use std::cell::Cell;
use std::collections::BTreeMap;

use roxmltree::{Document, Node, ParsingOptions};

use super::error::InvalidInput;

/// Limits recursion. A CIB has about ten levels, plus those of nested rules.
const MAX_DEPTH: usize = 64;
const MAX_XML_NODES: u32 = 2_000_000;
/// Attributes that never affect the behavior of the cluster.
const LABELS: [&str; 2] = ["id", "description"];

#[derive(Debug)]
pub(super) struct Element {
    pub name: String,
    /// The line number in the input, starting at 1.
    pub line: usize,
    attributes: Vec<Attribute>,
    children: Vec<Element>,
    is_read: Cell<bool>,
}

#[derive(Debug)]
struct Attribute {
    name: String,
    value: String,
    is_read: Cell<bool>,
}

impl Element {
    pub(super) fn new(name: &str, line: usize) -> Self {
        let name = name.to_owned();
        Self { name, line, attributes: Vec::new(), children: Vec::new(), is_read: Cell::new(false) }
    }

    /// Parses XML that begins in line `first_line` of the input.
    pub(super) fn from_xml(text: &str, first_line: usize) -> Result<Self, InvalidInput> {
        let options = ParsingOptions { nodes_limit: MAX_XML_NODES, ..ParsingOptions::default() };
        let document = Document::parse_with_options(text, options).map_err(|error| match error {
            // roxmltree also reports extreme nesting this way, without a place. Each node takes at least a byte.
            roxmltree::Error::NodesLimitReached if text.len() < MAX_XML_NODES as usize => {
                InvalidInput::TooDeep { line: first_line, max_depth: MAX_DEPTH }
            }
            error => error.into(),
        })?;

        let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
        let line_of = |offset: usize| first_line + line_ends.partition_point(|end| *end < offset);
        Self::from_node(document.root_element(), &line_of, 0)
    }

    fn from_node(
        node: Node<'_, '_>,
        line_of: &dyn Fn(usize) -> usize,
        depth: usize,
    ) -> Result<Self, InvalidInput> {
        let mut element = Self::new(node.tag_name().name(), line_of(node.range().start));
        if depth > MAX_DEPTH {
            return Err(InvalidInput::TooDeep { line: element.line, max_depth: MAX_DEPTH });
        }
        for attribute in node.attributes() {
            element.set(attribute.name(), attribute.value());
        }
        for child in node.children().filter(Node::is_element) {
            element.push(Self::from_node(child, line_of, depth + 1)?);
        }
        Ok(element)
    }

    /// Adds an attribute. If the name is repeated, only the first value is ever read and the others are
    /// reported.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let is_read = Cell::new(LABELS.contains(&name));
        self.attributes.push(Attribute { name: name.to_owned(), value: value.to_owned(), is_read });
    }

    pub(super) fn with(mut self, name: &str, value: &str) -> Self {
        self.set(name, value);
        self
    }

    pub(super) fn push(&mut self, child: Self) {
        self.children.push(child);
    }

    pub(super) fn with_children(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.children.extend(children);
        self
    }

    /// Returns an attribute without marking it as read.
    pub(super) fn peek(&self, name: &str) -> Option<&str> {
        self.attributes.iter().find(|attribute| attribute.name == name).map(|attribute| &*attribute.value)
    }

    pub(super) fn id(&self) -> &str {
        self.peek("id").unwrap_or_default()
    }

    /// Returns an attribute and marks it as read.
    pub(super) fn read(&self, name: &str) -> Option<&str> {
        let attribute = self.attributes.iter().find(|attribute| attribute.name == name)?;
        attribute.is_read.set(true);
        Some(&attribute.value)
    }

    /// Marks an attribute as read because it is irrelevant.
    pub(super) fn ignore(&self, name: &str) {
        self.read(name);
    }

    /// Returns all attributes except `id` and `description`, and marks them as read.
    pub(super) fn read_attributes(&self) -> impl Iterator<Item = (&str, &str)> {
        let attributes = self.attributes.iter().filter(|attribute| !LABELS.contains(&&*attribute.name));
        attributes.inspect(|attribute| attribute.is_read.set(true)).map(|one| (&*one.name, &*one.value))
    }

    /// Returns the children that have one of these names, and marks them as read. Their content stays
    /// unmarked.
    pub(super) fn read_children(&self, names: &[&str]) -> Vec<&Self> {
        let children = self.children.iter().filter(|child| names.contains(&child.name.as_str()));
        children.inspect(|child| child.is_read.set(true)).collect()
    }

    /// Marks the element and all its content as read. Use this for an element that is irrelevant or was
    /// reported as a whole.
    pub(super) fn mark_all_read(&self) {
        self.is_read.set(true);
        self.attributes.iter().for_each(|attribute| attribute.is_read.set(true));
        self.children.iter().for_each(Self::mark_all_read);
    }

    /// Adds this element and its descendants to an index by name and id, which is used to resolve `id-ref`.
    pub(super) fn add_to_index<'a>(&'a self, index: &mut BTreeMap<(&'a str, &'a str), &'a Self>) {
        if let Some(id) = self.peek("id") {
            index.entry((&self.name, id)).or_insert(self);
        }
        self.children.iter().for_each(|child| child.add_to_index(index));
    }

    /// Names the element for a message: `line 12: rsc_location ban-ost0`.
    pub(super) fn label(&self) -> String {
        format!("line {}: {} {}", self.line, self.name, self.id()).trim_end().to_owned()
    }

    /// Describes each unread attribute and element below this one. Values are omitted, because they may be
    /// passwords.
    pub(super) fn list_unread(&self, found: &mut Vec<String>) {
        for attribute in self.attributes.iter().filter(|attribute| !attribute.is_read.get()) {
            found.push(format!("{}: attribute {}", self.label(), attribute.name));
        }
        for child in &self.children {
            if child.is_read.get() {
                child.list_unread(found);
            } else {
                found.push(child.label());
            }
        }
    }
}
