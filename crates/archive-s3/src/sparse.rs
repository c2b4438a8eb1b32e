//! Leaves the holes of a sparse file out of its object. Pure: no I/O.
//!
//! A packed object has a header, and then the data of the file's extents without gaps. The header consists of
//! `MAGIC` and of 64-bit big-endian numbers: the copy's generation, the file's size, the number of extents,
//! and the offset and length of each extent.

use std::ops::Range;

use coordinatool_archive::Generation;

const MAGIC: &[u8; 16] = b"sparse-object-1\n";
/// The length of the header without the extents.
pub const SUMMARY_BYTES: u64 = 40;
const EXTENT_BYTES: u64 = 16;
/// Limits the memory for one file to less than 3 MiB.
const MAX_EXTENTS: usize = 1 << 16;
const MIN_HOLE_BYTES: u64 = 64 << 10;
/// The holes of a file are omitted only if that saves at least this many bytes and at least half of the
/// file's size. Otherwise a plain object is better, because any tool can read it.
pub const MIN_SAVED_BYTES: u64 = 1 << 20;

/// The first fields in the header of a *packed* object, which is an object that omits the holes of its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// The generation of the copy. It distinguishes a real packed object from a plain object whose file
    /// happens to contain a packed object.
    pub generation: Generation,
    pub file_size: u64,
    pub header_length: u64,
}

impl Summary {
    pub fn parse(object: &[u8]) -> Option<Self> {
        let mut numbers = numbers(object.strip_prefix(MAGIC)?);
        let (generation, file_size, extents) = (numbers.next()?, numbers.next()?, numbers.next()?);
        if extents > MAX_EXTENTS as u64 {
            return None;
        }

        let header_length = SUMMARY_BYTES + extents * EXTENT_BYTES;
        Some(Self { generation: Generation(generation), file_size, header_length })
    }
}

/// A range of the file, and its place in the object.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Extent {
    file_offset: u64,
    in_object: Range<u64>,
}

/// Maps the bytes of an object to those of its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packing {
    file_size: u64,
    /// Empty for a plain object.
    header: Vec<u8>,
    extents: Vec<Extent>,
}

impl Packing {
    /// Returns the mapping for a plain object, which holds all bytes of the file unchanged.
    pub fn plain(file_size: u64) -> Self {
        Self {
            file_size,
            header: Vec::new(),
            extents: vec![Extent { file_offset: 0, in_object: 0..file_size }],
        }
    }

    /// `data` are the ranges of the file that are not holes, in ascending order.
    pub fn choose(file_size: u64, generation: Generation, data: impl Iterator<Item = Range<u64>>) -> Self {
        let ranges = without_short_holes(data);
        let mut header = MAGIC.to_vec();
        let extents = ranges.iter().flat_map(|range| [range.start, range.end - range.start]);
        for number in [generation.0, file_size, ranges.len() as u64].into_iter().chain(extents) {
            header.extend(number.to_be_bytes());
        }

        let max_length = file_size.saturating_sub(MIN_SAVED_BYTES).min(file_size / 2);
        match Self::parse(&header) {
            Some(packed) if packed.object_length() <= max_length => packed,
            _ => Self::plain(file_size),
        }
    }

    /// Reads the header at the start of a packed object.
    pub fn parse(object: &[u8]) -> Option<Self> {
        let Summary { file_size, header_length, .. } = Summary::parse(object)?;
        let header = object.get(..header_length as usize)?;

        let mut numbers = numbers(&header[SUMMARY_BYTES as usize..]);
        let mut extents = Vec::new();
        let (mut file_end, mut object_end) = (0, header_length);
        while let (Some(file_offset), Some(length)) = (numbers.next(), numbers.next()) {
            if file_offset < file_end || length > file_size.checked_sub(file_offset)? {
                return None;
            }
            let in_object = object_end..object_end.checked_add(length)?;
            (file_end, object_end) = (file_offset + length, in_object.end);
            extents.push(Extent { file_offset, in_object });
        }
        Some(Self { file_size, header: header.to_vec(), extents })
    }

    pub fn is_packed(&self) -> bool {
        !self.header.is_empty()
    }

    pub fn file_size(&self) -> u64 {
        self.file_size
    }

    pub fn object_length(&self) -> u64 {
        self.extents.last().map_or(self.header.len() as u64, |extent| extent.in_object.end)
    }

