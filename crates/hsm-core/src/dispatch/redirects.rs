//! Requests that are directed to one mover because others did not find their copy.

use super::Dispatch;
use super::movers::Movers;
use crate::context::Context;
use crate::ids::{Handle, HostId};
use crate::table::Place;

/// Where a request goes instead of its usual queue.
#[derive(Debug)]
pub(super) struct Redirect {
    /// The movers that found no copy.
    tried: Vec<String>,
    /// The host of the mover that is tried next. `None` while there is none: then any mover may take the request.
    host: Option<HostId>,
}

impl Dispatch {
    /// Directs a request to a mover that is not among `tried`. This takes effect with [`Self::renew_class`].
    pub fn redirect(&mut self, cx: &Context, handle: Handle, tried: Vec<String>) {
        let host = choose_host(cx, &mut self.movers, handle, &tried);
        self.redirects.insert(handle, Redirect { tried, host });
    }

    /// The movers that a request is directed away from.
    pub fn tried_movers(&self, handle: Handle) -> &[String] {
        self.redirects.get(&handle).map_or(&[], |redirect| &redirect.tried)
    }

    pub(super) fn redirected_to(&self, handle: Handle) -> Option<Place> {
        self.redirects.get(&handle)?.host.map(Place::Host)
    }

    /// Chooses the movers again after one has arrived, left, or changed its availability.
    pub fn review_redirects(&mut self, cx: &mut Context) {
        let mut changed = false;
        for (&handle, redirect) in &mut self.redirects {
            let host = choose_host(cx, &mut self.movers, handle, &redirect.tried);
            changed |= std::mem::replace(&mut redirect.host, host) != host;
        }
        if changed {
            self.reclassify_all(cx);
        }
    }
}

fn choose_host(cx: &Context, movers: &mut Movers, handle: Handle, tried: &[String]) -> Option<HostId> {
    let mover = movers.next_for_copy(cx.table.target(handle), tried)?;
    movers.pin_located(&movers.at(mover).id.clone())
}
