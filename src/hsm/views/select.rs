//! Which requests an order is about.

use super::Inspector;
use crate::hsm::collections::NIL;
use crate::hsm::selection::{RequestView, Select};
use crate::hsm::table::{Handle, Place, State, fits_data};
use crate::time::Wall;

impl Inspector<'_> {
    /// The host that alone may have the request.
    fn only_host(&self, handle: Handle) -> Option<&str> {
        match self.dispatch.key_of(self.cx, handle).place {
            Place::Host(host) => Some(&self.movers.host(host).name),
            _ => None,
        }
    }

    /// Whether an order is about this request.
    pub fn selected(&self, handle: Handle, select: &Select) -> bool {
        let request = self.cx.table.at(handle);
        let running = request.state == State::Running;
        if select.running.is_some_and(|wanted| wanted != running)
            || !(select.fids.is_empty() || select.fids.contains(&request.fid))
            || select.cookie.is_some_and(|cookie| cookie != request.cookie)
            || select.action.is_some_and(|action| action != request.kind.action())
        {
            return false;
        }
        let class = self.dispatch.classes().at(request.class).key;
        if select.archive_id.is_some_and(|id| id != class.archive_id) {
            return false;
        }
        if let Some(mover) = &select.mover {
            let owner = (request.owner != NIL).then(|| &*self.movers.at(request.owner).id);
            if owner.or_else(|| self.only_host(handle)) != Some(mover.as_str()) {
                return false;
            }
        }
        select.user.is_none_or(|user| self.dispatch.user_of(self.cx, handle) == Some(user))
            && select
                .hint
                .as_deref()
                .is_none_or(|hint| fits_data(&self.cx.table.data(request.data).bytes, hint))
    }

    /// What an answer shows of a request.
    pub fn request_view(&self, handle: Handle) -> RequestView {
        let request = self.cx.table.at(handle);
        let class = self.dispatch.classes().at(request.class).key;
        let age = self.cx.now.mono.0.saturating_sub(request.queued.0);
        let owner = (request.owner != NIL).then(|| self.movers.at(request.owner).id.to_string());
        RequestView {
            key: request.key(),
            action: request.kind.action(),
            archive_id: class.archive_id,
            flags: class.flags,
            data: self.cx.table.data(request.data).bytes[..].into(),
            queued: Wall(request.timestamp),
            age: std::time::Duration::from_nanos(age),
            state: request.state.view(),
            mover: owner.or_else(|| self.only_host(handle).map(str::to_owned)),
        }
    }
}
