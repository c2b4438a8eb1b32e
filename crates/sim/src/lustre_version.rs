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
    pub(crate) fn behaviour(self) -> Behaviour {
        match self {
            Self::V2_15 => Behaviour::V2_15,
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

/// The pipe of a killed daemon. Up to Lustre 2.17.0, the client keeps it until a process on that mount unregisters
/// (`libcfs_kkuc_group_put` in obdclass/kernelcomm.c).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StalePipe {
    /// The next list fails with EPIPE. The MDT that has sent it drops the copytool, and keeps the requests waiting.
    Closed,
    /// The client has found the pipe closed. It discards the lists of the other MDTs, and reports success.
    Discarding,
}
