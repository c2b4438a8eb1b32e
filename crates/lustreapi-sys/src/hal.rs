//! Action lists, in which the MDT sends requests to a copytool.
//!
//! A list consists of a header, the file system name padded to 8 bytes, and items that each start at a
//! multiple of 8 bytes. In the kernel's lists, `hai_len` is exact (72 plus the data length), and the padding
//! before the next item is filled with zeros.

use crate::Fid;
use crate::abi::{HAL_VERSION, hsm_action_item, hsm_action_list};

/// Size in bytes of a list's header, excluding the file system name.
pub const LIST_HEADER: usize = size_of::<hsm_action_list>();
/// Size in bytes of an item, excluding its data.
pub const ITEM_HEADER: usize = size_of::<hsm_action_item>();

const fn align8(n: usize) -> usize {
    n.next_multiple_of(8)
}

/// One item of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item<'a> {
    /// The action, an `HSMA_*` value.
    pub action: u32,
    /// FID of the file.
    pub fid: Fid,
    /// FID of the file whose data is read or written. It equals `fid` until a restore begins, and then
    /// identifies the volatile file.
    pub dfid: Fid,
    /// Offset of the first byte to copy.
    pub extent_offset: u64,
    /// Number of bytes to copy; `u64::MAX` means the whole file.
    pub extent_length: u64,
    /// The request's cookie, which is unique only within its MDT.
    pub cookie: u64,
    /// Group lock id.
    pub gid: u64,
    /// The data that the user attached to the request, exactly `hai_len - 72` bytes.
    pub data: &'a [u8],
}

/// A parsed list, borrowing from its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionList<'a> {
    /// Flags for all items, such as `HSM_FORCE_ACTION`.
    pub flags: u64,
    /// Archive id of all items, or 0 if the MDT does not know it (`REMOVE` of an unlinked file).
    pub archive_id: u32,
    /// Name of the file system.
    pub fsname: &'a [u8],
    /// The items, in order.
    pub items: Vec<Item<'a>>,
}

/// The reason why an action list is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HalError {
    /// The list ends within its header or name.
    #[error("action list of {0} bytes is truncated within its header")]
    ShortHeader(usize),
    /// The list's version is not [`HAL_VERSION`].
    #[error("unsupported action list version {0}; expected {HAL_VERSION}")]
    BadVersion(u32),
    /// An item extends beyond the end of the list.
    #[error("item {index} of {count} at byte {offset} extends beyond the end of the {len}-byte action list")]
    ShortItem {
        /// Index of the item.
        index: u32,
        /// Number of items in the list (`hal_count`).
        count: u32,
        /// Byte offset of the item.
        offset: usize,
        /// Length of the list in bytes.
        len: usize,
    },
    /// `hai_len` is smaller than the fixed part of an item.
    #[error("item {index} of the action list has length {len}, which is shorter than an item header")]
    BadItemLength {
        /// Index of the item.
        index: u32,
        /// The item's `hai_len`.
        len: u32,
    },
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at.checked_add(N)?)?.try_into().ok()
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    array(bytes, at).map(u32::from_ne_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    array(bytes, at).map(u64::from_ne_bytes)
}

fn fid_at(bytes: &[u8], at: usize) -> Option<Fid> {
    Some(Fid::new(u64_at(bytes, at)?, u32_at(bytes, at + 8)?, u32_at(bytes, at + 12)?))
}

