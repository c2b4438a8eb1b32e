//! Writes and reads the lines of one layer, which are split into compressed parts.

use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::slice;

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

use super::line::Line;
use super::{CatalogEntry, CatalogError, CatalogId, Damage, Layer, Part};
use crate::Fid;
use crate::ports::{self, CatalogStore};

/// A part ends with the line that reaches this size before compression. A reader holds one compressed part of
/// each layer in memory.
const PART_BYTES: usize = 4 << 20;
/// The maximum length of a line that is read. The names and xattrs that the engine puts into one entry need
/// far less.
const MAX_LINE_BYTES: u64 = 16 << 20;
/// Higher levels take several times as long, and save a few bytes per file.
const COMPRESSION_LEVEL: u32 = 3;

/// The line that a layer has for one FID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    Present(Box<CatalogEntry>),
    Deleted(Fid),
}

impl Item {
    pub fn fid(&self) -> Fid {
        match self {
            Self::Present(entry) => entry.fid,
            Self::Deleted(fid) => *fid,
        }
    }
}

impl From<CatalogEntry> for Item {
    fn from(entry: CatalogEntry) -> Self {
        Self::Present(Box::new(entry))
    }
}

/// Stores a layer part by part. The writer must not be used after an error.
#[derive(Debug)]
pub struct LayerWriter {
    /// The start of the names of the parts.
    prefix: String,
    parts: Layer,
    text: Vec<u8>,
    lines: u64,
}

impl LayerWriter {
    /// Starts a layer of `catalog`. The number `layer` must differ for each layer of that catalog.
    pub fn new(catalog: CatalogId, layer: usize) -> Self {
        let directory = catalog.source.series_directory(catalog.series);
        let prefix = format!("{directory}{:06}-{:016x}-{layer}", catalog.number, catalog.nonce);
        Self { prefix, parts: Layer::new(), text: Vec::new(), lines: 0 }
    }

    /// The FID must be higher than those of all earlier items.
    pub fn add(&mut self, item: Item, store: &dyn CatalogStore) -> ports::Result<()> {
        serde_json::to_writer(&mut self.text, &Line::from(item))
            .map_err(|error| cannot_encode(error.into()))?;
        self.text.push(b'\n');
        self.lines += 1;
        if self.text.len() >= PART_BYTES { self.store_part(store) } else { Ok(()) }
    }

    pub fn finish(mut self, store: &dyn CatalogStore) -> ports::Result<Layer> {
        if self.lines > 0 {
            self.store_part(store)?;
        }
        Ok(self.parts)
    }

    fn store_part(&mut self, store: &dyn CatalogStore) -> ports::Result<()> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(COMPRESSION_LEVEL));
        encoder.write_all(&self.text).map_err(cannot_encode)?;
        let content = encoder.finish().map_err(cannot_encode)?;

        let file = format!("{}-{:06}.jsonl.gz", self.prefix, self.parts.len());
        store.put(&file, &content)?;

        let crc32 = crc32fast::hash(&content);
        self.parts.push(Part { file, bytes: content.len() as u64, crc32, lines: self.lines });
        self.text.clear();
        self.lines = 0;
        Ok(())
    }
}

fn cannot_encode(error: io::Error) -> ports::Error {
    ports::Error::Archive(format!("cannot encode a part of the catalog: {error}"))
}

impl Part {
    /// Returns the compressed file, after checking its length and checksum.
    pub(super) fn fetch(&self, store: &dyn CatalogStore) -> Result<Vec<u8>, CatalogError> {
        let content = store.get(&self.file)?.ok_or_else(|| Damage::Missing.in_file(&self.file))?;
        if content.len() as u64 != self.bytes || crc32fast::hash(&content) != self.crc32 {
            return Err(Damage::Checksum.in_file(&self.file));
        }
        Ok(content)
    }
}

pub(super) struct LayerReader<'a> {
    store: &'a dyn CatalogStore,
    unread_parts: slice::Iter<'a, Part>,
    open_part: Option<OpenPart<'a>>,
    last_fid: Fid,
}

struct OpenPart<'a> {
    part: &'a Part,
    text: BufReader<GzDecoder<Cursor<Vec<u8>>>>,
    lines_read: u64,
}

impl<'a> LayerReader<'a> {
    pub(super) fn new(layer: &'a [Part], store: &'a dyn CatalogStore) -> Self {
        Self { store, unread_parts: layer.iter(), open_part: None, last_fid: Fid::default() }
    }

    /// Skips the unread parts that have only lower FIDs. A binary search reads the first line of a few parts.
    pub(super) fn skip_parts_before(&mut self, fid: Fid) -> Result<(), CatalogError> {
        let mut parts = self.unread_parts.as_slice();
        let mut candidates = parts.len();
        while candidates > 1 {
            let middle = candidates / 2;
            let first = LayerReader::new(&parts[middle..], self.store).next_item(&mut Vec::new())?;
            if first.is_some_and(|item| item.fid() <= fid) {
                parts = &parts[middle..];
                candidates -= middle;
            } else {
                candidates = middle;
            }
        }

        self.unread_parts = parts.iter();
        Ok(())
    }

    /// Returns the next item, whose FID is higher than all before it. `line` is only a buffer.
    pub(super) fn next_item(&mut self, line: &mut Vec<u8>) -> Result<Option<Item>, CatalogError> {
        loop {
            if let Some(open) = &mut self.open_part
                && let Some(item) = open.next_item(line).map_err(|damage| damage.in_file(&open.part.file))?
            {
                if item.fid() <= self.last_fid {
                    return Err(Damage::Unordered(item.fid()).in_file(&open.part.file));
                }
                self.last_fid = item.fid();
                return Ok(Some(item));
            }

            self.open_part = None;
            let Some(part) = self.unread_parts.next() else { return Ok(None) };
            let text = BufReader::new(GzDecoder::new(Cursor::new(part.fetch(self.store)?)));
            self.open_part = Some(OpenPart { part, text, lines_read: 0 });
        }
    }
}

impl OpenPart<'_> {
    fn next_item(&mut self, line: &mut Vec<u8>) -> Result<Option<Item>, Damage> {
        line.clear();
        let length = (&mut self.text).take(MAX_LINE_BYTES).read_until(b'\n', line).map_err(Damage::syntax)?;
        if length == 0 {
            return if self.lines_read == self.part.lines { Ok(None) } else { Err(Damage::EntryCount) };
        }
        if length as u64 == MAX_LINE_BYTES {
            return Err(Damage::TooLarge);
        }

        self.lines_read += 1;
        serde_json::from_slice::<Line>(line).map_err(Damage::syntax)?.try_into().map(Some)
    }
}
