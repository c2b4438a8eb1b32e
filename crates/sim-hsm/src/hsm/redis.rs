//! A model of the redis server and the redis store. It provides the guarantees of `store::redis` without the
//! protocol.
//!
//! A change is durable once the server has it or, during an outage, once it is in the spill file on the
//! daemon's disk. If the server is intact after the outage, the store sends it the changes in the spill file.
//! If the server is empty or outdated, the store rewrites it from a snapshot of the coordinator's state.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::{SETTLING, StoreOp};
use coordinatool_hsm_store::memory_disk::MemoryDisk;
use coordinatool_hsm_store::{EmbeddedStore, Recovery, Snapshot, Store, StoreError};

/// The contents of a redis server.
#[derive(Debug, Clone, Default)]
struct Tables {
    requests: BTreeMap<RequestKey, (ActionItem, Option<String>)>,
    notes: BTreeMap<String, String>,
    /// The number of the last confirmed commit.
    stamp: u64,
    /// The server incarnation in which a daemon last stopped cleanly, if no daemon has started since.
    clean: Option<u64>,
}

impl Tables {
    fn apply(&mut self, op: &StoreOp) {
        match op {
            StoreOp::Put(item) => drop(self.requests.insert(item.key(), (item.clone(), None))),
            StoreOp::Assign { key, mover } => {
                if let Some((_, owner)) = self.requests.get_mut(key) {
                    *owner = Some(mover.clone());
                }
            }
            StoreOp::Unassign { key } => {
                if let Some((_, owner)) = self.requests.get_mut(key) {
                    *owner = None;
                }
            }
            StoreOp::Remove { key } => drop(self.requests.remove(key)),
            StoreOp::Note { name, value: Some(value) } => {
                self.notes.insert(name.clone(), value.clone());
            }
            StoreOp::Note { name, value: None } => drop(self.notes.remove(name)),
        }
    }
}

/// The data that a server has lost when it returns after an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The server is intact.
    Nothing,
    /// The server has the state of its last disk sync.
    Unsynced,
    /// The server was restored from an old backup.
    Older,
    /// The server is empty.
    Everything,
}

/// The catch-up phase while the server lacks some changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behind {
    /// The server was unreachable and needs the spill.
    Spill,
    /// The server lost data, and the store has requested a snapshot.
    Wanted,
    /// The snapshot is being written.
    Running,
    /// The spill starts with a complete snapshot, which will replace the server's contents.
    Rewrite,
}

/// The redis server, the spill and the store's state. The server and the spill survive a daemon restart.
#[derive(Debug, Default)]
pub struct Redis {
    down: bool,
    /// Incremented at each restart of the server.
    incarnation: u64,
    tables: Tables,
    /// The contents on the server's disk.
    synced: Tables,
    /// An old backup.
    copy: Tables,
    /// The spill. `fresh` is the new spill that replaces it when a snapshot completes.
    spill: Vec<StoreOp>,
    fresh: Vec<StoreOp>,
    /// The last commit number according to the current daemon's store.
    stamp: u64,
    pending: Vec<StoreOp>,
    behind: Option<Behind>,
    snapshots: u64,
    notes: BTreeMap<String, String>,
    /// Whether an earlier daemon died while it was taking a snapshot, so that the server's contents may be
    /// incomplete. If the snapshot was already complete in the spill file, `needs_rewrite` is set instead.
    unknown: bool,
    needs_rewrite: bool,
    /// Data was lost and cannot be recovered.
    lost: bool,
}

impl Redis {
    /// Makes the server unreachable.
    pub fn stop(&mut self) {
        self.down = true;
    }

    /// Returns whether the server is unreachable.
    pub fn is_down(&self) -> bool {
        self.down
    }

    /// Makes the server reachable again, with the given data loss.
    pub fn come_back(&mut self, loss: Loss) {
        self.down = false;
        match loss {
            // The server was only unreachable and did not restart.
            Loss::Nothing => return,
            Loss::Unsynced => self.tables = self.synced.clone(),
            Loss::Older => self.tables = self.copy.clone(),
            Loss::Everything => self.tables = Tables::default(),
        }
        self.synced = self.tables.clone();
        self.incarnation += 1;
    }

    /// Syncs the server's contents to its disk.
    pub fn sync_disk(&mut self) {
        if !self.down {
            self.synced = self.tables.clone();
        }
    }

    /// Takes a backup of the server's disk.
    pub fn make_copy(&mut self) {
        self.copy = self.synced.clone();
    }

    /// Returns whether a request is synced to the redis server's disk, but its assignment to a mover is not.
    pub fn has_only_request(&self, key: &RequestKey) -> bool {
        self.synced.requests.get(key).is_some_and(|(_, mover)| mover.is_none())
    }

    /// Returns whether the server lacks some changes.
    pub fn is_behind(&self) -> bool {
        self.behind.is_some() || !self.pending.is_empty()
    }

    /// Discards the state that was only in the memory of a daemon that has exited.
    pub fn daemon_gone(&mut self) {
        self.pending.clear();
        self.fresh.clear();
        self.unknown |= matches!(self.behind, Some(Behind::Wanted | Behind::Running));
        self.needs_rewrite |= self.behind == Some(Behind::Rewrite);
        self.behind = None;
    }

