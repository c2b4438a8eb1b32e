//! The engine's one entry point. The released methods, such as [`Engine::handle`], convert to it.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::{HostId, ReplyToken};
use coordinatool_ha_model::command::Denial;
use coordinatool_ha_model::jobs::task::{ListingQuery, Query};

use super::event::{Effects, Event};
use super::machine::Engine;

/// An input to the engine. [`Event`] is a released type and cannot grow, so new inputs are added here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineInput {
    Event(Event),
    /// A client's query for the agent of `host`. The engine responds with [`super::Effect::Answer`].
    Query {
        token: ReplyToken,
        host: HostId,
        query: AgentQuery,
    },
}

/// A read-only request to an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentQuery {
    General(Box<Query>),
    Listing(ListingQuery),
}

impl From<Query> for AgentQuery {
    fn from(query: Query) -> Self {
        Self::General(Box::new(query))
    }
}

impl EngineInput {
    /// Passes this input to an engine, and appends the resulting records and effects. The caller must deliver all
    /// received messages before [`Event::Tick`].
    ///
    /// Returns the denial if the input is a command that the engine has rejected. Its [`super::Effect::Reply`] has
    /// the same information as one text.
    pub fn deliver_to(self, engine: &mut Engine, now: Now, effects: &mut Effects) -> Option<Denial> {
        engine.process(now, self, effects)
    }
}
