//! Changelog records, in the formats of the device and of `lfs changelog`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use lustreapi_sys::Fid;

use crate::protocol::fid_bytes;

/// `CLF_VERSION | CLF_EXTRA_FLAGS`.
const FORMAT_FLAGS: u16 = 0x9000;
const CLF_RENAME: u16 = 0x2000;
/// `CLFE_UIDGID | CLFE_NID`.
const EXTRA_FLAGS: u64 = 0x3;
/// liblustreapi converts the NID, and adds `CLFE_NID_BE`.
const PRINTED_EXTRA_FLAGS: u64 = EXTRA_FLAGS | 0x10;
/// The size of `struct changelog_ext_uidgid` and `struct changelog_ext_nid`. The embedded Lustre fills both
/// with zeros, because inotify does not identify the process behind an event. A real Lustre does the same
/// when one of the MDT's own threads causes the record.
const ORIGIN_BYTES: usize = 16 + 24;

/// The flags whose meaning depends on the record's kind.
pub mod flags {
    pub const LAST_LINK: u16 = 0x1;
    pub const HAD_COPY: u16 = 0x2;
    pub const OPENED_TO_WRITE: u16 = 0x2;
    /// The attributes that a SATTR record reports as set (`enum la_valid`).
    pub const MODE_SET: u16 = 1 << 4;
    pub const OWNER_SET: u16 = 1 << 5;
    pub const GROUP_SET: u16 = 1 << 6;
    pub const HSM_ARCHIVE: u16 = 0;
    pub const HSM_RESTORE: u16 = 1 << 7;
    pub const HSM_RELEASE: u16 = 3 << 7;
    pub const HSM_REMOVE: u16 = 4 << 7;
    pub const HSM_STATE: u16 = 5 << 7;
    pub const HSM_DIRTY: u16 = 1 << 10;
    pub const HSM_MAX_ERRNO: u16 = 0x7f;
}

/// The values of `enum changelog_rec_type` that the embedded Lustre produces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Create = 1,
    Mkdir = 2,
    HardLink = 3,
    Symlink = 4,
    Mknod = 5,
    Unlink = 6,
    Rmdir = 7,
    Rename = 8,
    Close = 11,
    Layout = 12,
    Truncate = 13,
    SetAttributes = 14,
    Hsm = 16,
    Mtime = 17,
    MirroredWrite = 21,
    Resync = 22,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Create => "CREAT",
            Self::Mkdir => "MKDIR",
            Self::HardLink => "HLINK",
            Self::Symlink => "SLINK",
            Self::Mknod => "MKNOD",
            Self::Unlink => "UNLNK",
            Self::Rmdir => "RMDIR",
            Self::Rename => "RENME",
            Self::Close => "CLOSE",
            Self::Layout => "LYOUT",
            Self::Truncate => "TRUNC",
            Self::SetAttributes => "SATTR",
            Self::Hsm => "HSM",
            Self::Mtime => "MTIME",
            Self::MirroredWrite => "FLRW",
            Self::Resync => "RESYNC",
        }
    }
}

/// A name in a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    pub parent: Fid,
    pub name: OsString,
}

#[derive(Debug, Clone)]
pub struct Event {
    pub kind: Kind,
    pub flags: u16,
    /// For a rename, the file that was replaced, or zero.
    pub target: Fid,
    pub link: Option<Link>,
    /// The file that a rename moved, and its old name.
    pub source: Option<(Fid, Link)>,
}

#[derive(Debug, Clone)]
pub struct Record {
    pub index: u64,
    /// Counted from 1970.
    pub time: Duration,
    pub event: Event,
}