    /// Returns whether data was irrecoverably lost since the last call.
    pub fn take_lost(&mut self) -> bool {
        std::mem::take(&mut self.lost)
    }

    fn replay(&mut self) {
        for op in std::mem::take(&mut self.spill) {
            self.tables.apply(&op);
        }
        self.confirm();
    }

    fn confirm(&mut self) {
        self.stamp += 1;
        self.tables.stamp = self.stamp;
        self.tables.clean = None;
    }

    /// Runs the maintenance between commits: replays the spill or requests a snapshot.
    pub fn maintain(&mut self) {
        if self.down {
            return;
        }
        let intact = self.tables.stamp == self.stamp;
        match self.behind {
            Some(Behind::Rewrite) => {
                self.tables = Tables::default();
                self.replay();
                self.behind = None;
            }
            Some(Behind::Spill) if intact => {
                self.replay();
                self.behind = None;
            }
            None if intact => {}
            None | Some(Behind::Spill) => self.want_snapshot(),
            Some(Behind::Wanted | Behind::Running) => {}
        }
    }

    fn want_snapshot(&mut self) {
        self.snapshots += 1;
        self.behind = Some(Behind::Wanted);
    }
}

impl Store for Redis {
    fn recover(&mut self, found: &mut dyn FnMut(ActionItem, Option<String>)) -> Result<Recovery, StoreError> {
        let mut suspect = self.tables.clean != Some(self.incarnation) || !self.spill.is_empty();
        if std::mem::take(&mut self.needs_rewrite) {
            self.tables = Tables::default();
        } else {
            self.lost |= std::mem::take(&mut self.unknown) || self.tables.stamp != self.stamp;
        }
        self.unknown = false;
        self.replay();
        let mut requests: Vec<_> = self.tables.requests.values().cloned().collect();
        requests.sort_by_key(|(item, _)| item.timestamp);
        let count = requests.len() as u64;
        requests.into_iter().for_each(|(item, mover)| found(item, mover));
        self.notes = self.tables.notes.clone();
        suspect |= self.notes.contains_key(SETTLING);
        Ok(Recovery { requests: count, quarantined: Vec::new(), suspect })
    }

    fn append(&mut self, ops: &[StoreOp]) -> Result<(), StoreError> {
        for op in ops {
            match op {
                StoreOp::Note { name, value: Some(value) } => {
                    self.notes.insert(name.clone(), value.clone());
                }
                StoreOp::Note { name, value: None } => drop(self.notes.remove(name)),
                _ => {}
            }
        }
        self.pending.extend_from_slice(ops);
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        let ops = std::mem::take(&mut self.pending);
        if self.behind.is_none() && !ops.is_empty() {
            if !self.down {
                let intact = self.tables.stamp == self.stamp;
                ops.iter().for_each(|op| self.tables.apply(op));
                self.confirm();
                if !intact {
                    self.want_snapshot();
                }
                return Ok(());
            }
            self.behind = Some(Behind::Spill);
        }
        if self.behind == Some(Behind::Running) {
            self.fresh.extend_from_slice(&ops);
        }
        self.spill.extend(ops);
        Ok(())
    }

    fn has_room(&mut self) -> bool {
        true
    }

    fn take_notes(&mut self) -> Vec<(String, String)> {
        self.notes.clone().into_iter().collect()
    }

    fn wants_snapshot(&self) -> Option<u64> {
        (self.behind == Some(Behind::Wanted)).then_some(self.snapshots)
    }

    fn snapshot(&mut self, part: &Snapshot) -> Result<(), StoreError> {
        if part.number != self.snapshots {
            return Ok(());
        }
        if self.behind == Some(Behind::Wanted) {
            self.fresh.clear();
            self.behind = Some(Behind::Running);
        }

        for (item, mover) in &part.requests {
            self.fresh.push(StoreOp::Put(item.clone()));
            if let Some(mover) = mover {
                self.fresh.push(StoreOp::Assign { key: item.key(), mover: mover.clone() });
            }
        }

        // The complete snapshot replaces the buffered changes.
        if part.last {
            let note = |(name, value): (&String, &String)| StoreOp::Note {
                name: name.clone(),
                value: Some(value.clone()),
            };
            self.fresh.extend(self.notes.iter().map(note));
            self.spill = std::mem::take(&mut self.fresh);
            self.behind = Some(Behind::Rewrite);
        }
        Ok(())
    }

    fn close(&mut self) -> Result<(), StoreError> {
        if self.behind.is_none() && !self.down {
            self.tables.clean = Some(self.incarnation);
        }
        Ok(())
    }

    fn describe(&self) -> String {
        "redis".to_owned()
    }
}

/// The store of a run.
pub enum Backend {
    /// A journal on a disk.
    Embedded(Box<EmbeddedStore<MemoryDisk>>),
    /// A redis server.
    Redis(Box<Redis>),
}

impl Backend {
    /// Returns the backend as a [`Store`].
    pub fn store(&mut self) -> &mut dyn Store {
        match self {
            Self::Embedded(store) => store.as_mut(),
            Self::Redis(store) => store.as_mut(),
        }
    }
}
