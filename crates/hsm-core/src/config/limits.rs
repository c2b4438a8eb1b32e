//! Limits on what runs at the same time, by mover, hint and user.

use crate::bucket::Rate;

/// One limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Limit {
    /// Requests at the same time (`max=`).
    pub max: Option<u32>,
    /// Bytes of files at the same time, where sizes are known; one request may always run (`bytes=`).
    pub bytes: Option<u64>,
    /// Requests begun per time (`rate=`).
    pub rate: Option<Rate>,
}

/// All limits of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Limits {
    /// `limit_mover ID`; `*` for each of the others.
    pub movers: Vec<(String, Limit)>,
    /// `limit_hint NAME=VALUE`: the name with its `=`, and the value; `None` (`*`) for each of the others.
    pub hints: Vec<(String, Option<String>, Limit)>,
    /// `limit_user UID`; `None` (`*`) for each of the others.
    pub users: Vec<(Option<u32>, Limit)>,
}

impl Limits {
    pub(crate) fn of_mover(&self, name: &str) -> Option<Limit> {
        let named = self.movers.iter().find(|(id, _)| id == name);
        named.or_else(|| self.movers.iter().find(|(id, _)| id == "*")).map(|(_, limit)| *limit)
    }

    pub(crate) fn of_hint(&self, name: &str, value: &[u8]) -> Option<Limit> {
        let of_name = || self.hints.iter().filter(|(hint, _, _)| hint == name);
        let named = of_name().find(|(_, of, _)| of.as_ref().is_some_and(|of| of.as_bytes() == value));
        named.or_else(|| of_name().find(|(_, of, _)| of.is_none())).map(|(_, _, limit)| *limit)
    }

    pub(crate) fn of_user(&self, user: u32) -> Option<Limit> {
        let named = self.users.iter().find(|(of, _)| *of == Some(user));
        named.or_else(|| self.users.iter().find(|(of, _)| of.is_none())).map(|(_, limit)| *limit)
    }

    pub(crate) fn any(&self) -> bool {
        !(self.movers.is_empty() && self.hints.is_empty() && self.users.is_empty())
    }
}
