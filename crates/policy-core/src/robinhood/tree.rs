//! The syntax tree of a configuration. The names of blocks and keys ignore case.

use std::fmt::Display;
use std::path::Path;
use std::rc::Rc;

use super::{Error, Result};
use crate::condition::Expression;

#[derive(Debug, Clone)]
pub(super) struct Place {
    pub file: Rc<Path>,
    pub line: usize,
}

#[derive(Debug)]
pub(super) struct Block {
    pub place: Place,
    pub items: Vec<Item>,
}

#[derive(Debug)]
pub(super) struct Item {
    pub place: Place,
    pub name: String,
    /// The second word of a block's heading.
    pub id: Option<String>,
    pub body: Body,
}

#[derive(Debug)]
pub(super) enum Body {
    Value { text: String, arguments: Vec<String> },
    Block(Block),
    Expression(Expression<Term>),
}

#[derive(Debug, Clone)]
pub(super) struct Term {
    pub place: Place,
    pub name: String,
    pub form: Form,
}

#[derive(Debug, Clone)]
pub(super) enum Form {
    Comparison {
        operator: &'static str,
        value: String,
    },
    /// The name of a file class in a set.
    Class,
    /// A term with arguments in parentheses.
    Call,
}

impl Place {
    pub(super) fn error(&self, message: impl Display) -> Error {
        Error { place: Some((self.file.to_path_buf(), self.line)), message: message.to_string() }
    }
}

impl Block {
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn optional(&self, name: &str) -> Result<Option<&Item>> {
        at_most_one(self.all(name))
    }

    pub(super) fn required(&self, name: &str) -> Result<&Item> {
        self.optional(name)?.ok_or_else(|| self.place.error(format!("`{name}` is missing")))
    }

    pub(super) fn block(&self, name: &str) -> Result<Option<&Block>> {
        self.optional(name)?.map(Item::block).transpose()
    }

    pub(super) fn parse<T>(&self, name: &str, parser: fn(&str) -> Option<T>) -> Result<Option<T>> {
        self.optional(name)?.map(|item| item.parse(parser)).transpose()
    }

    pub(super) fn reject_keys_except(&self, names: &[&str]) -> Result<()> {
        self.items.iter().find(|item| !item.is_any(names)).map_or(Ok(()), |item| Err(item.unsupported()))
    }
}

pub(super) fn at_most_one<'a>(mut items: impl Iterator<Item = &'a Item>) -> Result<Option<&'a Item>> {
    match (items.next(), items.next()) {
        (_, Some(second)) => Err(second.place.error(format!("this `{}` is a duplicate", second.name))),
        (first, None) => Ok(first),
    }
}

impl Item {
    pub(super) fn is_any(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn has_id(&self, wanted: &str) -> bool {
        self.id.as_ref().is_some_and(|id| id.eq_ignore_ascii_case(wanted))
    }

    pub(super) fn unsupported(&self) -> Error {
        self.place.error(format!("`{}` is not supported", self.name))
    }

    fn needs(&self, expected: &str) -> Error {
        self.place.error(format!("`{}` needs {expected}", self.name))
    }

    pub(super) fn id(&self) -> Result<&str> {
        self.id.as_deref().ok_or_else(|| self.needs("a name"))
    }

    pub(super) fn block(&self) -> Result<&Block> {
        let Body::Block(block) = &self.body else { return Err(self.needs("a block of settings")) };
        Ok(block)
    }

    pub(super) fn expression(&self) -> Result<&Expression<Term>> {
        let Body::Expression(expression) = &self.body else {
            return Err(self.needs("a condition in braces"));
        };
        Ok(expression)
    }

    /// Returns the value and its arguments.
    pub(super) fn value_and_arguments(&self) -> Result<(&str, &[String])> {
        let Body::Value { text, arguments } = &self.body else { return Err(self.needs("a value")) };
        Ok((text, arguments))
    }

    pub(super) fn text(&self) -> Result<&str> {
        let (text, []) = self.value_and_arguments()? else {
            return Err(self.needs("a value without arguments"));
        };
        Ok(text)
    }

    pub(super) fn parse<T>(&self, parser: fn(&str) -> Option<T>) -> Result<T> {
        let text = self.text()?;
        parser(text).ok_or_else(|| self.place.error(format!("`{text}` is not valid for `{}`", self.name)))
    }
}
