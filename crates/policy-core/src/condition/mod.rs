//! Conditions on files, such as `size > 1GiB and last_access > 30d`.

mod error;
mod expression;
mod glob;
mod lexer;
mod parser;
mod predicate;
#[cfg(test)]
mod tests;

use std::path::Path;

use coordinatool_policy_api::time::Timestamp;

pub use self::error::{Expected, ParseError, PatternError};
pub use self::expression::Expression;
pub(crate) use self::glob::{Glob, escape};
pub use self::parser::ambiguous_ages;
pub(crate) use self::parser::ost_index;
use self::predicate::FileTime;
pub use self::predicate::Predicate;
pub(crate) use self::predicate::{Comparison, Quantity};
use crate::deleted::Accuracy;
use crate::file::{Attributes, Xattr};

/// A file under one of its names. `None` is an unknown value.
#[derive(Debug, Clone, Copy)]
pub struct FileView<'a> {
    pub attributes: &'a Attributes,
    /// [`Accuracy::Current`] for every file that still exists. Only a deleted file can have another value.
    pub accuracy: Accuracy,
    pub name: Option<&'a [u8]>,
    /// Relative to the root of the file system.
    pub path: Option<&'a [u8]>,
    pub xattrs: Option<&'a [Xattr]>,
}

/// The result of a condition, in three-valued logic: `min` is "and", and `max` is "or".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Truth {
    False,
    Unknown,
    True,
}

impl std::ops::Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::False => Self::True,
            Self::Unknown => Self::Unknown,
            Self::True => Self::False,
        }
    }
}

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

/// Resolves the names of users and groups.
pub trait Accounts {
    fn uid(&self, name: &str) -> Option<u32>;
    fn gid(&self, name: &str) -> Option<u32>;
}

/// Resolves no name, so that conditions must use numeric ids.
#[derive(Debug, Clone, Copy)]
pub struct NoAccounts;

impl Accounts for NoAccounts {
    fn uid(&self, _name: &str) -> Option<u32> {
        None
    }

    fn gid(&self, _name: &str) -> Option<u32> {
        None
    }
}

/// The surroundings in which a condition is parsed.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// Absolute paths must be under this mount point.
    pub mount: &'a Path,
    pub accounts: &'a dyn Accounts,
}

/// `Display` gives the canonical text, which parses to the same condition. Approvals of rules are stored in
/// this form, so it must not change between versions.
pub type Condition = Expression<Predicate>;

impl Condition {
    pub fn parse(text: &str, context: &Context<'_>) -> Result<Self, ParseError> {
        parser::parse(text, context)
    }

    /// Does not allocate.
    pub fn evaluate(&self, file: &FileView<'_>, now: Timestamp) -> Truth {
        self.truth(&|predicate| predicate.holds(file, now).map_or(Truth::Unknown, Truth::from))
    }

    /// Returns the names of the extended attributes that the condition tests.
    pub fn xattrs(&self) -> Vec<String> {
        let name = |predicate: &Predicate| match predicate {
            Predicate::Xattr { name, .. } => Some(name.clone()),
            _ => None,
        };
        self.leaves().into_iter().filter_map(name).collect()
    }

    pub(crate) fn tests_project(&self) -> bool {
        self.leaves()
            .into_iter()
            .any(|predicate| matches!(predicate, Predicate::Number(Quantity::Project, ..)))
    }

    pub fn tests_last_access(&self) -> bool {
        self.leaves().into_iter().any(|predicate| matches!(predicate, Predicate::Age(FileTime::Access, ..)))
    }

    /// Returns the times after `now` at which the result can change if the file stays as it is, earliest
    /// first.
    pub fn changes_after(&self, file: &Attributes, now: Timestamp) -> Vec<Timestamp> {
        let changes = self.leaves().into_iter().filter_map(|predicate| predicate.changes_at(file));
        let mut times: Vec<_> = changes.filter(|time| *time > now).collect();
        times.sort();
        times.dedup();
        times
    }
}
