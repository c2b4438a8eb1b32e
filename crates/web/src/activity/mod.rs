//! Attributes the load to jobs, users and clients, which are together called *actors*.
//!
//! ```text
//! observers ─▶ site::activity ─┬─▶ site::storms ─▶ alerts
//!                              ├────────────────────────▶ scope ─▶ pages
//!                              └─▶ recorder ─▶ history ─────┘
//! ```

pub mod history;
pub(crate) mod names;
pub mod ranking;
pub mod record;
pub(crate) mod recorder;
pub(crate) mod scope;
#[cfg(test)]
mod tests;

use coordinatool_observer_api::source_name;

use crate::url::Url;

/// Stands for the empty job id, which could be neither shown nor linked to.
pub(crate) const EMPTY_JOB_ID: &str = "(empty job id)";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ActorKind {
    Job,
    User,
    Client,
}

impl ActorKind {
    pub const ALL: [Self; 3] = [Self::Job, Self::User, Self::Client];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Job => "Job",
            Self::User => "User",
            Self::Client => "Client",
        }
    }

    /// Returns the observer source that reports actors of this kind.
    pub(crate) fn source(self) -> &'static str {
        if self == Self::Client { source_name::CLIENTS } else { source_name::JOBS }
    }

    pub(crate) fn actor(self, id: impl ToString) -> Actor {
        Actor { kind: self, id: id.to_string() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Actor {
    pub kind: ActorKind,
    /// The job id, uid or NID.
    pub id: String,
}

impl Actor {
    pub(crate) fn page(&self) -> Url {
        let path = match self.kind {
            ActorKind::Job => "/job",
            ActorKind::User => "/user",
            ActorKind::Client => "/client",
        };
        Url::of(path, &self.id)
    }
}
