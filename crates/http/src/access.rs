//! The roles of peers and of local users.

use std::fmt;
use std::str::FromStr;

use coordinatool_base::config::suggest::did_you_mean;

/// What a peer may do. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Look: `status`.
    ReadOnly,
    /// Be a mover: `ehlo` with an id, `recv`, `done`, `lease`.
    Mover,
    /// Everything.
    Admin,
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadOnly => "read_only",
            Self::Mover => "mover",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Access {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::ReadOnly, Self::Mover, Self::Admin];
        let lower = text.to_ascii_lowercase().replace('-', "_");
        all.into_iter().find(|access| access.to_string() == lower).ok_or_else(|| {
            let hint = did_you_mean(&lower, ["read_only", "mover", "admin"]);
            format!("`{text}` is not a role: read_only, mover or admin{hint}")
        })
    }
}
