//! Restore-ahead: decides which files of a set are restored before they are read, and how many at a time. The
//! shell determines which files form a set. The restores that it submits arrive from the MDT like any others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::Mono;
pub use coordinatool_hsm_api::EXPLICIT_HINT;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use lustreapi_sys::Fid;

use super::table::{hint_value, without_nuls};

/// The data of a speculative restore, for which no process is waiting yet.
pub const HINT: &str = "ahead=1";
/// The maximum number of files of one set that are considered each time the set is restored.
pub const MAX_FILES: usize = 10_000;
/// The period over which the reads of a set's files are counted. A set is restored at most once in this
/// period.
const READ_WINDOW: Duration = Duration::from_secs(3600);
/// The maximum number of sets whose reads are counted. A new set evicts the oldest.
const MAX_COUNTED_SETS: usize = 10_000;
/// The maximum number of sets being restored. At this limit, reads do not trigger further sets.
const MAX_SETS: usize = 100;

/// The trigger and the limits of restore-ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Restore-ahead starts for a set of files once this many files of the set have been read.
    pub after: usize,
    /// The maximum number of outstanding requests, across all sets.
    pub requests: usize,
    /// The maximum number of bytes restored from one set.
    pub bytes: u64,
    /// Restore-ahead stops while at least this percentage of the file system is used.
    pub full: u8,
}

impl Default for Pace {
    fn default() -> Self {
        Self { after: 2, requests: 16, bytes: 100 << 30, full: 80 }
    }
}

/// Returns whether a request may have been triggered by a read. Such restores never carry data (Lustre
/// `ll_layout_restore`).
pub fn is_read(item: &ActionItem) -> bool {
    item.action == Action::Restore && without_nuls(&item.data).is_empty()
}

/// Returns whether this request was submitted by restore-ahead.
pub(crate) fn is_speculative(item: &ActionItem) -> bool {
    without_nuls(&item.data) == HINT.as_bytes()
}

/// Returns the value of the hint `prefix` (`NAME=`) if `item` is an ARCHIVE that carries it.
pub fn archived_with<'a>(item: &'a ActionItem, prefix: &str) -> Option<&'a [u8]> {
    if item.action != Action::Archive {
        return None;
    }
    hint_value(without_nuls(&item.data), prefix.as_bytes()).filter(|value| !value.is_empty())
}

#[derive(Debug)]
struct Set {
    files: VecDeque<Fid>,
    bytes_left: u64,
}

/// Tracks reads and the files that remain to be restored ahead.
#[derive(Debug, Default)]
pub struct Plan {
    pace: Pace,
    /// For each set, the first files that were read.
    reads: BTreeMap<String, BTreeSet<Fid>>,
    /// The keys of `reads` with the time of their first read, oldest first.
    first_reads: VecDeque<(Mono, String)>,
    /// The sets being restored, in round-robin order.
    sets: VecDeque<Set>,
    under_way: VecDeque<Fid>,
}

