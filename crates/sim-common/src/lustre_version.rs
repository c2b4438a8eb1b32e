//! The Lustre versions that the simulators can model. `docs/internals/embedded-lustre.md` lists their
//! differences.

use std::fmt;

use lustre_sim::mdt::Behaviour;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, clap::ValueEnum)]
pub enum LustreVersion {
    /// The long-term release
    #[default]
    #[value(name = "2.15")]
    V2_15,
    /// The latest release
    #[value(name = "2.17.0")]
    V2_17,
    /// The development version of 2.18
    #[value(name = "2.17.57")]
    Next,
}

impl LustreVersion {
    pub fn behaviour(self) -> Behaviour {
        match self {
            // The simulators do not run the search for forgotten requests, so they model the fix of LU-16188.
            Self::V2_15 => Behaviour { invalid_request_drops_list: false, ..Behaviour::V2_15 },
            Self::V2_17 => Behaviour::V2_17,
            Self::Next => Behaviour::NEXT,
        }
    }
}

impl fmt::Display for LustreVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self).ok_or(fmt::Error)?;
        f.write_str(value.get_name())
    }
}