impl<'a> ActionList<'a> {
    /// Parses a list. Every offset and length is checked against `bytes`.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, HalError> {
        let short = || HalError::ShortHeader(bytes.len());
        let version = u32_at(bytes, 0).ok_or_else(short)?;
        let count = u32_at(bytes, 4).ok_or_else(short)?;
        let flags = u64_at(bytes, 16).ok_or_else(short)?;
        let archive_id = u32_at(bytes, 24).ok_or_else(short)?;
        let tail = bytes.get(LIST_HEADER..).ok_or_else(short)?;
        if version != HAL_VERSION {
            return Err(HalError::BadVersion(version));
        }
        let name_len = tail.iter().position(|b| *b == 0).ok_or_else(short)?;
        let fsname = &tail[..name_len];
        let mut offset = LIST_HEADER + align8(name_len + 1);
        let mut items = Vec::new();
        for index in 0..count {
            let (item, len) = Self::item(bytes, offset, index, count)?;
            items.push(item);
            offset += align8(len);
        }
        Ok(Self { flags, archive_id, fsname, items })
    }

    fn item(bytes: &'a [u8], at: usize, index: u32, count: u32) -> Result<(Item<'a>, usize), HalError> {
        let short = || HalError::ShortItem { index, count, offset: at, len: bytes.len() };
        let hai_len = u32_at(bytes, at).ok_or_else(short)?;
        let len = hai_len as usize;
        if len < ITEM_HEADER {
            return Err(HalError::BadItemLength { index, len: hai_len });
        }
        let body = at.checked_add(len).and_then(|end| bytes.get(at..end)).ok_or_else(short)?;
        let field32 = |offset| u32_at(body, offset).ok_or_else(short);
        let field64 = |offset| u64_at(body, offset).ok_or_else(short);
        let item = Item {
            action: field32(4)?,
            fid: fid_at(body, 8).ok_or_else(short)?,
            dfid: fid_at(body, 24).ok_or_else(short)?,
            extent_offset: field64(40)?,
            extent_length: field64(48)?,
            cookie: field64(56)?,
            gid: field64(64)?,
            data: &body[ITEM_HEADER..],
        };
        Ok((item, len))
    }
}

/// Selects whether `hai_len` includes padding. Copytools differ in which form they need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ItemLength {
    /// 72 plus the data length, as the kernel writes it. The lemur copytool requires this.
    #[default]
    Exact,
    /// Rounded up to a multiple of 8, with at least one NUL after the data. `lhsmtool_cmd` requires this.
    Padded,
}

/// Builds an action list in the format of the kernel or of the C coordinatool's preload library.
#[derive(Debug, Clone)]
pub struct ListBuilder {
    bytes: Vec<u8>,
    count: u32,
    length: ItemLength,
}

impl ListBuilder {
    /// Creates an empty list.
    pub fn new(fsname: &[u8], archive_id: u32, flags: u64, length: ItemLength) -> Self {
        let mut bytes = Vec::with_capacity(512);
        bytes.extend_from_slice(&HAL_VERSION.to_ne_bytes());
        bytes.extend_from_slice(&0u32.to_ne_bytes());
        bytes.extend_from_slice(&0u64.to_ne_bytes());
        bytes.extend_from_slice(&flags.to_ne_bytes());
        bytes.extend_from_slice(&archive_id.to_ne_bytes());
        bytes.extend_from_slice(&0u32.to_ne_bytes());
        bytes.extend_from_slice(fsname);
        bytes.resize(LIST_HEADER + align8(fsname.len() + 1), 0);
        Self { bytes, count: 0, length }
    }

    /// Returns how many bytes an item with `data_len` bytes of data adds to a list.
    pub fn item_size(data_len: usize, length: ItemLength) -> usize {
        align8(Self::hai_len(data_len, length))
    }

    fn hai_len(data_len: usize, length: ItemLength) -> usize {
        match length {
            ItemLength::Exact => ITEM_HEADER + data_len,
            ItemLength::Padded if data_len == 0 => ITEM_HEADER,
            ItemLength::Padded => align8(ITEM_HEADER + data_len + 1),
        }
    }

    /// Adds an item.
    pub fn push(&mut self, item: &Item<'_>) {
        let hai_len = Self::hai_len(item.data.len(), self.length);
        let start = self.bytes.len();
        let out = &mut self.bytes;
        out.extend_from_slice(&(hai_len as u32).to_ne_bytes());
        out.extend_from_slice(&item.action.to_ne_bytes());
        for fid in [item.fid, item.dfid] {
            out.extend_from_slice(&fid.seq.to_ne_bytes());
            out.extend_from_slice(&fid.oid.to_ne_bytes());
            out.extend_from_slice(&fid.ver.to_ne_bytes());
        }
        for word in [item.extent_offset, item.extent_length, item.cookie, item.gid] {
            out.extend_from_slice(&word.to_ne_bytes());
        }
        out.extend_from_slice(item.data);
        out.resize(start + align8(hai_len), 0);
        self.count += 1;
        let count = self.count.to_ne_bytes();
        self.bytes[4..8].copy_from_slice(&count);
    }

