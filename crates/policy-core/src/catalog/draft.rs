//! Writes the layers of one catalog, a bounded piece at a time.
//!
//! The index keeps changing meanwhile. The indexer queues the FID of each changed row in the transaction that
//! changes it. A draft reads the queue before it reads the rows. If a row changes after that, its FID is in a
//! later batch of the queue, and the next layer or catalog includes the change.

use coordinatool_policy_api::time::Timestamp;

use super::reader::MAX_LAYERS;
use super::state::QueueState;
use super::writer::Ports;
use super::{CatalogEntry, CatalogId, Item, Layer, LayerWriter};
use crate::file::{FileType, Row};
use crate::ports::{BatchId, Error, PAGE_ROWS, Queue, Result};
use crate::{Fid, documents};

/// The size of a layer is limited, because its FIDs are sorted in memory.
const MAX_CHANGES_PER_LAYER: usize = 1 << 20;
/// With more unreadable entries than this, a server is probably down, and the catalog fails. The previous
/// catalog is then better than a new one that lacks hard links.
const MAX_UNREADABLE_ENTRIES: usize = 1000;

#[derive(Debug)]
pub(super) struct Draft {
    pub id: CatalogId,
    pub layers: Vec<Layer>,
    /// The last batch of the queue that the layers cover.
    pub position: BatchId,
    pub current_until: Timestamp,
    /// The entries that were written without the details that only Lustre has, such as further names. The
    /// next catalog tries to read these details again.
    pub partial: Vec<Fid>,
    first_position: BatchId,
    earlier_layers: usize,
    /// The number of finished layers. It includes the empty ones, which are not stored in `layers`.
    finished_layers: usize,
    unreadable: usize,
    layer: LayerWriter,
    phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    AllRows {
        after: Fid,
    },
    /// The next step reads the FIDs for the next layer from the queue.
    Queue,
    /// The draft writes the entries of the FIDs in `remaining`, which is in descending order.
    Changes {
        remaining: Vec<Fid>,
        is_last_layer: bool,
    },
    Done,
}

impl Draft {
    /// Starts a full catalog. The caller must already have stopped the deletion of old batches from the queue
    /// of changes, by storing `is_writing_full`.
    pub(super) fn full(id: CatalogId, current_until: Timestamp, ports: Ports<'_>) -> Result<Self> {
        // Skip the changes that are in the queue now, because the rows of the index already include them.
        let mut position = BatchId::default();
        loop {
            let batches = ports.index.peek_after(Queue::Catalog, position, MAX_CHANGES_PER_LAYER)?;
            position = batches.last().map_or(position, |batch| batch.id);
            if batches.iter().map(|batch| batch.changes.len()).sum::<usize>() < MAX_CHANGES_PER_LAYER {
                break;
            }
        }
        let trimmed_until = documents::load::<QueueState>(ports.index, QueueState::KEY)?.trimmed_until;

        let draft = Self::incremental(id, position.max(trimmed_until), 0, current_until);
        Ok(Self { phase: Phase::AllRows { after: Fid::default() }, ..draft })
    }

    /// `position` and `earlier_layers` are those of the previous catalog.
    pub(super) fn incremental(
        id: CatalogId,
        position: BatchId,
        earlier_layers: usize,
        current_until: Timestamp,
    ) -> Self {
        Self {
            id,
            layers: Vec::new(),
            position,
            current_until,
            partial: Vec::new(),
            first_position: position,
            earlier_layers,
            finished_layers: 0,
            unreadable: 0,
            layer: LayerWriter::new(id, 0),
            phase: Phase::Queue,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.phase == Phase::Done
    }

    /// Makes the draft read the queue again before it ends. Otherwise it could lack changes that another
    /// catalog has published meanwhile.
    pub(super) fn catch_up(&mut self) {
        match &mut self.phase {
            Phase::Changes { is_last_layer, .. } => *is_last_layer = false,
            Phase::Done => self.phase = Phase::Queue,
            Phase::AllRows { .. } | Phase::Queue => {}
        }
    }

    /// Writes the next entries. The index must already contain every change from before `current_until`.
    pub(super) fn advance(&mut self, current_until: Option<Timestamp>, ports: Ports<'_>) -> Result<()> {
        self.phase = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::AllRows { after } => self.add_rows(after, ports)?,
            Phase::Queue => {
                self.current_until = current_until.unwrap_or(self.current_until);
                self.read_queue(ports)?
            }
            Phase::Changes { remaining, is_last_layer } => {
                self.add_changes(remaining, is_last_layer, ports)?
            }
            Phase::Done => Phase::Done,
        };
        Ok(())
    }

