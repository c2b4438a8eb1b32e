//! A value of a YAML file together with the location at which its errors are reported.

use crate::{Key, Node, Place, sanitized};

/// The rules in which the kinds of YAML files differ.
#[derive(Debug, Clone, Copy)]
pub struct Dialect {
    pub null: NullValue,
    pub errors_at: ErrorLocation,
    /// Whether a mapping may have additional keys that start with `x-`, for example to hold anchors.
    pub allows_extension_keys: bool,
    /// Further errors are dropped.
    pub max_errors: usize,
}

/// The meaning of `key:` without a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NullValue {
    /// The same as leaving the key out.
    Missing,
    /// The key is present, so reading its value is an error.
    Invalid,
}

/// Where an error in the value of a key is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorLocation {
    /// At the value, with the whole key path, such as `hosts[1].fence_agent`.
    ValueWithPath,
    /// At the key, with the name of this key alone.
    Key,
}

/// The source position and key path at which a problem is reported.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub place: Place,
    /// The key path, such as `hosts[1].fence_agent`.
    pub path: String,
}

impl Location {
    pub fn new(place: Place, path: &str) -> Self {
        Self { place, path: path.to_owned() }
    }

    /// Returns this location with `key` appended to the key path. The position in the file stays the same.
    pub fn key(&self, key: &str) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { place: self.place, path }
    }

    /// Returns this location with `[number]` appended to the key path. The position in the file stays the
    /// same.
    pub fn item(&self, number: usize) -> Self {
        Self { place: self.place, path: format!("{}[{number}]", self.path) }
    }

    /// Returns the same key path at another position.
    pub fn reported_at(&self, place: Place) -> Self {
        Self::new(place, &self.path)
    }
}

/// A value and its location. A missing value has the position of its mapping, and reads as `None` without an
/// error.
#[derive(Clone)]
pub struct Field<'a> {
    pub at: Location,
    pub node: Option<&'a Node>,
    pub(crate) dialect: &'static Dialect,
}

impl<'a> Field<'a> {
    /// Returns the value of a key in this mapping, which may be missing.
    pub fn get(&self, key: &str) -> Self {
        self.find(key).unwrap_or_else(|| Self { at: self.at.key(key), node: None, dialect: self.dialect })
    }

    /// Like [`Self::get`], but returns `None` for a missing value.
    pub fn find(&self, name: &str) -> Option<Self> {
        let (key, node) = self.node?.entries()?.iter().find(|(key, _)| key.text == name)?;
        if node.is_null() && self.dialect.null == NullValue::Missing {
            return None;
        }
        Some(self.entry(key, node))
    }

    pub fn has(&self, key: &str) -> bool {
        self.find(key).is_some()
    }

    /// Returns the text of a scalar, without reporting an error for another value.
    pub fn text(&self) -> Option<&'a str> {
        self.node?.text()
    }

    /// Returns the keys and values of a mapping, including null values. Other values have no entries.
    pub fn entries(&self) -> Vec<(&'a Key, Self)> {
        let entries = self.node.and_then(Node::entries).unwrap_or_default();
        entries.iter().map(|(key, node)| (key, self.entry(key, node))).collect()
    }

    /// Returns the elements of a list, or else this value as the only element. All have this key path.
    pub fn elements(&self) -> Vec<Self> {
        let Some(node) = self.node else { return Vec::new() };
        match node.items() {
            Some(items) => items.iter().map(|item| self.part(item)).collect(),
            None => vec![self.clone()],
        }
    }

    /// Returns a node inside this value, with its own position and this key path.
    pub fn part(&self, node: &'a Node) -> Self {
        Self { at: self.at.reported_at(node.place), node: Some(node), dialect: self.dialect }
    }

    fn entry(&self, key: &Key, node: &'a Node) -> Self {
        let name = sanitized(&key.text);
        let at = match self.dialect.errors_at {
            ErrorLocation::ValueWithPath => Location { place: node.place, ..self.at.key(&name) },
            ErrorLocation::Key => Location { place: key.place, path: name },
        };
        Self { at, node: Some(node), dialect: self.dialect }
    }

    pub(crate) fn item(&self, number: usize, node: &'a Node) -> Self {
        match self.dialect.errors_at {
            ErrorLocation::ValueWithPath => {
                let at = Location { place: node.place, ..self.at.item(number) };
                Self { at, node: Some(node), dialect: self.dialect }
            }
            ErrorLocation::Key => self.part(node),
        }
    }
}
