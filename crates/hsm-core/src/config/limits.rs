//! Concurrency and rate limits by mover, hint and user.

use crate::bucket::Rate;

/// The values of one `limit_*` line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Limit {
    /// The maximum number of concurrent requests (`max=`).
    pub max: Option<u32>,
    /// The maximum total size of the files in progress, counting known sizes only (`bytes=`). One request may
    /// always run.
    pub bytes: Option<u64>,
    /// The maximum rate at which requests start (`rate=`).
    pub rate: Option<Rate>,
}

/// All configured limits.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Limits {
    /// `limit_mover ID`. The id `*` applies separately to each mover without its own line.
    pub movers: Vec<(String, Limit)>,
    /// `limit_hint NAME=VALUE` as (name including `=`, value, limit). With the value `None` (`*`), the limit
    /// applies separately to each value that has no line of its own.
    pub hints: Vec<(String, Option<String>, Limit)>,
    /// `limit_user UID`. `None` (`*`) applies separately to each user without a line of their own.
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
