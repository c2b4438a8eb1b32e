//! State shared by the threads that access Lustre, and their messages to the daemon's event loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
use parking_lot::{Mutex, MutexGuard};

use super::health::Health;
use super::mount::Mount;

/// A message from a Lustre thread to the event loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromLustre {
    /// A raw action list, to be parsed with [`super::list::read`].
    List(Vec<u8>),
    /// The result of `coordinatool_hsm_core::Effect::EndAtLustre`, which completes a request on the MDT.
    Ended {
        key: RequestKey,
        /// 0 or a positive errno.
        errno: i32,
    },
    /// The result of `coordinatool_hsm_core::Effect::AskLustre`.
    Answered(LustreAnswer),
    /// The pipe reader has stopped as requested, after delivering all lists that it read.
    Stopped,
}

/// Callback that delivers a message to the event loop. It must not block.
pub type LustreCallback = Arc<dyn Fn(FromLustre) + Send + Sync>;

/// Shared handle to the current mount, which is replaced when the file system is remounted.
#[derive(Debug, Clone)]
pub struct CurrentMount(Arc<Current>);

#[derive(Debug)]
struct Current {
    mount: Mutex<Arc<Mount>>,
    is_renewal_requested: AtomicBool,
    health: Mutex<Health>,
}

impl CurrentMount {
    pub fn new(mount: Mount) -> Self {
        let mount = Mutex::new(Arc::new(mount));
        Self(Arc::new(Current {
            mount,
            is_renewal_requested: AtomicBool::new(false),
            health: Mutex::default(),
        }))
    }

    pub fn get(&self) -> Arc<Mount> {
        Arc::clone(&self.0.mount.lock())
    }

    pub(super) fn replace(&self, mount: Mount) {
        *self.0.mount.lock() = Arc::new(mount);
    }

    /// Locks and returns the state of the registration and the guard. Do not hold the lock across a call to
    /// Lustre.
    pub fn health(&self) -> MutexGuard<'_, Health> {
        self.0.health.lock()
    }

    /// Requests a renewal of the registration soon, because an MDT may have dropped it.
    pub fn request_registration_renewal(&self) {
        self.0.is_renewal_requested.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::request_registration_renewal`] was called since the last call, and clears the
    /// flag.
    pub(super) fn take_renewal_request(&self) -> bool {
        self.0.is_renewal_requested.swap(false, Ordering::Relaxed)
    }
}
