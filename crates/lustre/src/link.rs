//! What the threads that talk to Lustre share, and what they tell the daemon's loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
use parking_lot::{Mutex, MutexGuard};

use super::health::Health;
use super::mount::Mount;

/// What threads that talk to Lustre tell the loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromLustre {
    /// An action list, as bytes: [`super::list::read`] reads it.
    List(Vec<u8>),
    /// A request was ended: the answer to `coordinatool_hsm_core::Effect::EndAtLustre`.
    Ended {
        /// Which.
        key: RequestKey,
        /// 0 or a positive errno.
        errno: i32,
    },
    /// The answer to `coordinatool_hsm_core::Effect::AskLustre`.
    Answered(LustreAnswer),
    /// The registration has ended as it was told to, and everything that was in the pipe has been handed over.
    Stopped,
}

/// Takes what threads tell the loop. Never blocks.
pub type Tell = Arc<dyn Fn(FromLustre) + Send + Sync>;

/// The mount as it is now: it is opened anew when the file system was mounted anew.
#[derive(Debug, Clone)]
pub struct CurrentMount(Arc<Current>);

#[derive(Debug)]
struct Current {
    mount: Mutex<Arc<Mount>>,
    doubt: AtomicBool,
    health: Mutex<Health>,
}

impl CurrentMount {
    /// Begins with this one.
    pub fn new(mount: Mount) -> Self {
        let mount = Mutex::new(Arc::new(mount));
        Self(Arc::new(Current { mount, doubt: AtomicBool::new(false), health: Mutex::default() }))
    }

    /// The mount to use now.
    pub fn get(&self) -> Arc<Mount> {
        Arc::clone(&self.0.mount.lock())
    }

    pub(super) fn replace(&self, mount: Mount) {
        *self.0.mount.lock() = Arc::new(mount);
    }

    /// The state of the registration and of the guard. Do not hold it across a call to Lustre.
    pub fn health(&self) -> MutexGuard<'_, Health> {
        self.0.health.lock()
    }

    /// Asks for the registration to be renewed soon, because an MDT may have dropped it.
    pub fn doubt(&self) {
        self.0.doubt.store(true, Ordering::Relaxed);
    }

    /// Whether there was a doubt since the last question.
    pub(super) fn take_doubt(&self) -> bool {
        self.0.doubt.swap(false, Ordering::Relaxed)
    }
}
