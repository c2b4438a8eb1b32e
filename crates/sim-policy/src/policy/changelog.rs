//! The changelog of an MDT. The model follows Lustre's `mdd_device.c` and `mdc_changelog.c`.

use std::num::NonZeroU64;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::ports::{
    Change, Changelog, ChangelogPositions, Clearing, Error, LostName, Position, Record, Result,
};
use coordinatool_policy_core::time::RecordTime;
use coordinatool_sim_common::lustre_version::LustreVersion;

use super::site::Site;
use super::thread::Thread;

#[derive(Debug, Clone)]
pub struct Logged {
    pub record: Record,
    pub was_read: bool,
    /// The record's changes have reached the index's queue.
    pub is_committed: bool,
}

#[derive(Debug, Default)]
pub struct Log {
    pub records: Vec<Logged>,
    pub last_index: u64,
    has_other_reader: bool,
    registrations: u32,
    /// The last record that the engine's user has cleared. `None` if the user is not registered.
    pub cleared: Option<u64>,
    pub last_clear_ms: u64,
    /// The highest index that the MDT has lost in a crash.
    pub reused_up_to: u64,
    crashes: u32,
    /// The time of the first record.
    pub started: Option<RecordTime>,
    /// Whether the log was purged or has lost records, or the engine's changelog user was deregistered.
    pub was_disturbed: bool,
}

impl Log {
    pub fn new(has_other_reader: bool) -> Self {
        Self { has_other_reader, ..Self::default() }
    }

    pub fn user(&self) -> String {
        format!("cl{}", self.registrations)
    }

    pub fn register(&mut self) {
        self.registrations += 1;
        self.cleared = Some(self.last_index);
    }

    fn is_recording(&self) -> bool {
        self.cleared.is_some() || self.has_other_reader
    }

    pub fn clear(&mut self, index: u64) {
        self.cleared = self.cleared.and(Some(index));
        if !self.has_other_reader {
            self.records.retain(|logged| logged.record.position.index > index);
        }
    }

    /// Simulates a crash of the MDT, which loses the last `lost_records` records and evicts the readers.
    pub fn crash(&mut self, lost_records: u64) {
        self.crashes += 1;
        self.was_disturbed = true;
        self.reused_up_to = self.reused_up_to.max(self.last_index);
        self.last_index = self.last_index.saturating_sub(lost_records);
        self.records.retain(|logged| logged.record.position.index <= self.last_index);
        self.cleared = self.cleared.min(Some(self.last_index));
    }
}

impl Site {
    /// Returns the time of the next record. It differs between any two records of any MDTs.
    pub fn next_record_time(&self) -> RecordTime {
        RecordTime(RecordTime::from(self.time()).0 + self.ledger.changes + 1)
    }

    pub fn log(&mut self, mdt: usize, change: Change) {
        self.log_with_names(mdt, [Some(change), None], Vec::new());
    }

    pub fn log_with_names(&mut self, mdt: usize, changes: [Option<Change>; 2], lost_names: Vec<LostName>) {
        let time = self.next_record_time();
        self.ledger.changes += 1;
        self.hash(changes[0].map_or(0, |change| change.fid().oid.into()));
        if !self.logs[mdt].is_recording() {
            return;
        }

        let position = Position { index: self.logs[mdt].last_index + 1, time };
        let record = Record { position, changes, lost_names };
        self.note(format_args!("MDT {mdt}: {record:?}"));
        let log = &mut self.logs[mdt];
        log.last_index = position.index;
        log.started.get_or_insert(time);
        log.records.push(Logged { record, was_read: false, is_committed: false });
    }
}

/// The state of an open changelog device.
#[derive(Debug, Default)]
pub struct Handle {
    next_index: u64,
    crashes: u32,
}

pub struct Device<'a> {
    pub thread: &'a Thread<'a>,
    pub mdt: usize,
    pub handle: &'a mut Handle,
}

impl ChangelogPositions for Thread<'_> {
    fn mdts(&self) -> Result<Vec<MdtIndex>> {
        let site = self.world.site();
        let count = if site.scenario.scan_only { 0 } else { site.logs.len() };
        Ok((0..count as u32).map(MdtIndex).collect())
    }

    fn first_position(&self, mdt: MdtIndex, from: u64) -> Result<Option<Position>> {
        self.call("first_position", Error::Lustre, |site, _| {
            let mut positions = site.logs[mdt.0 as usize].records.iter().map(|logged| logged.record.position);
            Ok(positions.find(|position| position.index >= from))
        })
    }
}

impl Changelog for Device<'_> {
    fn open(&mut self, from: u64) -> Result<()> {
        self.thread.call("open", Error::Lustre, |site, watch| {
            *self.handle = Handle { next_index: from, crashes: site.logs[self.mdt].crashes };
            watch.opened_at_call = site.report.calls;
            Ok(())
        })
    }

    fn read(&mut self) -> Result<Vec<Record>> {
        self.thread.call("read", Error::Lustre, |site, watch| {
            let page_len = site.page_len();
            let log = &mut site.logs[self.mdt];
            if log.crashes != self.handle.crashes {
                return Err(Error::Lustre("evicted".to_owned()));
            }
            let first =
                log.records.partition_point(|logged| logged.record.position.index < self.handle.next_index);
            let mut page = Vec::new();
            for logged in log.records[first..].iter_mut().take(page_len) {
                logged.was_read = true;
                self.handle.next_index = logged.record.position.index + 1;
                page.push(logged.record.clone());
            }
            watch.step.records.extend_from_slice(&page);
            Ok(page)
        })
    }

    fn clear(&mut self, user: &str, index: NonZeroU64) -> Result<Clearing> {
        self.thread.call("clear", Error::Lustre, |site, _| {
            let log = &site.logs[self.mdt];
            // Versions after Lustre 2.17 ignore an index that is lower than the last index that the changelog
            // user has cleared (`mdd_changelog_clear_cb`).
            let is_repeated = user == log.user() && log.cleared.is_some_and(|cleared| index.get() < cleared);
            if is_repeated && site.scenario.lustre > LustreVersion::V2_17 {
                return Ok(Clearing::Done);
            }

            let is_in_range =
                log.cleared.is_some_and(|first| (first..=log.last_index).contains(&index.get()));
            if user != log.user() || !is_in_range {
                return Ok(Clearing::Rejected);
            }
            site.check_clear(self.mdt, index.get());
            site.logs[self.mdt].clear(index.get());
            site.logs[self.mdt].last_clear_ms = site.now_ms;
            Ok(Clearing::Done)
        })
    }
}
