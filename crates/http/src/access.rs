//! The roles of peers and of local users.

use std::fmt;
use std::str::FromStr;

use coordinatool_base::config::suggest::did_you_mean;

/// The role of a peer. Each role includes the rights of the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// The role `viewer`: may only read, for example with `status`.
    ReadOnly,
    /// The role `mover`: may also send `recv`, `done`, `lease`, and an `ehlo` that has a mover id.
    Mover,
    /// The role `admin`: may use all commands.
    Admin,
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ReadOnly => "viewer",
            Self::Mover => "mover",
            Self::Admin => "admin",
        })
    }
}

impl FromStr for Access {
    type Err = String;

    /// Ignores case. `read_only` and `read-only`, the names in earlier releases, are aliases of `viewer`.
    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.to_ascii_lowercase().replace('-', "_");
        match name.as_str() {
            "viewer" | "read_only" => Ok(Self::ReadOnly),
            "mover" => Ok(Self::Mover),
            "admin" => Ok(Self::Admin),
            _ => {
                let hint = did_you_mean(&name, ["viewer", "mover", "admin", "read_only"]);
                Err(format!("`{text}` is not a role; use viewer, mover or admin{hint}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_names_and_their_aliases_give_the_same_access() {
        for (names, access) in [
            (&["viewer", "Viewer", "read_only", "read-only", "Read-Only"][..], Access::ReadOnly),
            (&["mover", "MOVER"], Access::Mover),
            (&["admin", "Admin"], Access::Admin),
        ] {
            assert_eq!(access.to_string(), names[0]);
            for name in names {
                assert_eq!(name.parse(), Ok(access), "{name}");
            }
        }
    }

    /// The mover protocol has no role `operator`, so that name must not be mapped to another role.
    #[test]
    fn unknown_roles_are_rejected() {
        for name in ["", "operator", "root", "read", "none"] {
            assert!(name.parse::<Access>().is_err(), "{name}");
        }
        assert!("veiwer".parse::<Access>().unwrap_err().ends_with("did you mean `viewer`?"));
    }
}
