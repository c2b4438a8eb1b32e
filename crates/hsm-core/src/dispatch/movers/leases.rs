//! Leases, which only movers with this project's client library support. These movers also do not bind a
//! restore to themselves at the MDT, so that another mover can take the restore over.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::{RECONNECT_NOTICE, Reply};

use super::{Movers, Peer};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};

/// A safety margin between the expiry of a lease at the mover and its expiry in the coordinator.
const LEASE_MARGIN: Duration = Duration::from_secs(1);

/// The name prefix of the store records that mark movers whose restores can be moved.
const RECORD: &str = "movable";

impl Movers {
    /// Grants or renews a lease. Returns its length in milliseconds, or 0 if the mover does not support
    /// leases.
    pub(super) fn grant_lease(&mut self, cx: &Context, mover: MoverId) -> u64 {
        if !self.entries.at(mover).has_our_library() {
            return 0;
        }
        let lease = cx.lease();
        let until = cx.now.mono + lease + LEASE_MARGIN;
        self.entries.at_mut(mover).lease_until = Some(until);
        // A mover that is granted a lease of zero sends no renewals.
        if lease.as_millis() > 0 {
            self.await_renewal(cx, mover, until);
        }
        u64::try_from(lease.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn renew_lease(
        &mut self,
        cx: &Context,
        Peer { conn, mover }: Peer,
        serial: u64,
        effects: &mut Effects,
    ) {
        if serial == RECONNECT_NOTICE {
            return self.may_outlive_connection(conn);
        }

        let lease_ms = self.grant_lease(cx, mover);
        effects.reply(conn, Reply::Lease { serial, lease_ms });
    }

    /// Returns whether a mover's requests should get keepalives. A connected mover qualifies unless its lease
    /// has expired. A disconnected mover qualifies during its grace period. Stalled requests get none, because
    /// they would use up the MDT's `max_requests` without a time limit.
    pub(crate) fn is_alive(&self, mover: MoverId, now: Mono) -> bool {
        let mover = self.entries.at(mover);
        if !mover.is_connected() {
            return !mover.is_stalled;
        }
        mover.lease_until.is_none_or(|until| until > now)
    }

    /// Records in the store whether another mover can take over the restores of this mover, so that the
    /// daemon still has this information after a restart. Called when a mover has identified itself.
    pub(super) fn store_whether_restores_can_move(
        &mut self,
        cx: &Context,
        mover: MoverId,
        effects: &mut Effects,
    ) {
        let entry = self.entries.at(mover);
        if !cx.config.ask_lustre
            || entry.host.is_none()
            || entry.features.lease == self.movable.contains(&entry.id)
        {
            return;
        }
        let id = entry.id.clone();
        let movable = entry.has_our_library();
        let name = format!("{RECORD}/{id}");
        effects.record(name, movable.then(|| "1".to_owned()));
        if movable {
            self.movable.insert(id);
        } else {
            self.movable.remove(&id);
        }
    }

    /// Deletes the store record of a mover that is being removed.
    pub(super) fn forget_movable(&mut self, mover: MoverId, effects: &mut Effects) {
        let id = &self.entries.at(mover).id;
        if self.movable.remove(id) {
            effects.record(format!("{RECORD}/{id}"), None);
        }
    }

    /// Loads a `movable` store record. Returns `false` for any other record.
    pub(super) fn recovered_movable(&mut self, name: &str) -> bool {
        let Some(id) = name.strip_prefix(RECORD).and_then(|rest| rest.strip_prefix('/')) else {
            return false;
        };
        self.movable.insert(id.into());
        true
    }

    /// Returns whether a running request may be a restore that is bound to its mover, so that no other mover
    /// can complete it.
    pub(crate) fn may_be_bound(&self, cx: &Context, handle: Handle) -> bool {
        let request = cx.table.at(handle);
        let running_on = self.entries.at(request.mover);
        cx.config.ask_lustre
            && request.kind == Kind::Restore
            && !running_on.has_our_library()
            && !self.movable.contains(&running_on.id)
    }
}