impl Record {
    /// Returns `struct changelog_rec` with its extensions and names. The device adds no padding.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Event { kind, flags, target, link, source } = &self.event;
        let mut flags = flags | FORMAT_FLAGS;
        let mut names = link.as_ref().map(|link| link.name.as_bytes().to_vec()).unwrap_or_default();
        let mut rename_extension = Vec::new();
        if let Some((moved, old)) = source {
            flags |= CLF_RENAME;
            rename_extension = [*moved, old.parent].map(fid_bytes).concat();
            names.push(0);
            names.extend(old.name.as_bytes());
        }
        let previous_index = 0u64;
        let time = (self.time.as_secs() << 30) + u64::from(self.time.subsec_nanos());
        [
            &(names.len() as u16).to_ne_bytes()[..],
            &flags.to_ne_bytes(),
            &(*kind as u32).to_ne_bytes(),
            &self.index.to_ne_bytes(),
            &previous_index.to_ne_bytes(),
            &time.to_ne_bytes(),
            &fid_bytes(*target),
            &fid_bytes(link.as_ref().map(|link| link.parent).unwrap_or_default()),
            &rename_extension,
            &EXTRA_FLAGS.to_ne_bytes(),
            &[0; ORIGIN_BYTES],
            &names,
        ]
        .concat()
    }

    /// Returns the line that `lfs changelog` prints. Names are not escaped.
    pub fn to_line(&self) -> Vec<u8> {
        let Event { kind, flags, target, link, source } = &self.event;
        let time = jiff::Timestamp::UNIX_EPOCH.checked_add(self.time).unwrap_or(jiff::Timestamp::MAX);
        // glibc's `%#llx` prints zero without a prefix.
        let target = if target.is_zero() { "[0:0x0:0x0]".to_owned() } else { target.to_string() };
        let mut line = format!(
            "{} {:02}{:<5} {} {flags:#x} t={target} ef={PRINTED_EXTRA_FLAGS:#x} u=0:0 nid=0@<0:0>",
            self.index,
            *kind as u32,
            kind.name(),
            time.strftime("%H:%M:%S.%N %Y.%m.%d"),
        )
        .into_bytes();
        if let Some(link) = link {
            line.extend(format!(" p={} ", link.parent).bytes());
            line.extend(link.name.as_bytes());
        }
        if let Some((moved, old)) = source {
            line.extend(format!(" s={moved} sp={} ", old.parent).bytes());
            line.extend(old.name.as_bytes());
        }
        line.push(b'\n');
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two records from the device of Lustre 2.17.57: a rename by `mv`, and an HSM record of the MDT itself.
    const REAL: &[u8] = include_bytes!("../../tests/data/real/changelog.bin");
    const RENAME_BYTES: usize = 179;

    fn fid(oid: u32) -> Fid {
        Fid::new(0x2_0000_0bd2, oid, 0)
    }

    #[test]
    fn a_record_matches_the_real_one_in_both_formats() {
        let event =
            Event { kind: Kind::Hsm, flags: flags::HSM_STATE, target: fid(0x67), link: None, source: None };
        let record = Record { index: 49, time: Duration::new(1_798_266_264, 331_597_467), event };
        assert_eq!(record.to_bytes(), REAL[RENAME_BYTES..]);
        let line = String::from_utf8_lossy(&record.to_line()).into_owned();
        assert!(include_str!("../../tests/data/real/changelog_records.txt").contains(&line), "{line}");
    }

    #[test]
    fn a_rename_matches_the_real_one_apart_from_its_origin() {
        const CLF_JOBID: u16 = 0x4000;
        let link = |name: &str| Link { parent: fid(0x55), name: name.into() };
        let source = Some((fid(0x58), link("c")));
        let event = Event {
            kind: Kind::Rename,
            flags: flags::LAST_LINK,
            target: fid(0x59),
            link: Some(link("d")),
            source,
        };
        let record = Record { index: 13, time: Duration::new(1_798_266_236, 393_157_355), event };
        let flags = u16::from_le_bytes([REAL[2], REAL[3]]) & !CLF_JOBID | FORMAT_FLAGS;
        let expected = [
            &REAL[..2],
            &flags.to_le_bytes(),
            &REAL[4..96],
            &REAL[128..136],
            &[0; ORIGIN_BYTES],
            &REAL[176..RENAME_BYTES],
        ];
        assert_eq!(record.to_bytes(), expected.concat());
    }
}
