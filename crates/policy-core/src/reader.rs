//! Drains the changelog of one MDT into the index's queue. It reads no files, so slow rules or a slow indexer
//! cannot make the changelog grow.
//!
//! The reader leaves its last record uncleared, and expects to find it again each time it opens the log. This
//! detects purged records, a deregistered user, and an MDT that has lost records and reuses their indexes.

use std::num::NonZeroU64;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_policy_api::index::{Gap, MdtIndex};
use coordinatool_policy_api::time::{Timestamp, Uptime};

use crate::Step;
use crate::documents;
use crate::documents::{Cursor, IndexerState};
use crate::mdt_clock::MdtClock;
use crate::ports::{
    Changelog, Clearing, Clock, FormerName, Index, Position, Queue, Record, Result, Transaction,
};
use crate::purge::batch;

/// Clearing also resets the idle time after which an MDT deregisters a user (`mdd_changelog_clear_cb`).
pub(crate) const CLEAR_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Reader {
    mdt: MdtIndex,
    user: String,
    cursor: Cursor,
    /// Present while the log is open. A *pass* lasts from opening the log until its end.
    pass_started: Option<Uptime>,
    /// The index of the last record when this reader first reached the end of the log.
    first_end: Option<u64>,
    next_clear: Mono,
    mdt_clock: MdtClock,
}

impl Reader {
    pub fn new(mdt: MdtIndex, user: String, index: &dyn Index) -> Result<Self> {
        let cursor = documents::load(index, &Cursor::key(mdt))?;
        Ok(Self {
            mdt,
            user,
            cursor,
            pass_started: None,
            first_end: None,
            next_clear: Mono::default(),
            mdt_clock: MdtClock::default(),
        })
    }

    /// Reads the next records, and commits their changes together with the cursor, which is this reader's
    /// position in the log. Every `CLEAR_INTERVAL`, it also clears the committed records on the MDT, except
    /// the last one. Returns `Step::Idle` at the end of the log.
    pub fn step(
        &mut self,
        changelog: &mut dyn Changelog,
        index: &dyn Index,
        clock: &dyn Clock,
    ) -> Result<Step> {
        let now = clock.now();
        let committed_cursor = self.cursor.clone();
        let mut transaction = Transaction::default();

        // The times of fresh records also show whether this host's clock is ahead of the MDT's.
        let starts_new_pass = self.pass_started.is_none();
        if starts_new_pass {
            self.mdt_clock.start_pass(now.mono);
        }
        let step = self.read_records(changelog, index, now.into(), &mut transaction)?;
        self.cursor.is_engine_clock_ahead = self.mdt_clock.is_engine_ahead(now);

        // Commit before clearing the records on the MDT. In the opposite order, a crash between the two steps
        // would lose records.
        if self.cursor != committed_cursor {
            self.commit(index, transaction)?;
        }
        if now.mono >= self.next_clear {
            self.next_clear = now.mono + CLEAR_INTERVAL;
            self.clear(changelog, index, now.into())?;
        }
        Ok(step)
    }

    /// Reads the next records of the current pass over the log, and starts a pass if there is none.
    ///
    /// A pass lasts from opening the log until its end. This moves the cursor in memory and adds the changes
    /// to `transaction`, which the caller commits. Returns `Step::Idle` at the end of the log. If the last
    /// record of the previous pass is missing, this records a gap, and reads the log from its start.
    fn read_records(
        &mut self,
        changelog: &mut dyn Changelog,
        index: &dyn Index,
        now: Timestamp,
        transaction: &mut Transaction,
    ) -> Result<Step> {
        if self.cursor.user != self.user {
            self.switch_user(now);
        }

        // A pass starts at the last record of the previous pass, which this reader has left uncleared on
        // purpose. If there is no such record, the pass starts at index 0, which is the start of the log.
        let mut expected_first = None;
        if self.pass_started.is_none() {
            self.pass_started = Some(documents::load::<IndexerState>(index, IndexerState::KEY)?.uptime);
            expected_first = self.cursor.position;
            changelog.open(expected_first.map_or(0, |position| position.index))?;
        }

        let records = changelog.read()?;
        match (expected_first, records.as_slice()) {
            // The last record of the previous pass is still in the log, so the MDT has lost nothing that the
            // previous pass has read.
            (Some(expected), [first, rest @ ..]) if first.position == expected => {
                self.cursor.verified_until = self.cursor.read_to_end_at;
                self.enqueue_records(rest, now, transaction);
            }
            // The record was purged, or the MDT has lost it in a crash and has reused its index.
            (Some(expected), _) => {
                changelog.open(0)?;
                let remaining = changelog.read()?;
                self.restart_after_gap(expected, &remaining, now, transaction);
            }
            // An empty read is the end of the log.
            (None, []) => {
                self.finish_pass();
                return Ok(Step::Idle);
            }
            (None, records) => self.enqueue_records(records, now, transaction),
        }
        Ok(Step::Busy)
    }

    /// The MDT may have purged records before the new user was registered, so a change of the user counts as
    /// a gap.
    fn switch_user(&mut self, now: Timestamp) {
        let is_first_user = self.cursor.user.is_empty();
        if !is_first_user {
            self.record_gap(now, format!("the changelog user has changed to {}", self.user));
        }

        self.cursor.user.clone_from(&self.user);
        self.cursor.user_lost = false;
        self.cursor.position = None;
    }

