//! Persistent storage of HSM requests. The [`Store`] trait is implemented by the local journal (the embedded
//! store), by redis, and by a store that keeps nothing.
//!
//! The daemon runs a [`Store`] on a dedicated thread. It appends the operations from many coordinator events,
//! makes them durable with one [`Store::sync`], and only then releases their effects.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod disk;
pub mod embedded;
pub mod journal;
pub mod memory_disk;
pub mod none;
pub mod notes;
pub mod record;
pub mod redis;
pub mod samples;
pub mod segments;
mod tenure;

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;
pub use embedded::EmbeddedStore;
pub use none::NoStore;
pub use tenure::Tenure;

/// A request recovered from a previous run, and the mover that it is assigned to.
pub type Recovered = (ActionItem, Option<String>);

/// Number of requests per part in [`Store::recover_in_parts`].
pub const REQUESTS_PER_RECOVERY_PART: usize = 1000;

/// Stores requests and their assignments to movers, so that they survive a crash.
pub trait Store: Send {
    /// Passes the requests of the previous run to `found`, in the order in which they were first accepted. A
    /// damaged record is set aside, logged and listed in the result; it never prevents a start.
    fn recover(&mut self, found: &mut dyn FnMut(ActionItem, Option<String>)) -> Result<Recovery, StoreError>;

    /// Like [`Store::recover`], but delivers the requests in parts as early as possible. The second argument
    /// of `take` is [`Recovery::suspect`]. Delivery stops once `take` returns `false`.
    fn recover_in_parts(
        &mut self,
        take: &mut dyn FnMut(Vec<Recovered>, bool) -> bool,
    ) -> Result<Recovery, StoreError> {
        // `take` needs `Recovery::suspect`, which is known only after all requests have been read. So collect
        // all requests before calling `take`.
        let mut parts: Vec<Vec<Recovered>> = Vec::new();
        let recovery = self.recover(&mut |item, mover| match parts.last_mut() {
            Some(part) if part.len() < REQUESTS_PER_RECOVERY_PART => part.push((item, mover)),
            _ => parts.push(vec![(item, mover)]),
        })?;

        for part in parts {
            if !take(part, recovery.suspect) {
                break;
            }
        }
        Ok(recovery)
    }

    /// Appends all of the operations or none of them. They become durable with the next [`Store::sync`].
    fn append(&mut self, ops: &[StoreOp]) -> Result<(), StoreError>;

    /// Like [`Store::append`], but avoids a copy in stores that buffer operations until the sync.
    fn append_shared(&mut self, ops: &Arc<Vec<StoreOp>>) -> Result<(), StoreError> {
        self.append(ops)
    }

    /// Makes all appended operations durable. Must not be called while a sync from [`Store::begin_sync`] is
    /// in flight.
    fn sync(&mut self) -> Result<(), StoreError>;

    /// Starts making all appended operations durable. Syncs finish in the order in which they were started.
    /// Returns the number of syncs that finished during this call.
    ///
    /// An error from this method or from [`Store::go_on`] means that all in-flight syncs have failed, and
    /// their operations must be appended again.
    fn begin_sync(&mut self) -> Result<usize, StoreError> {
        self.sync().map(|()| 1)
    }

    /// Returns whether a sync should start now. `more` means that the caller has further operations ready to
    /// append.
    fn wants_sync(&self, more: bool) -> bool {
        !more
    }

