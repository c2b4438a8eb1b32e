//! HSM requests, as submitted by the MDT or an administrator.

use std::fmt;

use lustreapi_sys::hal::{ActionList, Item};
use lustreapi_sys::{Fid, abi};

/// The HSM operation that a request performs on a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u32)]
pub enum Action {
    /// Copy the file's data to the archive.
    Archive = abi::HSMA_ARCHIVE,
    /// Copy a released file's data back from the archive.
    Restore = abi::HSMA_RESTORE,
    /// Delete the archived copy.
    Remove = abi::HSMA_REMOVE,
    /// Cancel the request that has the same cookie and FID.
    Cancel = abi::HSMA_CANCEL,
}

impl Action {
    /// Converts Lustre's `HSMA_*` value. Returns `None` for an unknown value.
    pub fn from_hsma(number: u32) -> Option<Self> {
        match number {
            abi::HSMA_ARCHIVE => Some(Self::Archive),
            abi::HSMA_RESTORE => Some(Self::Restore),
            abi::HSMA_REMOVE => Some(Self::Remove),
            abi::HSMA_CANCEL => Some(Self::Cancel),
            _ => None,
        }
    }

    /// Returns Lustre's `HSMA_*` value.
    pub fn hsma(self) -> u32 {
        self as u32
    }

    /// Returns the name that Lustre prints in `hsm/actions`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Archive => "ARCHIVE",
            Self::Restore => "RESTORE",
            Self::Remove => "REMOVE",
            Self::Cancel => "CANCEL",
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Identifies a request. The cookie alone is not enough, because it is unique only within one MDT: two MDTs
/// that start in the same second with empty logs issue the same cookies (seen on Lustre 2.17).
///
/// The FID is always the file's own (`hai_fid`). The data FID changes when a restore begins, so it can serve
/// only as an alias.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestKey {
    /// `hai_cookie`.
    pub cookie: u64,
    /// `hai_fid`.
    pub fid: Fid,
}

impl fmt::Display for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (cookie {:#x})", self.fid, self.cookie)
    }
}

/// An HSM request, with all the fields that a mover needs to run it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionItem {
    pub action: Action,
    /// FID of the file.
    pub fid: Fid,
    /// FID of the file whose data is read or written. Equals `fid` when the MDT first delivers the request.
    pub dfid: Fid,
    /// Offset of the first byte to copy.
    pub extent_offset: u64,
    /// Number of bytes to copy; `u64::MAX` means the whole file.
    pub extent_length: u64,
    /// The id that the MDT assigned to the request.
    pub cookie: u64,
    /// Group lock id.
    pub gid: u64,
    /// Archive id, or 0 if the MDT does not know it (`REMOVE` of an unlinked file).
    pub archive_id: u32,
    /// `hal_flags` of the action list that contained the request.
    pub flags: u64,
    /// Arbitrary bytes that the user attached to the request.
    pub data: Box<[u8]>,
    /// When the coordinator admitted the request, in nanoseconds since the Unix epoch. Strictly increasing
    /// across requests; 0 until admitted.
    pub timestamp: i64,
    /// Unknown members of the JSON item, as comma-separated `"key":value` pairs (empty if there are none).
    /// They are preserved and echoed to movers, as in the C coordinatool.
    pub extra: Box<str>,
}

impl ActionItem {
    /// Creates a request for a whole file as an MDT first delivers it, with no user data and no timestamp.
    pub fn new(action: Action, fid: Fid, cookie: u64, archive_id: u32) -> Self {
        Self {
            action,
            fid,
            dfid: fid,
            extent_offset: 0,
            extent_length: u64::MAX,
            cookie,
            gid: 0,
            archive_id,
            flags: 0,
            data: Box::default(),
            timestamp: 0,
            extra: Box::default(),
        }
    }

    /// Converts an item of an MDT's action list. Returns `None` if its action is unknown.
    pub fn from_list(list: &ActionList<'_>, item: &Item<'_>) -> Option<Self> {
        Some(Self {
            action: Action::from_hsma(item.action)?,
            fid: item.fid,
            dfid: item.dfid,
            extent_offset: item.extent_offset,
            extent_length: item.extent_length,
            cookie: item.cookie,
            gid: item.gid,
            archive_id: list.archive_id,
            flags: list.flags,
            data: item.data.into(),
            timestamp: 0,
            extra: "".into(),
        })
    }

    pub fn key(&self) -> RequestKey {
        RequestKey { cookie: self.cookie, fid: self.fid }
    }
}

/// The kinds of requests that movers run, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    /// Copies a file back from the archive. Usually, a process that reads the file is blocked until the
    /// restore completes.
    Restore,
    /// Deletes the archived copy.
    Remove,
    /// Copies a file to the archive.
    Archive,
}

/// All kinds, the most urgent first.
pub const KINDS: [Kind; 3] = [Kind::Restore, Kind::Remove, Kind::Archive];

impl Kind {
    /// Returns `None` for a CANCEL, which movers do not run as a request.
    pub fn of(action: Action) -> Option<Self> {
        match action {
            Action::Restore => Some(Self::Restore),
            Action::Remove => Some(Self::Remove),
            Action::Archive => Some(Self::Archive),
            Action::Cancel => None,
        }
    }

    pub fn action(self) -> Action {
        match self {
            Self::Restore => Action::Restore,
            Self::Remove => Action::Remove,
            Self::Archive => Action::Archive,
        }
    }

    /// Returns the index of this kind in [`KINDS`] and in arrays that have one element per kind.
    pub fn array_index(self) -> usize {
        self as usize
    }
}

/// Identifies a failed operation by file, request kind and archive id.
pub type Target = (Fid, Kind, u32);

/// Strips the trailing NULs of a request's data. Robinhood appends one, and the C client pads the data with them.
pub fn without_nuls(data: &[u8]) -> &[u8] {
    let end = data.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    &data[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_round_trip() {
        for action in [Action::Archive, Action::Restore, Action::Remove, Action::Cancel] {
            assert_eq!(Action::from_hsma(action.hsma()), Some(action));
        }
        assert_eq!(Action::from_hsma(10), None);
    }
}
