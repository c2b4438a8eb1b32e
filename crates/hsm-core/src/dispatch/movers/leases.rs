//! Leases, which only movers with our library hold. Those also leave restores unbound, so that others may take them over.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::Reply;

use super::{Movers, Peer};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};

/// Added to a lease before its work is given to others.
const LEASE_MARGIN: Duration = Duration::from_secs(1);

/// Kind of the records that remember movers whose restores may move.
const RECORD: &str = "movable";

impl Movers {
    /// Grants or renews a lease. Returns it in milliseconds, 0 for movers that know none.
    pub(super) fn grant_lease(&mut self, cx: &Context, mover: MoverId) -> u64 {
        if !self.entries.at(mover).features.lease {
            return 0;
        }
        let lease = cx.config.lease.min(cx.config.client_grace);
        self.entries.at_mut(mover).lease_until = Some(cx.now.mono + lease + LEASE_MARGIN);
        u64::try_from(lease.as_millis()).unwrap_or(u64::MAX)
    }

    pub fn renew_lease(
        &mut self,
        cx: &Context,
        Peer { conn, mover }: Peer,
        serial: u64,
        effects: &mut Effects,
    ) {
        let lease_ms = self.grant_lease(cx, mover);
        effects.reply(conn, Reply::Lease { serial, lease_ms });
    }

    /// Whether what a mover runs is to be kept alive: while its lease holds, or it is connected and knows no leases, or it is
    /// away for less than its grace, since its work is given to others after that.
    pub fn lives(&self, mover: MoverId, now: Mono) -> bool {
        let mover = self.entries.at(mover);
        !mover.is_connected() || mover.lease_until.is_none_or(|until| until > now)
    }

    /// A mover said who it is: whether what it runs may be given to others is remembered over restarts.
    pub(super) fn record_movable(&mut self, cx: &Context, mover: MoverId, effects: &mut Effects) {
        let entry = self.entries.at(mover);
        if !cx.config.ask_lustre
            || entry.host.is_none()
            || entry.features.lease == self.movable.contains(&entry.id)
        {
            return;
        }
        let id = entry.id.clone();
        let movable = entry.features.lease;
        let name = format!("{RECORD}/{id}");
        effects.record(name, movable.then(|| "1".to_owned()));
        if movable {
            self.movable.insert(id);
        } else {
            self.movable.remove(&id);
        }
    }

    /// A mover is forgotten, and with it what was recorded of it.
    pub(super) fn forget_movable(&mut self, mover: MoverId, effects: &mut Effects) {
        let id = &self.entries.at(mover).id;
        if self.movable.remove(id) {
            effects.record(format!("{RECORD}/{id}"), None);
        }
    }

    /// Takes up a record of an earlier run; returns whether it was one of these.
    pub(super) fn recovered_movable(&mut self, name: &str) -> bool {
        let Some(id) = name.strip_prefix(RECORD).and_then(|rest| rest.strip_prefix('/')) else {
            return false;
        };
        self.movable.insert(id.into());
        true
    }

    /// Whether a running request cannot be given to another mover.
    pub fn may_be_bound(&self, cx: &Context, handle: Handle) -> bool {
        let request = cx.table.at(handle);
        let owner = self.entries.at(request.owner);
        cx.config.ask_lustre
            && request.kind == Kind::Restore
            && !owner.features.lease
            && !self.movable.contains(&owner.id)
    }
}
