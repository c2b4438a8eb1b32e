//! Publishes the mover's lease for the workers. Each worker compares the lease with the clock itself. After
//! the process was suspended, a worker can run before the thread that holds the connection has noticed the
//! expiry.

use std::time::{Duration, Instant};

use coordinatool_base::time::Mono;
use coordinatool_system::clock::Clock;
use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Lease {
    pub clock: Clock,
    /// `None` if the coordinator grants no leases.
    until: Mutex<Option<Mono>>,
    changed: Condvar,
}

impl Lease {
    pub(crate) fn publish(&self, until: Option<Mono>) {
        *self.until.lock() = until;
        self.changed.notify_all();
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.until.lock().is_some()
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.wait(Duration::ZERO)
    }

    /// Waits until the lease is valid. Returns `false` after the timeout.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let is_expired = |until: &mut Option<Mono>| until.is_some_and(|until| until <= self.clock.now().mono);
        let mut until = self.until.lock();
        self.changed.wait_while_until(&mut until, is_expired, deadline);
        !is_expired(&mut until)
    }
}
