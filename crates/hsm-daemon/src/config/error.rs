//! The reasons why the value of a configuration key is rejected.

use coordinatool_base::config::NumberError;
use coordinatool_base::size::SizeError;
use coordinatool_config::InvalidValue;
use coordinatool_hsm_store::redis::{NamespaceError, UrlError};
use lustreapi_sys::abi::LUSTRE_MAXFSNAME;

use crate::failover::evict::CLIENT_PLACEHOLDER;

const LIMIT_SYNTAX: &str = "max=N, bytes=SIZE (with K, M, G or T) or rate=N/s (or N/min, N/h)";

/// A defect of a value. The message names neither the key nor the line, which the loader adds.
///
/// A `suggestion` is the result of `did_you_mean`, and may be empty.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ValueError {
    /// The error message of a parser that all programs share. These parsers return text, and their public
    /// interface cannot change.
    #[error("{0}")]
    Shared(String),
    /// The value has several words, and one of them is invalid.
    #[error("{part}: {source}")]
    Part { part: &'static str, source: Box<ValueError> },
    /// An error in the value, followed by advice on what to write instead.
    #[error("{source}; {advice}")]
    WithAdvice { source: Box<ValueError>, advice: &'static str },

    #[error("must not be empty")]
    Empty,
    #[error("`{value}` is not valid; expected {expected}")]
    Malformed { value: String, expected: &'static str },
    #[error("`{value}` is not one of {choices}{suggestion}")]
    NotOneOf { value: String, choices: &'static str, suggestion: String },
    #[error("`{value}` is neither {first} nor {second}")]
    Neither { value: String, first: &'static str, second: &'static str },
    #[error("more than {maximum} {things}")]
    TooMany { maximum: usize, things: &'static str },
    #[error("`{0}` has an unclosed quote")]
    UnclosedQuote(String),
    #[error(transparent)]
    Number(#[from] NumberError),
    #[error(transparent)]
    Size(#[from] SizeError),
    /// The text does not have the type that the table of keys declares.
    #[error(transparent)]
    Declared(#[from] InvalidValue),

    #[error("`{value}` is not a store type; expected redis, embedded or none{suggestion}")]
    UnknownStore { value: String, suggestion: String },
    #[error(
        "`{0}` is not a valid file system name; expected 1 to {LUSTRE_MAXFSNAME} letters, digits, `_` or `-`"
    )]
    InvalidFsname(String),
    #[error("the command must contain `{CLIENT_PLACEHOLDER}`, which stands for the client's UUID")]
    NoClientPlaceholder,
    #[error("`{0}` has no hash count; expected TAG N HOST...")]
    NoHashCount(String),
    #[error("`{word}`: {cause}; write ranges as `mover[0-3]` or `mover[08-11,15]`")]
    InvalidRange { word: String, cause: String },
    #[error("an earlier line gives `{0}` a different role")]
    ConflictingRole(String),

    #[error("`{name}` is not a valid hint name; a valid example: {example} in a request's data")]
    InvalidHintName { name: String, example: &'static str },
    #[error("`{value}` is not a hint; expected {expected}")]
    NotAHint { value: String, expected: &'static str },
    #[error("`hint` needs a name; write hint:NAME")]
    HintWithoutName,
    #[error(
        "the weights add up to {0} percent; the maximum is 90, so that priority classes without a weight \
         still make progress"
    )]
    WeightsTooHigh(u32),

    #[error("`{0}` is not a rate (expected N/s, N/min or N/h)")]
    NotARate(String),
    #[error("`{rate}` is not a rate (expected N/s, N/min or N/h): {source}")]
    InvalidRateCount { rate: String, source: NumberError },
    #[error("unknown limit `{0}`; expected {LIMIT_SYNTAX}")]
    UnknownLimit(String),
    #[error("the limit is missing from this line; expected {LIMIT_SYNTAX}")]
    NoLimit,
    #[error("`{0}` is given twice")]
    GivenTwice(String),
    #[error("too many limits: this key allows at most {0}")]
    TooManyLimits(usize),
    #[error("mover {0} already has a limit")]
    MoverHasLimit(String),
    #[error("`{0}` already has a limit")]
    HintHasLimit(String),
    #[error("user {0} already has a limit")]
    UserHasLimit(String),

    #[error("`{0}` needs the absolute path of a program; expected command PROGRAM ARGUMENT...")]
    RelativeProgram(String),
    #[error("`{0}` is not a valid extended attribute name, such as trusted.hsm_fuid")]
    InvalidXattrName(String),

    #[error(transparent)]
    RedisUrl(#[from] UrlError),
    #[error(transparent)]
    RedisNamespace(#[from] NamespaceError),
    #[error("`{host}:{port}` includes a port; set `{host}` here and add `redis_port {port}`")]
    RedisHostWithPort { host: String, port: String },
    #[error("set the login with `redis_sentinel_user` and `redis_sentinel_password_file`")]
    SentinelWithLogin,
    /// The message gives only the entry's number, because the entry's text may contain a password.
    #[error("entry {0} is not HOST, HOST:PORT or [IPV6]:PORT, with an optional redis:// or rediss://")]
    InvalidSentinel(usize),
}

impl From<String> for ValueError {
    fn from(message: String) -> Self {
        Self::Shared(message)
    }
}

impl ValueError {
    pub(crate) fn malformed(value: &str, expected: &'static str) -> Self {
        Self::Malformed { value: value.to_owned(), expected }
    }

    pub(crate) fn not_one_of(value: &str, choices: &'static str) -> Self {
        Self::NotOneOf { value: value.to_owned(), choices, suggestion: String::new() }
    }

    pub(crate) fn neither(value: &str, first: &'static str, second: &'static str) -> Self {
        Self::Neither { value: value.to_owned(), first, second }
    }

    pub(crate) fn in_part(part: &'static str, error: impl Into<Self>) -> Self {
        Self::Part { part, source: Box::new(error.into()) }
    }

    pub(crate) fn with_advice(error: impl Into<Self>, advice: &'static str) -> Self {
        Self::WithAdvice { source: Box::new(error.into()), advice }
    }
}
