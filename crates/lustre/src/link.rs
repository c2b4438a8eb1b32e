//! State shared by the threads that access Lustre, and their messages to the daemon's event loop.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
use parking_lot::{Mutex, MutexGuard};

use super::health::Health;
use super::kuc::Control;
use super::mount::Mount;
use super::targets::active_mdts;

/// How long [`CurrentMount::register_for`] waits for the registration, and how often it checks.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(20);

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
    archive_override: Mutex<ArchiveOverride>,
}

/// The archive ids that replace the configured ones in the registration.
#[derive(Debug, Default)]
struct ArchiveOverride {
    ids: Option<Vec<u32>>,
    changed_at: Option<Instant>,
    /// The control of the thread that makes the registration.
    reader: Weak<Control>,
}

impl CurrentMount {
    pub fn new(mount: Mount) -> Self {
        let mount = Mutex::new(Arc::new(mount));
        Self(Arc::new(Current {
            mount,
            is_renewal_requested: AtomicBool::new(false),
            health: Mutex::default(),
            archive_override: Mutex::default(),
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

    /// Makes the copytool register for these archives, or with `None` for the configured ones. Returns whether all
    /// MDTs have that registration. Blocks while an MDT is down.
    #[doc(hidden)]
    #[must_use]
    pub fn register_for(&self, ids: Option<Vec<u32>>) -> bool {
        if self.overriding_archive_ids() != ids {
            // One MDT that is down or rejects the renewal would leave the others without a copytool.
            if active_mdts(&self.get()).is_err() || !self.health().stopped_mdts.is_empty() {
                return false;
            }

            let mut current = self.0.archive_override.lock();
            current.ids = ids;
            current.changed_at = Some(Instant::now());
            if let Some(reader) = current.reader.upgrade() {
                reader.request_renewal();
            }
        }

        let deadline = Instant::now() + REGISTRATION_TIMEOUT;
        let changed_at = self.0.archive_override.lock().changed_at;
        while self.health().registered_at < changed_at {
            if Instant::now() >= deadline {
                return false;
            }
            std::thread::sleep(REGISTRATION_POLL_INTERVAL);
        }
        true
    }

    pub(super) fn overriding_archive_ids(&self) -> Option<Vec<u32>> {
        self.0.archive_override.lock().ids.clone()
    }

    /// Names the thread that makes the registration from now on, with the configured archive ids.
    pub(super) fn set_reader(&self, reader: &Arc<Control>) {
        *self.0.archive_override.lock() =
            ArchiveOverride { reader: Arc::downgrade(reader), ..ArchiveOverride::default() };
    }
}
