//! Reads changed directories a second time.
//!
//! Setting an access ACL causes only a CTIME record. The MDT omits this record if it has logged any record
//! for the file since the changelog was last cleared (`mdd_changelog_data_store`). An ACL that is set just
//! after `mkdir` would stay unknown until the next scan. Files need no second reading: archiving a file
//! leaves changelog records that make the indexer read it again.

use std::collections::VecDeque;
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::{Indexer, Ports};
use crate::file::{FileType, Row};
use crate::ports::{Change, Result};
use crate::reader::CLEAR_INTERVAL;

const DELAY: Duration = CLEAR_INTERVAL.saturating_mul(3);

/// The directories to read again, with the times at which they are due.
#[derive(Debug, Default)]
pub(super) struct SecondReadings(VecDeque<(Mono, Vec<Change>)>);

impl SecondReadings {
    pub(super) fn add(&mut self, changed: &[Row], now: Mono) {
        let directories = changed.iter().filter(|row| row.entry.attributes.file_type == FileType::Directory);
        let changes: Vec<_> = directories.map(|row| Change::ReadAgain(row.entry.fid)).collect();
        if !changes.is_empty() {
            self.0.push_back((now + DELAY, changes));
        }
    }

    fn take_due(&mut self, now: Mono) -> Vec<Change> {
        let due = self.0.partition_point(|(time, _)| *time <= now);
        self.0.drain(..due).flat_map(|(_, changes)| changes).collect()
    }
}

impl Indexer {
    pub(super) fn read_directories_again(&mut self, ports: Ports<'_>) -> Result<()> {
        let changes = self.second_readings.take_due(ports.clock.now().mono);
        if changes.is_empty() {
            return Ok(());
        }
        let transaction = self.refresh(&changes, ports)?;
        self.commit(ports, transaction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Fid;

    #[test]
    fn a_directory_is_read_once_more_after_the_next_clear() {
        let mut rows = [Row::default(), Row::default()];
        rows[1].entry.fid = Fid::new(1, 2, 0);
        rows[1].entry.attributes.file_type = FileType::Directory;
        let start = Mono::default();
        let mut readings = SecondReadings::default();
        readings.add(&rows, start);

        assert_eq!(readings.take_due(start + CLEAR_INTERVAL), []);
        assert_eq!(readings.take_due(start + DELAY), [Change::ReadAgain(rows[1].entry.fid)]);
        assert_eq!(readings.take_due(start + 2 * DELAY), []);
    }
}
