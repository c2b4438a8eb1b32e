//! Reads typed values from YAML nodes, and collects the errors.
//!
//! An invalid value records an error and reads as `None`. The caller continues with a default in order to
//! find more errors; [`super::parse`] then discards the result.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;

use coordinatool_yaml::{Key, Node, sanitized};

use super::Problem;
use crate::keywords::UnknownWord;

const MAX_ERRORS: usize = 100;

#[derive(Default)]
pub(super) struct Errors(RefCell<BTreeSet<Problem>>);

impl Errors {
    fn add(&self, line: usize, message: &str) {
        let mut errors = self.0.borrow_mut();
        if errors.len() < MAX_ERRORS {
            errors.insert(Problem::new(line, message));
        }
    }

    pub(super) fn into_sorted(self) -> Vec<Problem> {
        self.0.into_inner().into_iter().collect()
    }
}

/// A value with the key and the line under which its errors are reported.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub key: &'a str,
    pub node: &'a Node,
    line: usize,
    errors: &'a Errors,
}

impl<'a> Field<'a> {
    pub(super) fn root(node: &'a Node, errors: &'a Errors) -> Self {
        Self { key: "", node, line: node.place.line, errors }
    }

    pub(super) fn error(self, message: impl Display) {
        let separator = if self.key.is_empty() { "" } else { ": " };
        self.errors.add(self.line, &format!("{}{separator}{message}", sanitized(self.key)));
    }

    fn unexpected<T>(self, expected: &str) -> Option<T> {
        self.error(format!("expected {expected}, but found {}", self.node.describe()));
        None
    }

    /// Parses a scalar that is not empty.
    pub(super) fn parse<T, E: Display>(self, parser: impl FnOnce(&str) -> Result<T, E>) -> Option<T> {
        match self.node.text().map(str::trim) {
            Some(text) if !text.is_empty() && !self.node.is_null() => {
                parser(text).map_err(|error| self.error(error)).ok()
            }
            _ => self.unexpected("a single value"),
        }
    }

    /// Parses a scalar, or each element of a list that is not empty.
    pub(super) fn parse_each<T, E: Display>(self, parser: impl Fn(&str) -> Result<T, E>) -> Option<Vec<T>> {
        let fields = if self.node.items().is_some() { self.list()? } else { vec![self] };
        if fields.is_empty() {
            self.error("the list is empty");
            return None;
        }
        // Parse all elements before collecting the results, so that the error of each one is recorded.
        let values: Vec<_> = fields.into_iter().map(|field| field.parse(&parser)).collect();
        values.into_iter().collect()
    }

    pub(super) fn list(self) -> Option<Vec<Self>> {
        let Some(items) = self.node.items() else { return self.unexpected("a list") };
        Some(items.iter().map(|node| Self { node, line: node.place.line, ..self }).collect())
    }

    /// Returns the entries of a mapping. Other values have none.
    pub(super) fn entries(self) -> impl Iterator<Item = Self> {
        let entry =
            move |(key, node): &'a (Key, Node)| Self { key: &key.text, node, line: key.place.line, ..self };
        self.node.entries().unwrap_or_default().iter().map(entry)
    }

    /// Checks that this is a mapping, and reports its unknown keys.
    pub(super) fn mapping(self, known: &[&'static str]) -> Option<Self> {
        if self.node.entries().is_none() {
            return self.unexpected("a mapping (`key: value`)");
        }
        for entry in self.entries().filter(|entry| !known.contains(&entry.key)) {
            let mut message = UnknownWord::new("key", entry.key, known).to_string();
            if entry.node.is_null() {
                message += " (in `{...}`, put single quotes around a value with commas)";
            }
            self.errors.add(entry.line, &message);
        }
        Some(self)
    }

    pub(super) fn get(self, key: &str) -> Option<Self> {
        self.entries().find(|entry| entry.key == key)
    }

    pub(super) fn has(self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn optional<T, E: Display>(
        self,
        key: &str,
        parser: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        self.get(key)?.parse(parser)
    }

    /// `meaning` completes the advice "set it to ...".
    pub(super) fn required(self, key: &str, meaning: &str) -> Option<Self> {
        if !self.has(key) {
            self.error(format!("`{key}` is missing; set it to {meaning}"));
        }
        self.get(key)
    }
}