    /// Returns the part of the header that lies in a range of the object. It is at the start of that range.
    pub fn header_in(&self, range: &Range<u64>) -> &[u8] {
        let clamp = |offset: u64| offset.min(self.header.len() as u64) as usize;
        &self.header[clamp(range.start)..clamp(range.end)]
    }

    /// Divides a chunk of the object into pieces of the file. Returns the offset of each piece in the file,
    /// and its place in the chunk.
    pub fn pieces(&self, chunk: Range<u64>) -> impl Iterator<Item = (u64, Range<usize>)> {
        let first = self.extents.partition_point(|extent| extent.in_object.end <= chunk.start);
        let overlapping =
            self.extents[first..].iter().take_while(move |extent| extent.in_object.start < chunk.end);
        overlapping.map(move |extent| {
            let start = extent.in_object.start.max(chunk.start);
            let end = extent.in_object.end.min(chunk.end);
            let file_offset = extent.file_offset + (start - extent.in_object.start);
            (file_offset, (start - chunk.start) as usize..(end - chunk.start) as usize)
        })
    }
}

/// Treats short holes as data, and longer ones too if there would be more than [`MAX_EXTENTS`] ranges.
fn without_short_holes(data: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut ranges = Vec::new();
    let mut min_hole = MIN_HOLE_BYTES;
    for range in data {
        append(&mut ranges, range, min_hole);
        while ranges.len() > MAX_EXTENTS {
            min_hole *= 2;
            for range in std::mem::take(&mut ranges) {
                append(&mut ranges, range, min_hole);
            }
        }
    }
    ranges
}

fn append(ranges: &mut Vec<Range<u64>>, range: Range<u64>, min_hole: u64) {
    match ranges.last_mut() {
        Some(last) if range.start.saturating_sub(last.end) < min_hole => last.end = range.end,
        _ => ranges.push(range),
    }
}

fn numbers(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn choose(size: u64, data: impl IntoIterator<Item = (u64, u64)>) -> Packing {
        Packing::choose(size, Generation(7), data.into_iter().map(|(start, end)| start..end))
    }

    #[test]
    fn a_file_is_packed_only_if_that_saves_much() {
        assert_eq!(choose(40 << 40, []).object_length(), SUMMARY_BYTES);
        assert!(choose(10 * MIB, [(0, 4 * MIB)]).is_packed());
        assert!(!choose(10 * MIB, [(0, 6 * MIB)]).is_packed());
        assert!(!choose(MIB, []).is_packed());
        assert!(!choose(0, []).is_packed());
    }

    #[test]
    fn a_chunk_is_divided_into_the_header_and_pieces_of_the_file() {
        let packing = choose(9 * MIB, [(100, 110), (120, 130), (5 * MIB, 5 * MIB + 8)]);
        assert_eq!(packing.object_length(), 72 + 30 + 8);

        assert_eq!(packing.header_in(&(70..105)).len(), 2);
        assert_eq!(packing.pieces(70..105).collect::<Vec<_>>(), [(100, 2..32), (5 * MIB, 32..35)]);
        assert!(packing.header_in(&(105..110)).is_empty());
        assert_eq!(packing.pieces(105..110).collect::<Vec<_>>(), [(5 * MIB + 3, 0..5)]);
    }

    #[test]
    fn a_file_with_too_many_extents_keeps_its_long_holes() {
        let count = MAX_EXTENTS as u64 + 1;
        let data = (0..count).map(|index| (index * MIB, index * MIB + 1)).chain([(1 << 40, (1 << 40) + 1)]);
        let packing = choose(2 << 40, data);
        assert_eq!(packing.extents.len(), 2);
        assert!(packing.object_length() < count * MIB);
    }

    #[test]
    fn extents_that_overlap_or_exceed_the_file_are_rejected() {
        let parse = |numbers: &[u64]| {
            let numbers = numbers.iter().flat_map(|number| number.to_be_bytes());
            Packing::parse(&MAGIC.iter().copied().chain(numbers).collect::<Vec<_>>())
        };
        assert!(parse(&[7, 100, 2, 0, 10, 10, 90]).is_some());
        assert_eq!(parse(&[7, 100, 2, 0, 10, 9, 1]), None);
        assert_eq!(parse(&[7, 100, 1, 10, 91]), None);
        assert_eq!(parse(&[7, 100, 2, 0, 10]), None);
        assert_eq!(parse(&[7, u64::MAX, 1, 0, u64::MAX]), None);
    }
}
