//! The counters of a job or client, and the rates between two readings of them.

use std::collections::BTreeMap;

use coordinatool_observer_api::activity::{ActorTotals, RateSummary};

use crate::formats::job_stats::Operation;

/// The operations of MDTs (lustre/mdt/mdt_lproc.c) and OSTs (lustre/ofd/lproc_ofd.c) that are counted
/// separately. The last entry stands for all others.
#[rustfmt::skip]
const OPERATIONS: [&str; 22] = [
    "read", "write", "open", "close", "getattr", "setattr", "mknod", "link", "unlink", "mkdir", "rmdir",
    "rename", "getxattr", "setxattr", "statfs", "sync", "punch", "create", "destroy", "migrate", "readpage",
    "other",
];
const READ_BYTES: usize = OPERATIONS.len();
const WRITE_BYTES: usize = READ_BYTES + 1;
const COLUMNS: usize = WRITE_BYTES + 1;

/// The calls of each of [`OPERATIONS`], followed by the bytes read and the bytes written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts(pub [u64; COLUMNS]);

impl Counts {
    pub(crate) fn of(operations: &[Operation]) -> Self {
        let mut counts = Self::default();
        let mut add = |column: usize, count| counts.0[column] = counts.0[column].saturating_add(count);
        for operation in operations {
            let name = match &*operation.name {
                "read_bytes" => {
                    add(READ_BYTES, operation.values.sum);
                    "read"
                }
                "write_bytes" => {
                    add(WRITE_BYTES, operation.values.sum);
                    "write"
                }
                // Avoid double counting: `read` and `write` repeat the `*_bytes` lines with times, and the
                // `rename` variants are included in `rename`.
                "read" | "write" => continue,
                name if name != "rename" && name.contains("rename") => continue,
                name => name,
            };
            let column = OPERATIONS.iter().position(|known| *known == name);
            add(column.unwrap_or(OPERATIONS.len() - 1), operation.samples);
        }
        counts
    }

    /// Returns `None` if a counter has decreased, which means that Lustre has restarted the counters.
    pub(crate) fn rates_since(&self, before: &Self, seconds: f32) -> Option<Rates> {
        let mut rates = Rates::default();
        for (column, rate) in rates.0.iter_mut().enumerate() {
            *rate = self.0[column].checked_sub(before.0[column])? as f32 / seconds;
        }
        Some(rates)
    }

    pub(crate) fn operations(&self) -> u64 {
        self.0[..READ_BYTES].iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0[READ_BYTES].saturating_add(self.0[WRITE_BYTES])
    }

    pub(crate) fn totals(self, id: &str) -> ActorTotals {
        ActorTotals {
            id: id.to_owned(),
            operations: self.operations(),
            read_bytes: self.0[READ_BYTES],
            write_bytes: self.0[WRITE_BYTES],
        }
    }
}

/// The increase of each column of [`Counts`] per second.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rates([f32; COLUMNS]);

impl Rates {
    pub(crate) fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(sum, rate)| *sum += rate);
    }

    pub(crate) fn operations(&self) -> f32 {
        self.0[..READ_BYTES].iter().sum()
    }

    pub(crate) fn bytes(&self) -> f32 {
        self.0[READ_BYTES] + self.0[WRITE_BYTES]
    }

    /// Returns the operations, the bytes read and the bytes written.
    pub(crate) fn summary(&self) -> RateSummary {
        [self.operations(), self.0[READ_BYTES], self.0[WRITE_BYTES]].map(rounded)
    }

    pub(crate) fn by_operation(&self) -> BTreeMap<String, f64> {
        let used = OPERATIONS.into_iter().zip(self.0).filter(|(_, rate)| *rate > 0.0);
        used.map(|(name, rate)| (name.to_owned(), rounded(rate))).collect()
    }
}

/// Three decimals keep the JSON short, and still show one operation per minute.
fn rounded(rate: f32) -> f64 {
    (f64::from(rate) * 1000.0).round() / 1000.0
}
