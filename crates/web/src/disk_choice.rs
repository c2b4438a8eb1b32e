//! The disks that a user has chosen for a new file system. Each is a URL parameter `d=ROLE HOME SERIAL`.

use std::fmt;

use serde::Serialize;

use crate::url::Url;

/// The name is short because the form sends it for every free disk, and the length of a URL is limited.
pub(crate) const PARAMETER: &str = "d";

/// One element of `disks` in a request to the manager's API. The manager validates the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DiskChoice {
    pub role: String,
    pub home: String,
    pub serial: String,
}

impl DiskChoice {
    pub(crate) fn new(role: &str, home: &str, serial: &str) -> Self {
        Self { role: role.to_owned(), home: home.to_owned(), serial: serial.to_owned() }
    }

    pub(crate) fn all_in(url: &Url) -> Vec<Self> {
        let values = url.parameters().iter().filter(|(name, _)| name == PARAMETER);
        values.map(|(_, value)| Self::parse(value)).collect()
    }

    /// Missing parts stay empty, so that the manager rejects the disk instead of omitting it.
    fn parse(text: &str) -> Self {
        let (role, rest) = text.split_once(' ').unwrap_or((text, ""));
        let (home, serial) = rest.split_once(' ').unwrap_or((rest, ""));
        Self::new(role, home, serial)
    }
}

impl fmt::Display for DiskChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.role, self.home, self.serial)
    }
}
