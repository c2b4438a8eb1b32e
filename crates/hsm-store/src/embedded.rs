//! The embedded store: a [`Journal`] in a dedicated directory. It serves a single host. Sites where the
//! coordinator itself fails over use redis instead.

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::journal::{Journal, JournalOptions};
use super::segments::Segments;
use super::{REQUESTS_PER_RECOVERY_PART, Recovered, Recovery, Store, StoreError};
use crate::notes;

/// Size of a segment, enough for about 50,000 requests. There are at least three segments: the active one and
/// two empty spares.
pub const SEGMENT_BYTES: u32 = 8 << 20;

/// The journal-based store, on a real or a simulated disk.
#[derive(Debug)]
pub struct EmbeddedStore<S> {
    journal: Journal<S>,
    /// Notes found during recovery, kept until `take_notes` is called.
    notes: Vec<(String, String)>,
}

impl<S: Segments> EmbeddedStore<S> {
    /// Creates a store on the given disk. The seed must be different in each run, except in simulations.
    pub fn on(disk: S, options: JournalOptions) -> Self {
        Self { journal: Journal::new(disk, options), notes: Vec::new() }
    }

    /// Returns the journal, for fault injection.
    pub fn journal_mut(&mut self) -> &mut Journal<S> {
        &mut self.journal
    }

    /// Returns the disk without flushing, as after a crash.
    pub fn into_disk(self) -> S {
        self.journal.into_disk()
    }
}

impl EmbeddedStore<super::disk::DirSegments> {
    /// Returns whether the directory contains an embedded store.
    pub fn is_at(path: &std::path::Path) -> bool {
        super::disk::DirSegments::is_at(path)
    }

    /// Opens the store in a directory and locks it against other daemons. Creates the directory if necessary
    /// (mode 0700, files 0600).
    pub fn open(path: &std::path::Path) -> Result<Self, StoreError> {
        use std::hash::{BuildHasher, Hasher};

        let disk = super::disk::DirSegments::open(path).map_err(|source| {
            StoreError::from_io(
                format!("embedded store {}", path.display()),
                "cannot open the directory",
                source,
            )
        })?;
        // Each `RandomState` has random keys, so its hash is a random seed.
        let seed = std::hash::RandomState::new().build_hasher().finish();
        Ok(Self::on(disk, JournalOptions { segment_bytes: SEGMENT_BYTES, seed }))
    }
}

impl<S: Segments + Send> Store for EmbeddedStore<S> {
    fn recover(&mut self, found: &mut dyn FnMut(ActionItem, Option<String>)) -> Result<Recovery, StoreError> {
        // An assignment is durable before the mover receives the request. A request without an assignment is
        // therefore not running, even after a crash, and the recovery never sets `suspect`.
        let notes = &mut self.notes;
        let mut recovery = self.journal.recover(&mut |item, mover| match notes::from_item(item) {
            Ok((name, value)) => notes.push((name, value)),
            Err(item) => found(item, mover),
        })?;
        recovery.requests -= self.notes.len() as u64;
        Ok(recovery)
    }

    /// `suspect` is never set, so the requests need not all be in memory before the first is delivered.
    fn recover_in_parts(
        &mut self,
        take: &mut dyn FnMut(Vec<Recovered>, bool) -> bool,
    ) -> Result<Recovery, StoreError> {
        let mut part = Vec::new();
        let mut wants_more = true;
        let recovery = self.recover(&mut |item, mover| {
            if !wants_more {
                return;
            }
            part.push((item, mover));
            if part.len() == REQUESTS_PER_RECOVERY_PART {
                wants_more = take(std::mem::take(&mut part), false);
            }
        })?;

        if !part.is_empty() {
            take(part, false);
        }
        Ok(recovery)
    }

    fn append(&mut self, ops: &[StoreOp]) -> Result<(), StoreError> {
        if !ops.iter().any(|op| matches!(op, StoreOp::Note { .. })) {
            return self.journal.append(ops);
        }
        let ops: Vec<_> = ops
            .iter()
            .map(|op| match op {
                StoreOp::Note { name, value } => notes::to_op(name, value.as_deref()),
                other => other.clone(),
            })
            .collect();
        self.journal.append(&ops)
    }

    fn take_notes(&mut self) -> Vec<(String, String)> {
        let mut found = std::mem::take(&mut self.notes);
        found.sort();
        found
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.journal.sync()
    }

    fn has_room(&mut self) -> bool {
        self.journal.has_room()
    }

    fn may_hold(&self, key: &RequestKey) -> bool {
        self.journal.holds(key)
    }

    fn close(&mut self) -> Result<(), StoreError> {
        self.journal.close()
    }

    fn describe(&self) -> String {
        self.journal.describe()
    }
}