    fn add_rows(&mut self, mut after: Fid, ports: Ports<'_>) -> Result<Phase> {
        let mut page = Vec::new();
        let mut items = Vec::new();
        while items.len() < PAGE_ROWS {
            ports.index.rows_after(after, &mut page)?;
            let Some(last) = page.last() else {
                self.add(items, ports)?;
                self.finish_layer(ports)?;
                return Ok(Phase::Queue);
            };
            after = last.entry.fid;
            items.extend(page.drain(..).map(item_of));
        }

        self.add(items, ports)?;
        Ok(Phase::AllRows { after })
    }

    fn read_queue(&mut self, ports: Ports<'_>) -> Result<Phase> {
        let batches = ports.index.peek_after(Queue::Catalog, self.position, MAX_CHANGES_PER_LAYER)?;
        if has_lost_changes_after(self.first_position, ports)? {
            return Err(Error::Archive(
                "the queue of changes overflowed while the catalog was being written".to_owned(),
            ));
        }

        self.position = batches.last().map_or(self.position, |batch| batch.id);
        let mut remaining: Vec<Fid> =
            batches.iter().flat_map(|batch| &batch.changes).map(|change| change.fid()).collect();
        let is_last_layer = remaining.len() < MAX_CHANGES_PER_LAYER;
        remaining.sort_unstable_by(|one, other| other.cmp(one));
        remaining.dedup();
        Ok(Phase::Changes { remaining, is_last_layer })
    }

    fn add_changes(
        &mut self,
        mut remaining: Vec<Fid>,
        is_last_layer: bool,
        ports: Ports<'_>,
    ) -> Result<Phase> {
        let mut fids = remaining.split_off(remaining.len().saturating_sub(PAGE_ROWS));
        fids.reverse();
        let rows = ports.index.rows(&fids)?;
        let items = fids.into_iter().zip(rows).map(|(fid, row)| row.map_or(Item::Deleted(fid), item_of));
        self.add(items.collect(), ports)?;
        if !remaining.is_empty() {
            return Ok(Phase::Changes { remaining, is_last_layer });
        }

        self.finish_layer(ports)?;
        Ok(if is_last_layer { Phase::Done } else { Phase::Queue })
    }

    /// Reads from Lustre the details that the index lacks, adds them to the items, and appends the items to
    /// the current layer.
    fn add(&mut self, mut items: Vec<Item>, ports: Ports<'_>) -> Result<()> {
        let mut lacking: Vec<&mut CatalogEntry> = Vec::new();
        for item in &mut items {
            if let Item::Present(entry) = item
                && needs_details(entry)
            {
                lacking.push(entry);
            }
        }

        let results = ports.details.add_details(&lacking.iter().map(|entry| &**entry).collect::<Vec<_>>());
        for (entry, result) in lacking.into_iter().zip(results) {
            match result {
                Ok(Some(detailed)) => {
                    *entry = detailed;
                    continue;
                }
                // The file is deleted, and the indexer will notice that.
                Ok(None) => {}
                Err(error) if self.unreadable == MAX_UNREADABLE_ENTRIES => return Err(error),
                Err(_) => self.unreadable += 1,
            }
            entry.is_partial = true;
            self.partial.push(entry.fid);
        }

        items.into_iter().try_for_each(|item| self.layer.add(item, ports.destination))
    }

    fn finish_layer(&mut self, ports: Ports<'_>) -> Result<()> {
        self.finished_layers += 1;
        let next = LayerWriter::new(self.id, self.finished_layers);
        let layer = std::mem::replace(&mut self.layer, next).finish(ports.destination)?;
        if !layer.is_empty() {
            self.layers.push(layer);
        }

        if self.earlier_layers + self.layers.len() > MAX_LAYERS {
            return Err(Error::Archive(
                "the incremental catalogs have too many layers of changes; a new full catalog is needed"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}

/// Returns whether a batch after `position` has been deleted from the queue.
pub(super) fn has_lost_changes_after(position: BatchId, ports: Ports<'_>) -> Result<bool> {
    Ok(documents::load::<QueueState>(ports.index, QueueState::KEY)?.trimmed_until > position)
}

fn item_of(row: Row) -> Item {
    CatalogEntry::from(row.entry).into()
}

fn needs_details(entry: &CatalogEntry) -> bool {
    let attributes = &entry.attributes;
    matches!(attributes.file_type, FileType::Directory | FileType::Special)
        || attributes.has_several_names()
        || attributes.saved_xattrs.is_incomplete
}
