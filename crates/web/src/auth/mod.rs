//! Authentication and roles.

mod accounts;
mod changes;
mod password;
mod sessions;

use std::str::FromStr;
use std::{fmt, io};

pub(crate) use accounts::{Account, Accounts, LoginMethod, MIN_PASSWORD_CHARS};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
pub(crate) use changes::{Change, Rejection};
use clap::ValueEnum;
use ring::rand::{SecureRandom, SystemRandom};
pub(crate) use sessions::{LoginLimits, Sessions};

/// The role of an account. Each role includes the rights of the roles before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub(crate) enum Role {
    /// Read-only access
    #[value(name = "viewer", alias = "reader")]
    Viewer,
    /// Also move, stop, drain, retry, acknowledge alerts and edit dashboards
    Operator,
    /// Also fence, switch power, take over and manage accounts
    #[value(name = "admin", alias = "administrator")]
    Administrator,
}

impl Role {
    /// Returns the role's name in the `users` file. Earlier releases must still be able to read that name.
    fn stored_name(self) -> &'static str {
        match self {
            Self::Viewer => "reader",
            Self::Operator => "operator",
            Self::Administrator => "administrator",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Administrator => "admin",
        })
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a role; use viewer, operator or admin")]
pub struct UnknownRole(String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Self, UnknownRole> {
        ValueEnum::from_str(text, true).map_err(|_| UnknownRole(text.to_owned()))
    }
}

/// The authenticated user of a request.
#[derive(Debug, Clone)]
pub(crate) struct User {
    pub name: String,
    pub role: Role,
    pub has_password: bool,
    /// The CSRF token that this user's forms must include. `None` for a script that authenticates with a
    /// bearer token.
    pub form_token: Option<String>,
}

impl User {
    /// Returns whether the request was authenticated with a bearer token.
    pub(crate) fn is_script(&self) -> bool {
        self.form_token.is_none()
    }
}

/// Generates a random 256-bit secret.
fn new_secret() -> io::Result<String> {
    let mut bytes = [0; 32];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("cannot get random bytes from the kernel"))?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

/// Returns the SHA-256 digest of `text`. Secrets are stored and compared as digests, so that neither a file
/// nor the timing of a comparison reveals them.
pub(crate) fn digest(text: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::Role;

    #[test]
    fn roles_parse_from_their_current_and_stored_names() {
        for (name, stored, role) in [
            ("viewer", "reader", Role::Viewer),
            ("operator", "operator", Role::Operator),
            ("admin", "administrator", Role::Administrator),
        ] {
            assert_eq!((name.parse(), stored.parse()), (Ok(role), Ok(role)));
            assert_eq!((role.to_string().as_str(), role.stored_name()), (name, stored));
        }
        assert!("root".parse::<Role>().is_err());
    }
}
