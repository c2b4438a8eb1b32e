//! Old names that released versions have made public. They are here because Rust allows inherent methods only
//! in the crate that defines the type.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::{Epoch, HostId, ReplyToken};
use coordinatool_ha_model::command::Denial;
use coordinatool_ha_model::jobs::task::ListingQuery;

use crate::agent::Agent;
use crate::engine::{AgentQuery, Effects, Engine, EngineInput, Event};

impl Agent {
    /// The old name of [`Self::registered_epoch`], which earlier releases made public.
    pub fn sealed(&self) -> Epoch {
        self.registered_epoch()
    }
}

impl Engine {
    /// Processes one event and appends the resulting records and effects. The caller must deliver all
    /// received messages before [`Event::Tick`].
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        let is_request = matches!(event, Event::Request(_));
        let denial = EngineInput::Event(event).deliver_to(self, now, effects);
        if is_request {
            self.last_denial = denial;
        }
    }

    /// Like [`Self::handle`] with an [`Event::Query`], but for a `ListingQuery`.
    pub fn handle_listing_query(
        &mut self,
        now: Now,
        token: ReplyToken,
        host: &HostId,
        query: &ListingQuery,
        effects: &mut Effects,
    ) {
        let query = AgentQuery::Listing(query.clone());
        EngineInput::Query { token, host: host.clone(), query }.deliver_to(self, now, effects);
    }

    /// Returns why [`Self::handle`] has rejected the last [`Event::Request`], or `None` if it was accepted.
    pub fn last_denial(&self) -> Option<&Denial> {
        self.last_denial.as_ref()
    }
}
