//! What the index stores about the catalogs of one destination, and about the queue of their changes.

use coordinatool_policy_api::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::CatalogId;
use crate::Step;
use crate::documents;
use crate::ports::{BatchId, Index, Queue, Result, Transaction};

/// A destination that is down must not fill the disk of the index. This many changes take about 1 GB. If
/// older ones are dropped, the destination gets a full catalog.
const MAX_QUEUED_CHANGES: u64 = 100_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogState {
    /// When the engine first had to write catalogs to the destination.
    pub since: Option<Timestamp>,
    pub last: Option<Published>,
    /// The catalog whose manifest was about to be stored. Only the destination can show whether it was
    /// stored.
    pub pending: Option<Published>,
    pub is_writing_full: bool,
    /// Why the last attempt has failed.
    pub error: Option<String>,
}

/// A catalog that this index has produced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Published {
    pub id: CatalogId,
    pub written: Timestamp,
    pub current_until: Timestamp,
    /// The last batch of [`Queue::Catalog`] whose changes the catalog has.
    pub position: BatchId,
    /// The value of `queues_for_catalogs_since` when this catalog was written. If the index now has another
    /// value, an older version of the engine has run since, and has not queued its changes.
    pub queue_since: Option<Timestamp>,
    /// When the full catalog of the series was written.
    pub series_written: Timestamp,
    /// The number of layers in the whole series. `bytes` is also a sum over the series.
    pub layers: usize,
    pub bytes: u64,
}

impl CatalogState {
    pub fn key(destination: &str) -> String {
        format!("catalog/{destination}")
    }

    /// Returns the last batch of the queue that this destination no longer needs. `None` means that it needs
    /// no batch at all.
    fn consumed_until(&self) -> Option<BatchId> {
        if self.is_writing_full {
            return Some(BatchId::default());
        }
        self.last.iter().chain(&self.pending).map(|catalog| catalog.position).min()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct QueueState {
    /// The batches up to this one have been deleted.
    pub trimmed_until: BatchId,
}

impl QueueState {
    pub(super) const KEY: &str = "catalog queue";
}

/// Deletes the oldest batches of [`Queue::Catalog`] that are already in the catalogs of all `destinations`.
/// It must also run if there are no destinations, because the indexer always fills the queue.
pub fn trim_queue(destinations: &[String], index: &dyn Index) -> Result<Step> {
    // Read the batches before the states of the destinations. A full catalog that starts after this point
    // does not need these batches, because the rows already include their changes.
    let mut batches = index.peek(Queue::Catalog, Queue::Catalog.batch_len())?;
    if index.queue_size(Queue::Catalog)?.changes <= MAX_QUEUED_CHANGES {
        for destination in destinations {
            let state: CatalogState = documents::load(index, &CatalogState::key(destination))?;
            if let Some(consumed) = state.consumed_until() {
                batches.retain(|batch| batch.id <= consumed);
            }
        }
    }

    let Some(last) = batches.last() else { return Ok(Step::Idle) };
    let transaction =
        Transaction { pop: batches.iter().map(|batch| batch.id).collect(), ..Transaction::default() };
    documents::commit(index, QueueState::KEY, &QueueState { trimmed_until: last.id }, transaction)?;

    let changes: usize = batches.iter().map(|batch| batch.changes.len()).sum();
    Ok(if changes >= Queue::Catalog.batch_len() { Step::Busy } else { Step::Idle })
}
