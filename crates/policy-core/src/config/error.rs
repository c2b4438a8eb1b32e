//! The errors of values that only the policy file has.

use super::rules::MAX_NAME_BYTES;
use crate::units::InvalidQuantity;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidValue {
    #[error(
        "use up to {MAX_NAME_BYTES} ASCII letters, digits, `_`, `-` or `.`; start with a letter or digit"
    )]
    RuleName,
    #[error("another rule is also named `{0}`")]
    RepeatedRuleName(String),
    #[error("the value must be above zero")]
    Zero,
    #[error("`{0}` is not an id from `lctl changelog_register`, such as cl1")]
    ChangelogUser(String),
    #[error("expected an MDT's decimal index or name, such as 10 or MDT000a")]
    Mdt,
    /// An invalid path. The message does not quote the value, which could be a URL with a password.
    #[error("expected an absolute path without `..`")]
    Path,
    #[error("`{0}` is not HOST:PORT ([ADDRESS]:PORT for IPv6)")]
    Address(String),
    #[error("`{0}` is ambiguous; write `{0}in` for minutes, or give months in days, like 180d")]
    AmbiguousPeriod(String),
    #[error("`{0}` is not a date such as 2027-03-31")]
    Date(String),
    #[error(
        "expected an address on one line; the address in `mail` must contain {{user}}, as in \
         '{{user}}@example.org'"
    )]
    MailAddress,
    #[error("{0} (`never` turns it off)")]
    OptionalInterval(#[source] Box<Self>),
    #[error(transparent)]
    Quantity(#[from] InvalidQuantity),
}