impl Plan {
    /// Creates an empty plan.
    pub fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }

    /// Records a read of a released file. Returns `true` if its set should be restored now; the caller then
    /// calls [`Self::add`].
    pub fn read(&mut self, now: Mono, set: &str, file: Fid) -> bool {
        while let Some((at, oldest)) = self.first_reads.front()
            && (now.since(*at) >= READ_WINDOW || self.reads.len() > MAX_COUNTED_SETS)
        {
            self.reads.remove(oldest);
            self.first_reads.pop_front();
        }
        if self.sets.len() >= MAX_SETS {
            return false;
        }
        let reads = self.reads.entry(set.to_owned()).or_default();
        if reads.is_empty() {
            self.first_reads.push_back((now, set.to_owned()));
        }
        reads.len() < self.pace.after && reads.insert(file) && reads.len() == self.pace.after
    }

    /// Adds a set of files to restore ahead. `files` is in order. The restores start after `last`, the most
    /// recently read file, and continue at the start of `files` when they reach its end.
    pub fn add(&mut self, set: &str, mut files: Vec<Fid>, last: Fid) {
        let at = files.iter().position(|file| *file == last).unwrap_or(0);
        files.rotate_left(at);
        let mut seen = self.reads.get(set).cloned().unwrap_or_default();
        let files: VecDeque<Fid> =
            files.into_iter().filter(|file| seen.insert(*file)).take(MAX_FILES).collect();
        if !files.is_empty() {
            self.sets.push_back(Set { files, bytes_left: self.pace.bytes });
        }
    }

    /// Returns the next file to check, unless too many requests are outstanding. The caller then calls
    /// [`Self::looked`].
    pub fn candidate(&self) -> Option<Fid> {
        if self.under_way.len() >= self.pace.requests {
            return None;
        }
        self.sets.front()?.files.front().copied()
    }

    /// Removes one file from its set: the file that [`Self::candidate`] has returned. `released` is the
    /// file's size in bytes, or `None` if the file needs no restore. Returns `true` if the caller should
    /// submit a restore.
    pub fn looked(&mut self, released: Option<u64>) -> bool {
        let Some(mut set) = self.sets.pop_front() else { return false };
        let file = set.files.pop_front().filter(|file| !self.under_way.contains(file));
        let wanted = file.zip(released.and_then(|bytes| set.bytes_left.checked_sub(bytes)));
        if let Some((file, left)) = wanted {
            set.bytes_left = left;
            self.under_way.push_back(file);
        }
        if !set.files.is_empty() {
            self.sets.push_back(set);
        }
        wanted.is_some()
    }

    /// Drops all sets of files that wait to be restored ahead if `percent`, the used space of the file
    /// system, has reached the limit. Returns whether any were dropped.
    pub fn space_used(&mut self, percent: u8) -> bool {
        if percent < self.pace.full {
            return false;
        }
        !std::mem::take(&mut self.sets).is_empty()
    }

    /// Returns the files whose restores were submitted and are not known to have completed.
    pub fn under_way(&self) -> Vec<Fid> {
        self.under_way.iter().copied().collect()
    }

    /// Records that the restore of a file has completed, with any outcome.
    pub fn ended(&mut self, file: Fid) {
        self.under_way.retain(|other| *other != file);
    }

    /// Returns whether no restores remain to be submitted or awaited.
    pub fn is_idle(&self) -> bool {
        self.sets.is_empty() && self.under_way.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fid(number: u32) -> Fid {
        Fid::new(0x400, number, 0)
    }

    fn fids(numbers: impl IntoIterator<Item = u32>) -> Vec<Fid> {
        numbers.into_iter().map(fid).collect()
    }

    /// Returns all files that the plan submits now, assuming 10 bytes per file.
    fn requested(plan: &mut Plan) -> Vec<Fid> {
        let mut files = Vec::new();
        while let Some(file) = plan.candidate() {
            files.extend(plan.looked(Some(10)).then_some(file));
        }
        files
    }

    #[test]
    fn reads_of_distinct_files_trigger_a_set_once_per_hour() {
        let mut plan = Plan::default();
        for (minute, set, file, begins) in [
            (0, "a", 1, false),
            (1, "a", 1, false),
            (2, "b", 2, false),
            (3, "a", 3, true),
            (4, "a", 4, false),
            (60, "a", 5, false),
            (61, "a", 6, true),
            (62, "b", 7, false),
        ] {
            let now = Mono(0) + Duration::from_secs(minute * 60);
            assert_eq!(plan.read(now, set, fid(file)), begins, "minute {minute}");
        }
    }

    #[test]
    fn sets_take_turns_starting_after_the_last_read_file() {
        let mut plan = Plan::new(Pace { after: 1, requests: 3, ..Pace::default() });
        for (set, files, last) in [("a", 1..5, 3), ("b", 11..14, 11)] {
            assert!(plan.read(Mono(0), set, fid(last)));
            plan.add(set, fids(files), fid(last));
        }
        assert_eq!(requested(&mut plan), fids([4, 12, 1]));
        plan.ended(fid(12));
        assert_eq!(requested(&mut plan), fids([13]));
    }

    #[test]
    fn byte_and_space_limits_stop_restores() {
        let mut plan = Plan::new(Pace { bytes: 25, ..Pace::default() });
        plan.add("a", fids(1..9), fid(1));
        assert!(!plan.looked(None) && !plan.looked(Some(26)) && !plan.space_used(79));
        assert_eq!(requested(&mut plan), fids([3, 4]));
        plan.add("b", fids(11..19), fid(11));
        assert!(plan.space_used(80));
        assert_eq!(plan.candidate(), None);
    }
}
