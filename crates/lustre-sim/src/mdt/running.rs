//! The active requests, which the coordinator keeps in memory and lists in `hsm/active_requests`.

use std::collections::BTreeMap;

use super::{ClientId, Extent, Record};

/// A request that was sent to an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Running {
    /// The in-memory copy of the log record. A restore's data FID is set here first, and `changed` is the
    /// time of the last progress report.
    pub record: Record,
    /// The agent that runs the request.
    pub client: ClientId,
    /// The agent's UUID, which remains available after the agent unregisters.
    pub uuid: String,
    /// The cancel that was sent for this request, if any.
    pub cancel: Option<Record>,
    /// The byte ranges reported as copied.
    pub progress: Coverage,
}

/// The active requests, in the order in which they were sent.
#[derive(Debug, Clone, Default)]
pub(super) struct RunningSet {
    /// Keyed by insertion sequence number.
    ordered: BTreeMap<u64, Running>,
    by_cookie: BTreeMap<u64, u64>,
    next: u64,
}

impl RunningSet {
    pub fn len(&self) -> usize {
        self.ordered.len()
    }

    /// Returns the requests in the order in which they were sent.
    pub fn iter(&self) -> impl Iterator<Item = &Running> {
        self.ordered.values()
    }

    pub fn get(&self, cookie: u64) -> Option<&Running> {
        self.ordered.get(self.by_cookie.get(&cookie)?)
    }

    pub fn get_mut(&mut self, cookie: u64) -> Option<&mut Running> {
        self.ordered.get_mut(self.by_cookie.get(&cookie)?)
    }

    /// Adds a request. Returns false if its cookie is already in use.
    pub fn add(&mut self, running: Running) -> bool {
        let cookie = running.record.cookie;
        if self.by_cookie.contains_key(&cookie) {
            return false;
        }
        self.by_cookie.insert(cookie, self.next);
        self.ordered.insert(self.next, running);
        self.next += 1;
        true
    }

    pub fn remove(&mut self, cookie: u64) -> Option<Running> {
        let number = self.by_cookie.remove(&cookie)?;
        self.ordered.remove(&number)
    }

    pub fn clear(&mut self) {
        self.ordered.clear();
        self.by_cookie.clear();
    }
}

/// The byte ranges in a request's progress reports. Overlapping and adjacent ranges are merged, as in Lustre
/// since 2.14.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Coverage {
    /// Maps the first byte of each range to its last byte, inclusive.
    ranges: BTreeMap<u64, u64>,
    total: u64,
}

impl Coverage {
    /// Adds a range. Returns false if the end of the range overflows, for example if the length is `u64::MAX`
    /// and the offset is large.
    pub(super) fn add(&mut self, extent: Extent) -> bool {
        let mut first = extent.offset;
        let mut last = extent.offset.wrapping_add(extent.length).wrapping_sub(1);
        if last < first {
            return false;
        }
        while let Some((&start, &end)) = self.ranges.range(..=last.saturating_add(1)).next_back() {
            if end.saturating_add(1) < first {
                break;
            }
            self.ranges.remove(&start);
            self.total = self.total.wrapping_sub(end - start).wrapping_sub(1);
            first = first.min(start);
            last = last.max(end);
        }
        self.ranges.insert(first, last);
        self.total = self.total.wrapping_add(last - first).wrapping_add(1);
        true
    }

    /// Returns the number of bytes covered.
    pub fn total(&self) -> u64 {
        self.total
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ranges_merge_when_they_touch() {
        type Case = (&'static [(u64, u64)], u64, usize);
        let cases: &[Case] = &[
            (&[(0, 10), (10, 10)], 20, 1),
            (&[(10, 10), (0, 10)], 20, 1),
            (&[(0, 10), (11, 10)], 20, 2),
            (&[(0, 10), (20, 10), (5, 20)], 30, 1),
            (&[(0, 1), (2, 1), (4, 1), (1, 3)], 5, 1),
            (&[(u64::MAX, 1), (u64::MAX - 1, 1)], 2, 1),
            (&[(0, u64::MAX), (5, 7)], u64::MAX, 1),
        ];
        for (ranges, total, pieces) in cases {
            let mut coverage = Coverage::default();
            for (offset, length) in *ranges {
                assert!(coverage.add(Extent { offset: *offset, length: *length }));
            }
            assert_eq!((coverage.total(), coverage.ranges.len()), (*total, *pieces), "{ranges:?}");
        }
        assert!(!Coverage::default().add(Extent { offset: u64::MAX, length: 2 }));
    }

    proptest! {
        #[test]
        fn total_equals_the_number_of_distinct_bytes(ranges in prop::collection::vec((0u64..60, 1u64..20), 0..20)) {
            let mut coverage = Coverage::default();
            let mut bytes = [false; 80];
            for (offset, length) in ranges {
                coverage.add(Extent { offset, length });
                bytes[offset as usize..][..length as usize].fill(true);
                prop_assert_eq!(coverage.total(), bytes.iter().filter(|byte| **byte).count() as u64);
            }
        }
    }
}