    /// While syncs are in flight, returns the descriptor that the caller must poll, and the deadline of that
    /// wait.
    fn under_way(&self) -> Option<SyncWait<'_>> {
        None
    }

    /// Advances the in-flight syncs without blocking. Returns the number of syncs that finished during this
    /// call.
    fn go_on(&mut self) -> Result<usize, StoreError> {
        Ok(0)
    }

    /// Returns whether the store has space for new requests. After an append or sync fails for lack of space,
    /// this is polled until it returns `true`.
    fn has_room(&mut self) -> bool;

    /// Returns whether the store may contain this request, durably or not. Returns `true` if unsure.
    fn may_hold(&self, _key: &RequestKey) -> bool {
        true
    }

    /// Returns the notes that [`Store::recover`] found, sorted by name. Call this only once.
    fn take_notes(&mut self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Performs background maintenance between commits. Returns the maximum time until the next call, or
    /// `None` if the store needs no maintenance.
    fn tend(&mut self) -> Option<Duration> {
        None
    }

    /// Returns the number of the snapshot that the store needs, if any. A store needs one when it has lost
    /// its data or has buffered too many changes.
    fn wants_snapshot(&self) -> Option<u64> {
        None
    }

    /// Accepts a part of the requested snapshot. The part must reflect all operations appended so far. Every
    /// request that is not removed during the snapshot must be in one of the parts.
    fn snapshot(&mut self, _part: &Snapshot) -> Result<(), StoreError> {
        Ok(())
    }

    fn health(&self) -> Health {
        Health::default()
    }

    /// Records a clean shutdown. Assignments are kept, and the next recovery is not marked as suspect.
    fn close(&mut self) -> Result<(), StoreError>;

    /// Returns a description for log messages, such as `embedded store /var/lib/...` or `no store`.
    fn describe(&self) -> String;
}

/// Tells the caller how to wait for in-flight syncs.
#[derive(Debug)]
pub struct SyncWait<'a> {
    /// Becomes readable when a sync may have finished.
    pub descriptor: BorrowedFd<'a>,
    /// Deadline for calling [`Store::go_on`], even if the descriptor is not readable.
    pub until: Instant,
    /// If this many new operations arrive before `until`, the caller should start another sync.
    pub enough: usize,
}

/// One part of a snapshot of all requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Snapshot {
    /// The snapshot number from [`Store::wants_snapshot`].
    pub number: u64,
    /// The requests, each with the mover that it is assigned to.
    pub requests: Vec<(ActionItem, Option<String>)>,
    /// Whether this is the last part.
    pub last: bool,
}

/// The state of a store, for status output and metrics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Health {
    /// A description of the current problem, or `None` if the store is healthy.
    pub trouble: Option<String>,
    /// Bytes buffered on the local disk until redis is up to date again.
    pub spilled_bytes: u64,
    /// Number of requests that the C coordinatool would not recover.
    pub not_for_c: u64,
    /// Number of damaged records that were set aside during recovery.
    pub quarantined: u64,
    /// Server settings that can cause the loss of stored data.
    pub warnings: Vec<String>,
}

/// Summary of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovery {
    /// Number of recovered requests.
    pub requests: u64,
    /// The location and defect of each record that was set aside.
    pub quarantined: Vec<String>,
    /// Whether a mover may be running a request that was recovered as unassigned. This is possible after an
    /// unclean shutdown if the store can lose recent assignments.
    pub suspect: bool,
}

impl StoreError {
    /// Wraps an I/O error that occurred during `context`. Out-of-space errors become [`StoreError::Full`].
    fn from_io(store: String, context: impl Into<String>, source: io::Error) -> Self {
        if segments::is_full(&source) {
            Self::Full { store, source }
        } else {
            Self::Io { store, context: context.into(), source }
        }
    }
}

/// Returns the key of the request or note that an operation changes.
pub fn key_of(op: &StoreOp) -> RequestKey {
    match op {
        StoreOp::Put(item) => item.key(),
        StoreOp::Assign { key, .. } | StoreOp::Unassign { key } | StoreOp::Remove { key } => *key,
        StoreOp::Note { name, .. } => notes::key(name),
    }
}

/// An error from a store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The disk is full or a quota is exceeded.
    #[error("{store}: no space left ({source})")]
    Full {
        /// Description of the store.
        store: String,
        source: io::Error,
    },
    /// Any other I/O error.
    #[error("{store}: {context}: {source}")]
    Io {
        /// Description of the store.
        store: String,
        /// The operation that failed.
        context: String,
        source: io::Error,
    },
    /// The data was written by a newer version or belongs to something else, such as another file system.
    #[error("{store}: {reason}")]
    Incompatible {
        /// Description of the store.
        store: String,
        /// The mismatch and how to fix it.
        reason: String,
    },
    /// An operation can never be stored, for example because its request is too large.
    #[error("{store}: cannot store {key}: {reason}")]
    Unstorable {
        /// Description of the store.
        store: String,
        key: RequestKey,
        reason: String,
    },
}
