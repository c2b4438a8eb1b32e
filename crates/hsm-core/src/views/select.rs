//! Matches requests against a filter and builds their views.

use coordinatool_base::time::Wall;
use coordinatool_hsm_api::views::{RequestView, Select};

use super::Inspector;
use crate::ids::{Handle, MoverId};
use crate::table::{HostFilter, State, has_hint};

impl Inspector<'_> {
    /// Returns the mover that runs the request, or the only mover that may run it.
    fn mover_of(&self, handle: Handle) -> Option<&str> {
        match (self.cx.table.at(handle).mover, self.dispatch.key_of(self.cx, handle).host_filter) {
            (MoverId::NONE, HostFilter::Host(host)) => Some(&self.movers.host(host).name),
            (MoverId::NONE, _) => None,
            (owner, _) => Some(&self.movers.at(owner).id),
        }
    }

    /// Returns whether the request matches `select`.
    pub(crate) fn selected(&self, handle: Handle, select: &Select) -> bool {
        let request = self.cx.table.at(handle);
        select.running.is_none_or(|running| running == (request.state == State::Running))
            && (select.fids.is_empty() || select.fids.contains(&request.fid))
            && select.cookie.is_none_or(|cookie| cookie == request.cookie)
            && select.action.is_none_or(|action| action == request.kind.action())
            && select.archive_id.is_none_or(|id| id == self.cx.table.archive_id(handle))
            && select.mover.as_deref().is_none_or(|mover| self.mover_of(handle) == Some(mover))
            && select.user.is_none_or(|user| self.dispatch.user_of(self.cx, handle) == Some(user))
            && select
                .hint
                .as_deref()
                .is_none_or(|hint| has_hint(&self.cx.table.data.at(request.data).bytes, hint))
    }

    /// Builds the view of a request for operators.
    pub(crate) fn request_view(&self, handle: Handle) -> RequestView {
        let request = self.cx.table.at(handle);
        let class = self.queues.classes.at(request.class).key;
        RequestView {
            key: request.key(),
            action: request.kind.action(),
            archive_id: class.archive_id,
            flags: class.flags,
            data: self.cx.table.data.at(request.data).bytes[..].into(),
            queued: Wall(request.timestamp),
            age: self.cx.now.mono.since(request.queued),
            state: request.state.view(),
            mover: self.mover_of(handle).map(str::to_owned),
        }
    }
}
