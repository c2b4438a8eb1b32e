//! Merges the layers of a catalog into a sequence of entries.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use super::part::LayerReader;
use super::{CatalogEntry, CatalogError, CatalogId, Damage, Item, Layer, Manifest, Tree};
use crate::Fid;
use crate::ports::CatalogStore;

/// The maximum number of layers in one series, and also the maximum number of its catalogs. This bounds a
/// reader's memory.
pub(super) const MAX_LAYERS: usize = 2048;

/// A snapshot of the file system's namespace. This struct holds none of the entries in memory.
#[derive(Debug, Clone)]
pub struct Catalog {
    manifest: Manifest,
    /// The layers of the whole series up to this catalog, the oldest first.
    layers: Vec<Layer>,
}

impl Catalog {
    /// Reads the manifest of `id`, and those that it builds on. The parts are checked when they are read.
    pub fn open(store: &dyn CatalogStore, id: CatalogId) -> Result<Self, CatalogError> {
        let too_large = || Damage::TooLarge.in_file(&id.manifest_file());
        if id.number as usize > MAX_LAYERS {
            return Err(too_large());
        }

        let manifest = Manifest::read(store, id)?;
        let mut newest_first: Vec<Layer> = manifest.layers.iter().rev().cloned().collect();
        let mut previous = manifest.previous;
        while newest_first.len() <= MAX_LAYERS {
            let Some(id) = previous else {
                newest_first.reverse();
                return Ok(Self { manifest, layers: newest_first });
            };
            let earlier = Manifest::read(store, id)?;
            newest_first.extend(earlier.layers.into_iter().rev());
            previous = earlier.previous;
        }
        Err(too_large())
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    pub fn layers(&self) -> &[Layer] {
        &self.layers
    }

    /// Returns each file and directory once, in FID order. An error is the last item.
    pub fn entries<'a>(&'a self, store: &'a dyn CatalogStore) -> Entries<'a> {
        Entries {
            layers: self.layers.iter().map(|layer| LayerReader::new(layer, store)).collect(),
            next_items: vec![None; self.layers.len()],
            order: BinaryHeap::new(),
            consumed_layers: (0..self.layers.len()).collect(),
            line: Vec::new(),
        }
    }

    /// Like [`Self::entries`], but takes an entry of each MDT in turn. In FID order, all files of one MDT
    /// come before those of the next. `tree` must be that of this catalog. Stop reading at the first error.
    pub fn entries_across_mdts<'a>(
        &'a self,
        store: &'a dyn CatalogStore,
        tree: &Tree,
    ) -> Result<impl Iterator<Item = Result<CatalogEntry, CatalogError>> + use<'a>, CatalogError> {
        let firsts = tree.first_fids_of_mdts();
        let mut readers = VecDeque::new();
        for (position, &first) in firsts.iter().enumerate() {
            let mut entries = self.entries(store);
            entries.layers.iter_mut().try_for_each(|layer| layer.skip_parts_before(first))?;

            let end = firsts.get(position + 1).copied();
            let is_before =
                move |entry: &Result<CatalogEntry, _>| entry.as_ref().is_ok_and(|one| one.fid < first);
            let is_after = move |entry: &CatalogEntry| end.is_some_and(|end| entry.fid >= end);
            readers.push_back(
                entries.skip_while(is_before).take_while(move |entry| !entry.as_ref().is_ok_and(is_after)),
            );
        }

        Ok(std::iter::from_fn(move || {
            loop {
                let mut reader = readers.pop_front()?;
                if let Some(entry) = reader.next() {
                    readers.push_back(reader);
                    return Some(entry);
                }
            }
        }))
    }
}

pub struct Entries<'a> {
    layers: Vec<LayerReader<'a>>,
    /// The next item of each layer.
    next_items: Vec<Option<Item>>,
    /// The lowest FID comes first, and among equal FIDs the latest layer.
    order: BinaryHeap<(Reverse<Fid>, usize)>,
    /// The layers whose next item has not been read yet.
    consumed_layers: Vec<usize>,
    line: Vec<u8>,
}

impl Entries<'_> {
    fn next_entry(&mut self) -> Result<Option<CatalogEntry>, CatalogError> {
        loop {
            while let Some(layer) = self.consumed_layers.pop() {
                self.next_items[layer] = self.layers[layer].next_item(&mut self.line)?;
                if let Some(item) = &self.next_items[layer] {
                    self.order.push((Reverse(item.fid()), layer));
                }
            }

            // If several layers have an item for the same FID, only the item in the latest layer counts.
            let Some((fid, latest)) = self.order.pop() else { return Ok(None) };
            self.consumed_layers.push(latest);
            while let Some(&(other_fid, earlier)) = self.order.peek()
                && other_fid == fid
            {
                self.order.pop();
                self.consumed_layers.push(earlier);
            }

            if let Some(Item::Present(entry)) = self.next_items[latest].take() {
                return Ok(Some(*entry));
            }
        }
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<CatalogEntry, CatalogError>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.next_entry();

        // Stop after an error. Without the layer that has failed, the other layers would yield outdated
        // entries.
        if result.is_err() {
            self.order.clear();
            self.consumed_layers.clear();
        }
        result.transpose()
    }
}
