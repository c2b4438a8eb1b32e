//! Restore ahead: which files are asked for before anybody reads them, and how many at a time. Which files are a set is for the
//! shell to find out; what it requests comes back from the MDT as any other restore.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use lustreapi_sys::Fid;

use super::table::{hint_value, without_nuls};

/// The data of a restore that nobody waits for yet.
pub const HINT: &str = "ahead=1";
/// The data of a restore that names its files and must not count as a read.
pub const EXPLICIT_HINT: &str = "ahead=0";
/// The most files of one set that are looked at in one go.
pub const MAX_FILES: usize = 10_000;
/// Reads of a set count together for so long, and it is restored once in that time.
const WINDOW: Duration = Duration::from_secs(3600);
/// Sets whose reads are counted; the oldest is forgotten for a new one.
const MAX_COUNTED: usize = 10_000;
/// Sets that are being restored; reads of others begin nothing meanwhile.
const MAX_SETS: usize = 100;

/// When a set is restored, and how much of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// After so many of its files were read.
    pub after: usize,
    /// Requests under way, of all sets together.
    pub requests: usize,
    /// Bytes of one set.
    pub bytes: u64,
    /// Nothing is restored while so many per cent of the file system are used.
    pub full: u8,
}

impl Default for Pace {
    fn default() -> Self {
        Self { after: 2, requests: 16, bytes: 100 << 30, full: 80 }
    }
}

/// Whether a request may be that of a reader, which never has data (Lustre `ll_layout_restore`).
pub fn is_read(item: &ActionItem) -> bool {
    item.action == Action::Restore && without_nuls(&item.data).is_empty()
}

/// The value of the hint `NAME=` with which a file is archived.
pub fn archived_with<'a>(item: &'a ActionItem, prefix: &str) -> Option<&'a [u8]> {
    let data = (item.action == Action::Archive).then(|| without_nuls(&item.data))?;
    hint_value(data, prefix.as_bytes()).filter(|value| !value.is_empty())
}

#[derive(Debug)]
struct Set {
    files: VecDeque<Fid>,
    bytes_left: u64,
}

/// What is to be restored ahead.
#[derive(Debug, Default)]
pub struct Plan {
    pace: Pace,
    /// The first files that were read of each set.
    reads: BTreeMap<String, BTreeSet<Fid>>,
    /// Its keys, the oldest first.
    first_reads: VecDeque<(Mono, String)>,
    /// Whose turn it is comes first.
    sets: VecDeque<Set>,
    under_way: VecDeque<Fid>,
}

impl Plan {
    /// With nothing to do.
    pub fn new(pace: Pace) -> Self {
        Self { pace, ..Self::default() }
    }

    /// A released file of a set is read. True if the set is to be restored now: [`Self::add`] follows.
    pub fn read(&mut self, now: Mono, set: &str, file: Fid) -> bool {
        while let Some((at, oldest)) = self.first_reads.front()
            && (now.since(*at) >= WINDOW || self.reads.len() > MAX_COUNTED)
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

    /// The files of a set, in their order. Those behind the one that was read `last` come first.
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

    /// The file to look at next, if there is room for a request: [`Self::looked`] follows.
    pub fn candidate(&self) -> Option<Fid> {
        let set = self.sets.front().filter(|_| self.under_way.len() < self.pace.requests)?;
        set.files.front().copied()
    }

    /// The candidate is released and has so many bytes, or needs no restore. True if it is to be requested.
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

    /// So many per cent of the file system are used. True if sets are given up for that.
    pub fn space_used(&mut self, percent: u8) -> bool {
        percent >= self.pace.full && !std::mem::take(&mut self.sets).is_empty()
    }

    /// Files that are requested and not known to be back.
    pub fn under_way(&self) -> Vec<Fid> {
        self.under_way.iter().copied().collect()
    }

    /// The request of a file is over, however it went.
    pub fn ended(&mut self, file: Fid) {
        self.under_way.retain(|other| *other != file);
    }

    /// Whether nothing is left to request or to wait for.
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

    /// All that is requested now, where each file has 10 bytes.
    fn requested(plan: &mut Plan) -> Vec<Fid> {
        let mut files = Vec::new();
        while let Some(file) = plan.candidate() {
            files.extend(plan.looked(Some(10)).then_some(file));
        }
        files
    }

    #[test]
    fn a_set_is_begun_once_an_hour_by_different_files() {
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
    fn sets_take_turns_from_where_they_were_read() {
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
    fn bytes_and_space_set_an_end() {
        let mut plan = Plan::new(Pace { bytes: 25, ..Pace::default() });
        plan.add("a", fids(1..9), fid(1));
        assert!(!plan.looked(None) && !plan.looked(Some(26)) && !plan.space_used(79));
        assert_eq!(requested(&mut plan), fids([3, 4]));
        plan.add("b", fids(11..19), fid(11));
        assert!(plan.space_used(80));
        assert_eq!(plan.candidate(), None);
    }
}
