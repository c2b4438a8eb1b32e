//! What a caller of an API over the network may do: the value of `web` in both configurations.

use std::fmt;
use std::str::FromStr;

/// Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Permission {
    /// Look.
    #[default]
    Read,
    /// The day's work, which cannot harm data: move, stop, drain, cancel, retry.
    Operate,
    /// Everything.
    Administer,
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Operate => "operate",
            Self::Administer => "administer",
        })
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = [Self::Read, Self::Operate, Self::Administer].into_iter();
        all.find(|one| one.to_string().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("{text:?} is none of read, operate and administer"))
    }
}
