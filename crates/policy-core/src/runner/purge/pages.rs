//! Reads the index so that each page has the files of several MDTs. In the order of their FIDs, the files of one MDT
//! come before those of the next, and their checks would leave the other MDTs idle.

use crate::Fid;
use crate::file::Row;
use crate::ports::Result;

/// MDT0000 gives the sequences to the MDTs in ranges of this size, from `FID_SEQ_NORMAL` (`LUSTRE_SEQ_SUPER_WIDTH` in
/// lustre_fid.h). Only the speed depends on these numbers.
const RANGE_SEQUENCES: u64 = 1 << 30;
const RANGE_OFFSET: u64 = 0x400;
/// Bounds the memory and the time of one step.
const MAX_RANGES_PER_PAGE: usize = 8;

/// The position in each range that has rows left, in ascending order.
#[derive(Debug, Default)]
pub(super) struct RangeCursors(Vec<Cursor>);

#[derive(Debug, Clone, Copy)]
struct Cursor {
    after: Fid,
    last_sequence: u64,
}

impl RangeCursors {
    /// `rows_after` is [`Index::rows_after`](crate::ports::Index::rows_after).
    pub(super) fn at_start(rows_after: impl Fn(Fid, &mut Vec<Row>) -> Result<()>) -> Result<Self> {
        let (mut cursors, mut rows) = (Vec::new(), Vec::new());
        let mut after = Fid::default();
        loop {
            rows_after(after, &mut rows)?;
            let Some(first) = rows.first() else { return Ok(Self(cursors)) };

            let range = first.entry.fid.seq.saturating_sub(RANGE_OFFSET) / RANGE_SEQUENCES;
            let last_sequence = (range * RANGE_SEQUENCES).saturating_add(RANGE_OFFSET + RANGE_SEQUENCES - 1);
            cursors.push(Cursor { after, last_sequence });
            after = Fid::new(last_sequence, u32::MAX, u32::MAX);
        }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces `page` with the next rows, in FID order, and returns the positions behind them. The page can be empty
    /// before the end.
    pub(super) fn read(
        &self,
        page: &mut Vec<Row>,
        rows_after: impl Fn(Fid, &mut Vec<Row>) -> Result<()>,
    ) -> Result<Self> {
        let (current, later) = self.0.split_at(self.0.len().min(MAX_RANGES_PER_PAGE));
        let (mut advanced, mut rows) = (Vec::new(), Vec::new());
        page.clear();
        for cursor in current {
            rows_after(cursor.after, &mut rows)?;
            rows.retain(|row| row.entry.fid.seq <= cursor.last_sequence);
            advanced.extend(rows.last().map(|row| Cursor { after: row.entry.fid, ..*cursor }));
            page.append(&mut rows);
        }

        advanced.extend(later);
        Ok(Self(advanced))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Entry;

    /// Returns the FIDs of each page, for an index that returns two rows at a time.
    fn pages(fids: &[Fid]) -> Vec<Vec<Fid>> {
        let rows_after = |after: Fid, rows: &mut Vec<Row>| {
            let row = |fid: &Fid| Row { entry: Entry { fid: *fid, ..Entry::default() }, ..Row::default() };
            *rows = fids.iter().filter(|fid| **fid > after).take(2).map(row).collect();
            Ok(())
        };
        let mut cursors = RangeCursors::at_start(rows_after).unwrap();
        let (mut pages, mut page) = (Vec::new(), Vec::new());
        while !cursors.is_at_end() {
            cursors = cursors.read(&mut page, rows_after).unwrap();
            pages.push(page.iter().map(|row| row.entry.fid).collect());
        }
        pages
    }

    fn on_mdt(mdt: u64, oid: u32) -> Fid {
        Fid::new(0x2_0000_0400 + mdt * RANGE_SEQUENCES, oid, 0)
    }

    #[test]
    fn a_page_has_rows_of_each_mdt() {
        let fids = [on_mdt(0, 1), on_mdt(0, 2), on_mdt(0, 3), on_mdt(1, 1)];
        assert_eq!(pages(&fids), [vec![fids[0], fids[1], fids[3]], vec![fids[2]], vec![]]);
    }

    #[test]
    fn each_row_is_read_once_whatever_its_fid() {
        let extremes = [
            Fid::new(12, 1, 0),
            Fid::new(0x2_4000_03ff, u32::MAX, 0),
            Fid::new(u64::MAX, u32::MAX, u32::MAX),
        ];
        let mut fids: Vec<_> =
            (0..60).map(|number| on_mdt(number / 3, number as u32)).chain(extremes).collect();
        fids.sort();

        let pages = pages(&fids);
        assert!(pages.iter().all(|page| page.is_sorted()));
        let mut read = pages.concat();
        read.sort();
        assert_eq!(read, fids);
    }
}
