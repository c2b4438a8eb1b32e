//! A manager's lease in etcd, by its own clock.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::ManagerRun;

use super::etcd::Request;

/// What a process that ends asks for, so that nobody waits for its lease.
pub fn resign(run: ManagerRun) -> Request {
    Request::Revoke(id(run))
}

/// A positive `int64`.
fn id(run: ManagerRun) -> u64 {
    (run.0 >> 1).max(1)
}

#[derive(Debug)]
pub(super) struct Lease {
    id: u64,
    length: Duration,
    granted: bool,
    /// When it was asked for last. etcd counts from a later moment.
    asked: Option<Mono>,
    until: Mono,
}

impl Lease {
    pub fn new(run: ManagerRun, length: Duration) -> Self {
        Self { id: id(run), length, granted: false, asked: None, until: Mono(0) }
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn length(&self) -> Duration {
        self.length
    }

    /// How often it is renewed, and etcd is looked at.
    pub fn interval(&self) -> Duration {
        self.length / 5
    }

    pub fn holds(&self, now: Mono) -> bool {
        now < self.until
    }

    pub fn until(&self) -> Mono {
        self.until
    }

    pub fn due(&self) -> Mono {
        self.asked.map_or(Mono(0), |asked| asked + self.interval())
    }

    pub fn renew(&mut self, now: Mono) -> Request {
        self.asked = Some(now);
        if self.granted { Request::KeepAlive(self.id) } else { Request::Grant(self.id, self.length) }
    }

    pub fn answered(&mut self, is_there: bool) {
        match (is_there, self.granted, self.asked) {
            (true, true, Some(asked)) => self.until = asked + self.length,
            // An earlier request may have made it, so only a renewal tells how long it lasts.
            _ => (self.granted, self.asked, self.until) = (is_there, None, Mono(0)),
        }
    }
}