    /// Continues with `records` from the start of the log, because the record `expected` is missing.
    ///
    /// The gap and the new position are committed together. A cursor without a position could not detect a
    /// second purge.
    fn restart_after_gap(
        &mut self,
        expected: Position,
        records: &[Record],
        now: Timestamp,
        transaction: &mut Transaction,
    ) {
        self.record_gap(
            now,
            format!(
                "the last changelog record that was read (number {}) was purged or replaced",
                expected.index
            ),
        );
        self.cursor.position = None;
        self.first_end = None;

        // When an MDT drops its last changelog user, it purges the log and stops recording. A manual clear
        // also leaves an empty log, so assume that the user is lost until a new record arrives.
        self.cursor.user_lost |= records.is_empty();
        self.enqueue_records(records, now, transaction);
    }

    /// Records that all changes from before the start of this pass have been read.
    fn finish_pass(&mut self) {
        self.cursor.read_to_end_at = self.pass_started.take().unwrap_or_default();
        // Normally the next pass confirms this pass, by finding the last record again. If no record has been
        // read yet, there is no record to look for, so this pass counts as confirmed.
        if self.cursor.position.is_none() {
            self.cursor.verified_until = self.cursor.read_to_end_at;
        }

        self.mdt_clock.reach_end();
        self.first_end.get_or_insert(self.last_index());
    }

    /// Moves the cursor past `records`, and adds their changes and lost names to `transaction`.
    fn enqueue_records(&mut self, records: &[Record], now: Timestamp, transaction: &mut Transaction) {
        for record in records {
            self.advance_cursor(record.position, now);
            // Rules must see a purged file under its original name, so its name in the quarantine is not
            // stored.
            for lost in
                record.lost_names.iter().filter(|lost| !batch::is_file_name(&lost.link.name, lost.fid))
            {
                let former = FormerName { lost: lost.clone(), mdt: self.mdt, until: record.position };
                transaction.add_former_names.push(former);
            }
        }

        if let Some(last) = records.last() {
            self.mdt_clock.note_record(last.position.time.into());
        }

        let mut changes: Vec<_> = records.iter().flat_map(|record| record.changes).flatten().collect();
        changes.sort_unstable_by_key(|change| (change.fid(), *change));
        changes.dedup();
        transaction.enqueue(Queue::Changes, &changes);
    }

    /// Moves the cursor to the next record. If its index does not follow that of the previous one, this
    /// counts a gap, which leads to a scan.
    fn advance_cursor(&mut self, position: Position, now: Timestamp) {
        match self.cursor.position.replace(position) {
            // Count a gap before the first record too, because the changelog user may have been registered
            // only just before that record. The record also shows that the MDT is recording.
            None => {
                self.cursor.gap_count += 1;
                self.cursor.user_lost = false;
            }
            Some(previous) if previous.index.checked_add(1) == Some(position.index) => {}
            Some(previous) => self.record_gap(
                now,
                format!("record {} directly follows record {}", position.index, previous.index),
            ),
        }

        // After a gap, the log can repeat older records. The missing records are later than all records that
        // were already read, so `gapless_since` must not be earlier than `after_latest_record`.
        self.cursor.gapless_since.get_or_insert(position.time.max(self.cursor.after_latest_record));
        self.cursor.after_latest_record = self.cursor.after_latest_record.max(position.time.next());
    }

    /// Clears the records that have been read, except the last one. If the MDT starts or stops rejecting the
    /// changelog user, updates `user_lost` and stores a gap in the index.
    fn clear(&mut self, changelog: &mut dyn Changelog, index: &dyn Index, now: Timestamp) -> Result<()> {
        let Some(up_to) = NonZeroU64::new(self.last_index().saturating_sub(1)) else { return Ok(()) };
        let user_lost = match changelog.clear(&self.user, up_to)? {
            Clearing::Done => false,
            Clearing::Rejected if self.first_end.is_some_and(|end| up_to.get() >= end) => true,
            // This rejection is harmless. The log can begin with records that the MDT kept for another
            // changelog user, from the time before our user was registered.
            Clearing::Rejected => return Ok(()),
        };
        if user_lost == self.cursor.user_lost {
            return Ok(());
        }
        self.cursor.user_lost = user_lost;
        self.record_gap(now, format!("the MDT did not accept the changelog user {}", self.user));
        self.commit(index, Transaction::default())
    }

    fn last_index(&self) -> u64 {
        self.cursor.position.map_or(0, |position| position.index)
    }

    fn record_gap(&mut self, time: Timestamp, cause: String) {
        tracing::warn!(mdt = self.mdt.0, "changelog records may be missing: {cause}");
        self.cursor.gap_count += 1;
        self.cursor.gapless_since = None;
        self.mdt_clock.forget_position();
        self.cursor.last_gap = Some(Gap { time, number: self.cursor.gap_count, cause });
    }

    fn commit(&self, index: &dyn Index, transaction: Transaction) -> Result<()> {
        documents::commit(index, &Cursor::key(self.mdt), &self.cursor, transaction)
    }
}