    /// Returns the current size of the list in bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether the list has no items.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the encoded list.
    pub fn finish(self) -> Vec<u8> {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abi::{HSMA_ARCHIVE, HSMA_REMOVE};

    fn item(data: &[u8]) -> Item<'_> {
        let fid = Fid::new(0x2_0000_0402, 0x1d, 0);
        Item {
            action: HSMA_ARCHIVE,
            fid,
            dfid: fid,
            extent_offset: 0,
            extent_length: u64::MAX,
            cookie: 0x6b00_d4d5,
            gid: 0,
            data,
        }
    }

    /// A list that a real Lustre 2.17 sent to `lhsmtool_posix`: two archive requests with `--data tag=foo`.
    const REAL: &[u8] = b"\x01\0\0\0\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0testfs0\0\
        \x4f\0\0\0\x14\0\0\0\x02\x04\0\0\x02\0\0\0\x1d\0\0\0\0\0\0\0\x02\x04\0\0\x02\0\0\0\x1d\0\0\0\0\0\0\0\
        \0\0\0\0\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff\xd5\xd4\0\x6b\0\0\0\0\0\0\0\0\0\0\0\0tag=foo\0\
        \x4f\0\0\0\x14\0\0\0\x02\x04\0\0\x02\0\0\0\x1e\0\0\0\0\0\0\0\x02\x04\0\0\x02\0\0\0\x1e\0\0\0\0\0\0\0\
        \0\0\0\0\0\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff\xd6\xd4\0\x6b\0\0\0\0\0\0\0\0\0\0\0\0tag=foo\0";

    #[test]
    fn a_real_list_parses_and_is_rebuilt_byte_for_byte() {
        let list = ActionList::parse(REAL).unwrap();
        assert_eq!((list.fsname, list.archive_id, list.flags), (&b"testfs0"[..], 1, 0));
        assert_eq!(list.items.len(), 2);
        assert_eq!(list.items[0], item(b"tag=foo"));
        assert_eq!(list.items[1].fid, Fid::new(0x2_0000_0402, 0x1e, 0));
        let mut builder = ListBuilder::new(b"testfs0", 1, 0, ItemLength::Exact);
        list.items.iter().for_each(|i| builder.push(i));
        assert_eq!(builder.finish(), REAL);
    }

    #[test]
    fn lengths_are_exact_or_padded_with_a_nul() {
        let cases = [(0, 72, 72), (1, 73, 80), (7, 79, 80), (8, 80, 88), (10, 82, 88)];
        for (data, exact, padded) in cases {
            assert_eq!(ListBuilder::hai_len(data, ItemLength::Exact), exact);
            assert_eq!(ListBuilder::hai_len(data, ItemLength::Padded), padded);
        }
    }

    #[test]
    fn eight_character_names_take_sixteen_bytes() {
        let mut builder = ListBuilder::new(b"testfs01", 0, 1, ItemLength::Exact);
        builder.push(&Item { action: HSMA_REMOVE, ..item(b"") });
        let bytes = builder.finish();
        assert_eq!(bytes.len(), 48 + 72);
        let list = ActionList::parse(&bytes).unwrap();
        assert_eq!((list.fsname, list.archive_id, list.flags), (&b"testfs01"[..], 0, 1));
    }

    #[test]
    fn truncated_and_corrupt_lists_are_errors() {
        for cut in 0..REAL.len() - 1 {
            assert!(ActionList::parse(&REAL[..cut]).is_err(), "cut at {cut}");
        }
        let mut corrupt = REAL.to_vec();
        corrupt[40..44].copy_from_slice(&71u32.to_ne_bytes());
        assert_eq!(ActionList::parse(&corrupt), Err(HalError::BadItemLength { index: 0, len: 71 }));
        corrupt[40..44].copy_from_slice(&u32::MAX.to_ne_bytes());
        assert!(matches!(ActionList::parse(&corrupt), Err(HalError::ShortItem { index: 0, .. })));
        corrupt[0] = 2;
        assert_eq!(ActionList::parse(&corrupt), Err(HalError::BadVersion(2)));
    }
}
