//! Parses the text formats of Pacemaker's tools into the tree of a CIB.

pub(super) mod crm;
mod crm_constraints;
pub(super) mod pcs;
mod pcs_constraints;
mod pcs_lines;

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

use super::element::Element;

/// The sections of a `<configuration>` under construction.
#[derive(Default)]
struct Sections(BTreeMap<&'static str, Vec<Element>>);

impl Sections {
    fn add(&mut self, section: &'static str, element: Element) {
        self.0.entry(section).or_default().push(element);
    }

    fn into_configuration(self) -> Element {
        let sections =
            self.0.into_iter().map(|(name, children)| Element::new(name, 1).with_children(children));
        Element::new("configuration", 1).with_children(sections)
    }
}

/// A word of the input, with its quotes removed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Word {
    text: String,
    /// True if the word begins with a quote, so it is neither a keyword nor `name=value`.
    is_quoted: bool,
}

impl Word {
    fn pair(&self) -> Option<(&str, &str)> {
        if self.is_quoted { None } else { self.text.split_once('=') }
    }

    fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text == keyword
    }
}

/// Splits a line at blanks. A quote can open a word or the value of `name=value`. Returns `None` if a quote
/// is not closed.
fn words(text: &str) -> Option<Vec<Word>> {
    let mut words = Vec::new();
    let mut letters = text.chars().peekable();
    loop {
        while letters.next_if(|letter| letter.is_whitespace()).is_some() {}
        let Some(first) = letters.peek() else { return Some(words) };

        let mut word = Word { text: String::new(), is_quoted: matches!(first, '"' | '\'') };
        while let Some(letter) = letters.next_if(|letter| !letter.is_whitespace()) {
            if matches!(letter, '"' | '\'') && (word.text.is_empty() || word.text.ends_with('=')) {
                word.text += &read_quoted(&mut letters, letter)?;
            } else {
                word.text.push(letter);
            }
        }
        words.push(word);
    }
}

/// Reads up to the closing `quote`, which a backslash can escape.
fn read_quoted(letters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        match letters.next()? {
            '\\' if letters.peek() == Some(&quote) => text.extend(letters.next()),
            letter if letter == quote => return Some(text),
            letter => text.push(letter),
        }
    }
}

fn nvpair(name: &str, value: &str, line: usize) -> Element {
    Element::new("nvpair", line).with("name", name).with("value", value)
}

/// Builds a `<fencing-level>`. `target` has the attributes that select its nodes.
fn fencing_level(index: &str, devices: &str, target: &[(&str, &str)], line: usize) -> Element {
    let mut level = Element::new("fencing-level", line).with("index", index).with("devices", devices);
    for (name, value) in target {
        level.set(name, value);
    }
    level
}

fn resource_ref(id: &str, line: usize) -> Element {
    Element::new("resource_ref", line).with("id", id)
}

/// Parses one expression of a rule. The type of a comparison is `eq integer 1` in pcs, and `integer:eq 1` in
/// crmsh.
fn expression(words: &[&str], line: usize) -> Option<Element> {
    let element = Element::new("expression", line);
    let (attribute, value_type, operation, value) = match *words {
        ["date", ..] => return Some(Element::new("date_expression", line)),
        [operation @ ("defined" | "not_defined"), attribute] => {
            return Some(element.with("operation", operation).with("attribute", attribute));
        }
        [attribute, operation, value] => match operation.split_once(':') {
            Some((value_type, operation)) => (attribute, Some(value_type), operation, value),
            None => (attribute, None, operation, value),
        },
        [attribute, operation, value_type, value] => (attribute, Some(value_type), operation, value),
        _ => return None,
    };

    let mut element = element.with("attribute", attribute).with("operation", operation).with("value", value);
    if let Some(value_type) = value_type {
        element.set("type", value_type);
    }
    if let Some((source @ ("param" | "meta"), _)) = value.split_once('{') {
        element.set("value-source", source);
    }
    Some(element)
}
