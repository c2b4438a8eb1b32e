//! Directs a request to a specific mover after other movers did not find its copy.

use super::Dispatch;
use super::movers::Movers;
use crate::context::Context;
use crate::ids::{Handle, HostId};
use crate::table::HostFilter;

/// Overrides the usual placement of a request.
#[derive(Debug)]
pub(super) struct Redirect {
    /// The movers that found no copy.
    tried: Vec<String>,
    /// The host of the next mover to try. With `None`, no untried mover is available and any mover may take
    /// the request.
    host: Option<HostId>,
}

impl Dispatch {
    /// Directs a request to a mover that is not among `tried`. This takes effect with
    /// [`Self::recompute_class`].
    pub(crate) fn redirect(&mut self, cx: &Context, handle: Handle, tried: Vec<String>) {
        let host = choose_host(cx, &mut self.movers, handle, &tried);
        self.redirects.insert(handle, Redirect { tried, host });
    }

    /// Returns the movers that a request is directed away from.
    pub(crate) fn tried_movers(&self, handle: Handle) -> &[String] {
        self.redirects.get(&handle).map_or(&[], |redirect| &redirect.tried)
    }

    pub(super) fn redirected_to(&self, handle: Handle) -> Option<HostFilter> {
        self.redirects.get(&handle)?.host.map(HostFilter::Host)
    }

    /// Chooses the target movers again after a mover has connected, disconnected or changed its availability.
    pub(crate) fn review_redirects(&mut self, cx: &mut Context) {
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
    movers.pin_if_room(&movers.at(mover).id.clone())
}
