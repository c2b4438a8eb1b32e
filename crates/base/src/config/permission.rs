//! The permission levels of a remote API caller. They are also the values of the key `web` in the HSM and HA
//! configurations.

use std::fmt;
use std::str::FromStr;

/// A permission level. Each level includes the levels before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Permission {
    /// The role `viewer`: read-only access.
    #[default]
    Read,
    /// The role `operator`: routine actions that cannot harm data, such as move, stop, drain, cancel and
    /// retry.
    Operate,
    /// The role `admin`: all actions.
    Administer,
}

impl Permission {
    const ALL: [Self; 3] = [Self::Read, Self::Operate, Self::Administer];

    /// Returns the name of the role that has this permission.
    fn role_name(self) -> &'static str {
        match self {
            Self::Read => "viewer",
            Self::Operate => "operator",
            Self::Administer => "admin",
        }
    }

    /// Returns the name that earlier releases used. Existing configurations contain it, so it stays valid.
    fn alias(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Administer => "administer",
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.role_name())
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let matches = |permission: &Self| {
            text.eq_ignore_ascii_case(permission.role_name()) || text.eq_ignore_ascii_case(permission.alias())
        };
        let found = Self::ALL.into_iter().find(matches);
        found.ok_or_else(|| format!("{text:?} is not a role; use viewer, operator or admin"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_names_and_their_aliases_give_the_same_permission() {
        for (name, alias, permission) in [
            ("viewer", "read", Permission::Read),
            ("operator", "operate", Permission::Operate),
            ("admin", "administer", Permission::Administer),
        ] {
            assert_eq!(permission.to_string(), name);
            for text in [name, alias] {
                assert_eq!(text.parse(), Ok(permission), "{text}");
                assert_eq!(text.to_uppercase().parse(), Ok(permission), "{text}");
            }
        }
    }

    #[test]
    fn unknown_roles_are_rejected() {
        for text in ["", "root", "view", "admins", "mover", "web", "none"] {
            let error = text.parse::<Permission>().unwrap_err();
            assert!(error.ends_with("use viewer, operator or admin"), "{error}");
        }
    }
}
