//! Tracks a manager's etcd lease by the manager's own clock.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::ManagerRun;

use super::etcd::Request;

/// Returns the request that revokes the lease of an exiting manager, so that a standby need not wait for it
/// to expire.
pub fn resign(run: ManagerRun) -> Request {
    Request::Revoke(id(run))
}

/// Derives the lease id, which must be a positive `int64`.
pub(super) fn id(run: ManagerRun) -> u64 {
    (run.0 >> 1).max(1)
}

#[derive(Debug)]
pub(super) struct Lease {
    id: u64,
    length: Duration,
    granted: bool,
    /// When the latest grant or renewal was sent. etcd starts counting later, so the local deadline is
    /// conservative.
    requested_at: Option<Mono>,
    until: Mono,
}

impl Lease {
    pub(super) fn new(run: ManagerRun, length: Duration) -> Self {
        Self { id: id(run), length, granted: false, requested_at: None, until: Mono(0) }
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn length(&self) -> Duration {
        self.length
    }

    /// Returns the interval for renewing the lease and polling etcd.
    pub(super) fn interval(&self) -> Duration {
        self.length / 5
    }

    pub(super) fn is_valid(&self, now: Mono) -> bool {
        now < self.until
    }

    pub(super) fn until(&self) -> Mono {
        self.until
    }

    pub(super) fn due(&self) -> Mono {
        self.requested_at.map_or(Mono(0), |requested_at| requested_at + self.interval())
    }

    pub(super) fn renew(&mut self, now: Mono) -> Request {
        self.requested_at = Some(now);
        if self.granted { Request::KeepAlive(self.id) } else { Request::Grant(self.id, self.length) }
    }

    pub(super) fn answered(&mut self, exists: bool) {
        if exists
            && self.granted
            && let Some(requested_at) = self.requested_at
        {
            self.until = requested_at + self.length;
            return;
        }

        // A grant request also succeeds if an earlier request has already created the lease, and the age of
        // such a lease is unknown. So only a renewal establishes the expiry time. The next request is due at
        // once.
        self.granted = exists;
        self.requested_at = None;
        self.until = Mono(0);
    }
}
