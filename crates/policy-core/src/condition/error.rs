//! Why a condition is invalid.

use std::path::PathBuf;

use super::parser::{MAX_NESTING, MAX_XATTR_NAME_BYTES};
use crate::keywords::UnknownWord;
use crate::layout::InvalidPoolName;
use crate::units::InvalidQuantity;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("unexpected character {0:?}; put text between straight quotes (\")")]
    UnexpectedCharacter(char),
    #[error("the closing quote of {quote}{} is missing", coordinatool_yaml::sanitized(text))]
    UnclosedQuote { quote: char, text: String },
    #[error("unexpected `[`; put a pattern with brackets between quotes")]
    UnquotedBracket,
    /// `found` is the token as a message shows it.
    #[error("expected {expected}, but found {found}")]
    UnexpectedToken { expected: Expected, found: String },
    #[error("parentheses are nested more than {MAX_NESTING} levels deep")]
    TooDeep,
    #[error("expected a list such as (a, b) after `{attribute} in`")]
    MissingList { attribute: String },
    #[error("compare `{attribute}` with {operators}")]
    WrongOperator { attribute: String, operators: &'static str },
    #[error("write `{number}{unit}` without a space")]
    SplitQuantity { number: String, unit: String },
    #[error("write the OST index `{0}` in decimal, without leading zeros")]
    PaddedOstIndex(String),
    #[error("`{0}` is ambiguous; write `{0}in` for minutes, or give months in days, like 180d")]
    AmbiguousAge(String),
    #[error("the user `{0}` is unknown on this host; check the name, or use the id")]
    UnknownUser(String),
    #[error("the group `{0}` is unknown on this host; check the name, or use the id")]
    UnknownGroup(String),
    #[error("`{0}` has a wildcard or is longer than {MAX_XATTR_NAME_BYTES} bytes")]
    InvalidXattrName(String),
    #[error("`{0}` needs a namespace and a name, as in `xattr.user.keep`")]
    IncompleteXattrName(String),
    #[error("invalid pattern \"{pattern}\": {cause}")]
    InvalidPattern { pattern: String, cause: PatternError },
    #[error(
        "the path \"{path}\" is not under the mount point {}; a path without the leading slash is relative \
         to it",
        mount.display()
    )]
    OutsideMount { path: String, mount: PathBuf },
    #[error(transparent)]
    UnknownWord(#[from] UnknownWord),
    #[error(transparent)]
    InvalidQuantity(#[from] InvalidQuantity),
    #[error(transparent)]
    InvalidPoolName(#[from] InvalidPoolName),
}

/// The token that the parser needed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Expected {
    #[error("`and` or `or`")]
    Connective,
    #[error("`{0}`")]
    ClosingBracket(&'static str),
    #[error("a comparison such as `size > 1GiB`")]
    Comparison,
    #[error("{operators} after `{attribute}`")]
    Operator { attribute: String, operators: &'static str },
    #[error("a value for `{attribute}`")]
    Value { attribute: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("a range in `[...]` is reversed")]
    ReversedRange,
    #[error("a `[` has no `]`; write `\\[` for the character itself")]
    UnclosedClass,
    #[error("named character classes are not supported; use a range such as [0-9]")]
    NamedClass,
    #[error("`[...]` accepts only ASCII characters")]
    NonAsciiClass,
    #[error("it ends with a backslash")]
    FinalBackslash,
    #[error("braces are not expanded; use `in (...)`, or `\\{{` for the character")]
    Braces,
    #[error("no file can have this name")]
    ImpossibleName,
    #[error("a name cannot contain a slash; use `path`")]
    SlashInName,
    #[error("this path names a directory, and `==` does not match the files inside it; use `path under`")]
    EqualsDirectory,
    #[error("the path is empty; the root directory is \".\"")]
    EmptyPath,
    #[error("`~` and variables are not expanded; put `\\` before a literal `~` or `$`")]
    ShellExpansion,
    #[error("write the path without `..`")]
    ParentDirectory,
    #[error("`**` must stand between slashes, as in \"**/*.tmp\"")]
    PartialDoubleStar,
}
