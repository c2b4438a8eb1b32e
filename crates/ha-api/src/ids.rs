//! Identifiers. Each kind has its own type, so that they cannot be mixed up.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[macro_export]
macro_rules! name_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(transparent)]
        #[schemars(inline)]
        pub struct $name(std::sync::Arc<str>);

        impl $name {
            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(name: &str) -> Self {
                Self(name.into())
            }
        }

        impl From<String> for $name {
            fn from(name: String) -> Self {
                Self(name.into())
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

name_id! {
    /// A server that runs an agent, named by its `hostname` in the configuration without the port.
    HostId
}
name_id! {
    /// A resource, named by its `name` in the configuration.
    ResourceId
}
name_id! {
    /// A resource group, named after its root resource (as HALO does).
    GroupId
}
name_id! {
    /// Identifies a resource independently of its name, by its kind and the parameters that make it unique
    /// (see `Resource::identity`). Two names with the same identity are the same device.
    Identity
}
name_id! {
    /// One boot of a host's kernel (`/proc/sys/kernel/random/boot_id`).
    BootId
}

impl ResourceId {
    /// Returns the name of this clone resource's instance on `host`.
    pub fn on(&self, host: &HostId) -> Self {
        format!("{self}@{host}").into()
    }
}

impl GroupId {
    /// Returns the name of this clone's instance on `host`.
    pub fn on(&self, host: &HostId) -> Self {
        format!("{self}@{host}").into()
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[derive(Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        #[schemars(inline)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A manager's leadership epoch. Once an epoch is registered with an agent, the agent rejects operations
    /// from lower epochs.
    Epoch
}
number! {
    /// A manager's identity, generated once and kept in its state. An agent accepts only one manager until an
    /// operator confirms a takeover.
    ManagerId
}
number! {
    /// Identifies one run of a manager process. Generated randomly at startup.
    ManagerRun
}
number! {
    /// Identifies one run of an agent process. Generated randomly at startup.
    AgentRun
}
number! {
    /// Identifies one connection between a manager and an agent. A process never reuses a number.
    LinkId
}
number! {
    /// Identifies an operator's command. The numbering continues across manager restarts.
    CommandId
}
number! {
    /// Identifies one attempt to change a host's power. The numbering continues across manager restarts.
    FenceId
}
number! {
    /// Matches a result to a call of a fence agent.
    CallId
}
number! {
    /// Identifies a caller that is waiting for a reply. The I/O code around the state machine uses the token
    /// to deliver the reply.
    ReplyToken
}

/// Identifies one operation sent to an agent. It is unique across managers and restarts, and its text form is
/// a valid cgroup name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct OperationId {
    /// The epoch in which the operation was sent.
    pub epoch: Epoch,
    /// The manager process that sent the operation.
    pub run: ManagerRun,
    /// A sequence number within the manager process `run`.
    pub number: u64,
}

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}-{}", self.epoch, self.run.0, self.number)
    }
}

impl OperationId {
    /// Parses the form that `Display` writes.
    fn parse(text: &str) -> Option<Self> {
        let (epoch, rest) = text.split_once('-')?;
        let (run, number) = rest.split_once('-')?;
        Some(Self {
            epoch: Epoch(epoch.parse().ok()?),
            run: ManagerRun(u64::from_str_radix(run, 16).ok()?),
            number: number.parse().ok()?,
        })
    }
}

impl std::str::FromStr for OperationId {
    /// The error is a string because this type is part of a release and cannot change.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| format!("invalid operation id {text:?}: expected EPOCH-RUN-NUMBER"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operation_id_round_trips_through_text() {
        let id = OperationId { epoch: Epoch(7), run: ManagerRun(0xfeed), number: 12 };
        assert_eq!(id.to_string(), "7-000000000000feed-12");
        assert_eq!(id.to_string().parse(), Ok(id));
        for invalid in ["", "7", "7-x-1", "a-0-1", "7-0-", "7-0-1-2"] {
            assert!(invalid.parse::<OperationId>().is_err(), "{invalid}");
        }
    }
}
