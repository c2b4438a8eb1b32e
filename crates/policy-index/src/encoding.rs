//! The binary form of the stored values. A change here needs a new version of the index and of the journal.
//!
//! Numbers are LEB128, and signed ones are zigzag-encoded first. Lists and strings start with their length,
//! and optional values with 0 or 1. The fields of a structure follow each other without padding.
//!
//! Version 2 appends fields to rows and to the records of deleted files. A value that ends before them is of
//! version 1. The last of these fields is the file's reference, which takes no space if there is none.
//!
//! Version 3 of the index appends the allocated bytes to a row if they are known. The journal has no rows.

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::deleted::{Accuracy, CopyState, Deleted, Evidence};
use coordinatool_policy_core::file::{
    ArchiveId, Attributes, CopyReference, FileType, Link, Row, SavedXattrs, Xattr,
};
use coordinatool_policy_core::layout::{Layout, Mirror, MirrorId};
use coordinatool_policy_core::ports::{Change, Deferral, FormerName, LostName, NameLoss, Position};
use coordinatool_policy_core::time::RecordTime;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a stored value is damaged")]
pub struct Damaged;

type Result<T = ()> = std::result::Result<T, Damaged>;

pub trait Stored {
    fn write(&self, output: &mut Vec<u8>);

    /// Consumes a value from `input`. It reuses the buffers of `self`, so a pass over the index rarely
    /// allocates.
    fn read(&mut self, input: &mut &[u8]) -> Result;

    fn encode(&self) -> Vec<u8> {
        let mut output = Vec::with_capacity(size_of_val(self));
        self.write(&mut output);
        output
    }

    /// Like [`Self::read`], but the value must fill `bytes`.
    fn decode(&mut self, mut bytes: &[u8]) -> Result {
        self.read(&mut bytes)?;
        if bytes.is_empty() { Ok(()) } else { Err(Damaged) }
    }
}

#[inline(always)]
fn next<T: Stored + Default>(input: &mut &[u8]) -> Result<T> {
    let mut value = T::default();
    value.read(input)?;
    Ok(value)
}

#[inline]
fn next_byte(input: &mut &[u8]) -> Result<u8> {
    input.split_off_first().copied().ok_or(Damaged)
}

/// Each element takes at least one byte, which bounds the memory that a damaged length can claim.
#[inline]
fn next_length(input: &mut &[u8]) -> Result<usize> {
    next(input).ok().filter(|length| *length <= input.len()).ok_or(Damaged)
}

#[inline]
fn next_string<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length: usize = next(input)?;
    input.split_off(..length).ok_or(Damaged)
}

impl Stored for u64 {
    #[inline]
    fn write(&self, output: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            output.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        output.push(rest as u8);
    }

    // A row has about 25 numbers, and most take one byte. Inline this function, because calling it would cost
    // more than the decoding.
    #[inline(always)]
    fn read(&mut self, input: &mut &[u8]) -> Result {
        let mut rest = *input;
        let mut value = 0;
        for group in 0..u64::BITS.div_ceil(7) {
            let byte = next_byte(&mut rest)?;
            value |= u64::from(byte & 0x7f) << (7 * group);
            if byte < 0x80 {
                *self = value;
                *input = rest;
                return Ok(());
            }
        }
        Err(Damaged)
    }
}

/// Stores a type as a number, given the conversions to and from `u64`.
macro_rules! stored_as_number {
    ($type:ty, $to_number:expr, $from_number:expr) => {
        impl Stored for $type {
            #[inline]
            fn write(&self, output: &mut Vec<u8>) {
                let convert: fn(Self) -> u64 = $to_number;
                convert(*self).write(output);
            }

            #[inline(always)]
            fn read(&mut self, input: &mut &[u8]) -> Result {
                let convert: fn(u64) -> Option<Self> = $from_number;
                *self = convert(next(input)?).ok_or(Damaged)?;
                Ok(())
            }
        }
    };
}

stored_as_number!(bool, u64::from, |number| (number <= 1).then_some(number == 1));
stored_as_number!(u16, u64::from, |number| number.try_into().ok());
stored_as_number!(u32, u64::from, |number| number.try_into().ok());
stored_as_number!(usize, |length| length as u64, |number| number.try_into().ok());
stored_as_number!(i64, |signed| ((signed << 1) ^ (signed >> 63)) as u64, |number| {
    Some((number >> 1) as i64 ^ -((number & 1) as i64))
});

/// Stores an enum as the number of its variant.
macro_rules! stored_as_variant {
    ($type:ident: $($number:literal => $variant:ident),+) => {
        stored_as_number!(
            $type,
            |value| match value {
                $($type::$variant => $number,)+
            },
            |number| match number {
                $($number => Some($type::$variant),)+
                _ => None,
            }
        );
    };
}

stored_as_variant!(FileType: 0 => File, 1 => Directory, 2 => Symlink, 3 => Special);
stored_as_variant!(Evidence: 0 => Pending, 1 => Unproven, 2 => DeletionProven, 3 => PathProven);
stored_as_variant!(Accuracy: 0 => Current, 1 => AccessChanged, 2 => OwnerChanged, 3 => NeverRead);
stored_as_variant!(NameLoss: 0 => Renamed, 1 => Unlinked, 2 => LastLinkRemoved, 3 => DirectoryRemoved, 4 => Migrated,
    5 => Predecessor);

/// Stores the listed fields of a structure, in this order.
macro_rules! stored_fields {
    ($type:ty: $($($field:tt).+),+) => {
        impl Stored for $type {
            #[inline]
            fn write(&self, output: &mut Vec<u8>) {
                $(self.$($field).+.write(output);)+
            }

            #[inline]
            fn read(&mut self, input: &mut &[u8]) -> Result {
                $(self.$($field).+.read(input)?;)+
                Ok(())
            }
        }
    };
}

stored_fields!(Timestamp: 0);
stored_fields!(ArchiveId: 0);
stored_fields!(MirrorId: 0);
stored_fields!(OstIndex: 0);
stored_fields!(Mirror: id, stale, nosync, pools, osts);
stored_fields!(Layout: mirrors);
stored_fields!(Attributes: file_type, permissions, uid, gid, project, links, size, atime, mtime, ctime, restored,
    hsm.flags, hsm.archive, layout, link_target);
stored_fields!(Xattr: 0, 1);
stored_fields!(SavedXattrs: values, is_incomplete);
stored_fields!(CopyReference: generation, size, checksum, mtime);
stored_fields!(Position: index, time.0);
// The other fields of the following types have columns of their own.
stored_fields!(Deferral: until, attempts, reason);
stored_fields!(FormerName: lost.link.parent, lost.link.name, lost.cause, mdt.0);

impl Stored for Row {
    #[inline]
    fn write(&self, output: &mut Vec<u8>) {
        self.entry.name.write(output);
        self.entry.attributes.write(output);
        self.scan.0.write(output);
        self.lacks_copy_since.write(output);

        // A stored row omits its last fields if they have their default values.
        let attributes = &self.entry.attributes;
        if attributes.allocation != Allocation::Unknown {
            attributes.saved_xattrs.write(output);
            attributes.reference.write(output);
            attributes.allocation.write(output);
        } else if has_xattrs(attributes) {
            attributes.saved_xattrs.write(output);
            write_reference(attributes, output);
        }
    }

    #[inline]
    fn read(&mut self, input: &mut &[u8]) -> Result {
        self.entry.name.read(input)?;
        self.entry.attributes.read(input)?;
        self.scan.0.read(input)?;
        self.lacks_copy_since.read(input)?;

        let attributes = &mut self.entry.attributes;
        attributes.reference = None;
        attributes.allocation = Allocation::Unknown;
        if input.is_empty() {
            attributes.saved_xattrs = SavedXattrs::default();
            return Ok(());
        }

        // The writer omits trailing fields that have their default values. So a row that ends with a default
        // value is damaged.
        attributes.saved_xattrs.read(input)?;
        if input.is_empty() {
            return if has_xattrs(attributes) { Ok(()) } else { Err(Damaged) };
        }
        attributes.reference.read(input)?;
        if input.is_empty() && attributes.reference.is_some() {
            return Ok(());
        }
        attributes.allocation.read(input)
    }
}

/// `Allocation::Unknown` is stored as no bytes at all, so the allocation must be the last field.
impl Stored for Allocation {
    #[inline]
    fn write(&self, output: &mut Vec<u8>) {
        let (tag, bytes) = match *self {
            Self::Unknown => return,
            Self::Provisional(bytes) => (1, bytes),
            Self::Final(bytes) => (2, bytes),
        };
        output.push(tag);
        bytes.write(output);
    }

    #[inline]
    fn read(&mut self, input: &mut &[u8]) -> Result {
        *self = match next_byte(input)? {
            1 => Self::Provisional(next(input)?),
            2 => Self::Final(next(input)?),
            _ => return Err(Damaged),
        };
        Ok(())
    }
}

#[inline]
fn has_xattrs(attributes: &Attributes) -> bool {
    attributes.reference.is_some() || attributes.saved_xattrs != SavedXattrs::default()
}

fn write_reference(attributes: &Attributes, output: &mut Vec<u8>) {
    if attributes.reference.is_some() {
        attributes.reference.write(output);
    }
}

#[inline]
fn next_reference(input: &mut &[u8]) -> Result<Option<CopyReference>> {
    if input.is_empty() {
        return Ok(None);
    }
    let reference: Option<CopyReference> = next(input)?;
    if reference.is_some() { Ok(reference) } else { Err(Damaged) }
}

impl Stored for Deleted {
    fn write(&self, output: &mut Vec<u8>) {
        self.parent.write(output);
        self.attributes.write(output);
        self.time.write(output);
        self.uptime.0.write(output);

        self.attributes.saved_xattrs.write(output);
        self.logged.write(output);
        self.evidence.write(output);
        self.accuracy.write(output);
        write_reference(&self.attributes, output);
    }

    fn read(&mut self, input: &mut &[u8]) -> Result {
        *self = Self { fid: self.fid, path: self.path.take(), copy: self.copy, ..Self::default() };
        self.parent.read(input)?;
        self.attributes.read(input)?;
        self.time.read(input)?;
        self.uptime.0.read(input)?;
        if input.is_empty() {
            return Ok(());
        }

        self.attributes.saved_xattrs.read(input)?;
        self.logged.read(input)?;
        self.evidence.read(input)?;
        self.accuracy.read(input)?;
        self.attributes.reference = next_reference(input)?;
        Ok(())
    }
}

impl Stored for Vec<u8> {
    #[inline]
    fn write(&self, output: &mut Vec<u8>) {
        self.len().write(output);
        output.extend_from_slice(self);
    }

    #[inline]
    fn read(&mut self, input: &mut &[u8]) -> Result {
        self.clear();
        self.extend_from_slice(next_string(input)?);
        Ok(())
    }
}

impl Stored for String {
    fn write(&self, output: &mut Vec<u8>) {
        self.len().write(output);
        output.extend_from_slice(self.as_bytes());
    }

    fn read(&mut self, input: &mut &[u8]) -> Result {
        let bytes = next_string(input)?;
        if bytes != self.as_bytes() {
            str::from_utf8(bytes).map_err(|_| Damaged)?.clone_into(self);
        }
        Ok(())
    }
}

impl<T: Stored + Default> Stored for Vec<T> {
    fn write(&self, output: &mut Vec<u8>) {
        self.len().write(output);
        for element in self {
            element.write(output);
        }
    }

    fn read(&mut self, input: &mut &[u8]) -> Result {
        self.resize_with(next_length(input)?, T::default);
        self.iter_mut().try_for_each(|element| element.read(input))
    }
}

impl<T: Stored + Default> Stored for Option<T> {
    fn write(&self, output: &mut Vec<u8>) {
        self.is_some().write(output);
        if let Some(value) = self {
            value.write(output);
        }
    }

    #[inline]
    fn read(&mut self, input: &mut &[u8]) -> Result {
        match next_byte(input)? {
            0 => *self = None,
            1 => self.get_or_insert_default().read(input)?,
            _ => return Err(Damaged),
        }
        Ok(())
    }
}

/// Each part is its number of significant bytes, followed by those bytes in big-endian order. Encoded FIDs
/// therefore sort like FIDs, and usually take 10 bytes.
impl Stored for Fid {
    fn write(&self, output: &mut Vec<u8>) {
        for part in [self.seq, self.oid.into(), self.ver.into()] {
            let significant = &part.to_be_bytes()[part.leading_zeros() as usize / 8..];
            output.push(significant.len() as u8);
            output.extend_from_slice(significant);
        }
    }

    #[inline]
    fn read(&mut self, input: &mut &[u8]) -> Result {
        let mut part = |max_bytes: usize| {
            let length = usize::from(next_byte(input)?);
            let bytes = input.split_off(..length).ok_or(Damaged)?;
            if length > max_bytes || bytes.first() == Some(&0) {
                return Err(Damaged);
            }
            Ok(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
        };
        *self = Self { seq: part(8)?, oid: part(4)? as u32, ver: part(4)? as u32 };
        Ok(())
    }
}

fn write_variant(tag: u8, fids: &[Fid], output: &mut Vec<u8>) {
    output.push(tag);
    for fid in fids {
        fid.write(output);
    }
}

impl Stored for CopyState {
    fn write(&self, output: &mut Vec<u8>) {
        match *self {
            Self::Absent => write_variant(0, &[], output),
            Self::Kept => write_variant(1, &[], output),
            Self::Removing => write_variant(2, &[], output),
            Self::Undeleting(new) => write_variant(3, &[new], output),
            Self::Migrated(new) => write_variant(4, &[new], output),
            Self::Undeleted(new) => write_variant(5, &[new], output),
            Self::HardLinkOf(file) => write_variant(6, &[file], output),
        }
    }

    fn read(&mut self, input: &mut &[u8]) -> Result {
        *self = match next_byte(input)? {
            0 => Self::Absent,
            1 => Self::Kept,
            2 => Self::Removing,
            3 => Self::Undeleting(next(input)?),
            4 => Self::Migrated(next(input)?),
            5 => Self::Undeleted(next(input)?),
            6 => Self::HardLinkOf(next(input)?),
            _ => return Err(Damaged),
        };
        Ok(())
    }
}

pub fn encode_changes(changes: &[Change]) -> Vec<u8> {
    let mut output = Vec::new();
    for change in changes {
        match *change {
            Change::ReadAgain(fid) => write_variant(0, &[fid], &mut output),
            Change::Restored(fid) => write_variant(1, &[fid], &mut output),
            Change::LastLinkRemoved { fid, had_copy: false } => write_variant(2, &[fid], &mut output),
            Change::LastLinkRemoved { fid, had_copy: true } => write_variant(3, &[fid], &mut output),
            Change::Migrated { old, new } => write_variant(4, &[old, new], &mut output),
            Change::Dirtied(fid) => write_variant(5, &[fid], &mut output),
            Change::Written(fid) => write_variant(6, &[fid], &mut output),
            Change::AccessChanged(fid) => write_variant(7, &[fid], &mut output),
            Change::OwnerChanged(fid) => write_variant(8, &[fid], &mut output),
            Change::Unlinked(fid) => write_variant(9, &[fid], &mut output),
        }
    }
    output
}

pub fn decode_changes(mut input: &[u8]) -> Result<Vec<Change>> {
    let mut changes = Vec::new();
    while let Some(tag) = input.split_off_first() {
        let fid = next(&mut input)?;
        changes.push(match tag {
            0 => Change::ReadAgain(fid),
            1 => Change::Restored(fid),
            2 => Change::LastLinkRemoved { fid, had_copy: false },
            3 => Change::LastLinkRemoved { fid, had_copy: true },
            4 => Change::Migrated { old: fid, new: next(&mut input)? },
            5 => Change::Dirtied(fid),
            6 => Change::Written(fid),
            7 => Change::AccessChanged(fid),
            8 => Change::OwnerChanged(fid),
            9 => Change::Unlinked(fid),
            _ => return Err(Damaged),
        });
    }
    Ok(changes)
}

/// Returns the `path` column of a deleted file: a slash and the path, or nothing if the path is unknown.
pub(crate) fn path_column(path: Option<&[u8]>) -> Vec<u8> {
    path.map(|path| [b"/", path].concat()).unwrap_or_default()
}

/// Returns the columns `fid`, `path`, `state` and `data`.
pub(crate) fn encode_deleted(file: &Deleted) -> [Vec<u8>; 4] {
    [file.fid.encode(), path_column(file.path.as_deref()), file.copy.encode(), file.encode()]
}

pub(crate) fn decode_deleted(columns: &[impl AsRef<[u8]>]) -> Result<Deleted> {
    let [fid, path, state, data] = columns else { return Err(Damaged) };
    let path = path.as_ref().strip_prefix(b"/").map(<[u8]>::to_vec);
    let mut file = Deleted { path, ..Deleted::default() };
    file.fid.decode(fid.as_ref())?;
    file.copy.decode(state.as_ref())?;
    file.decode(data.as_ref())?;
    Ok(file)
}

/// Returns the column `until` of a former name. It sorts by time.
pub(crate) fn position_column(position: Position) -> Vec<u8> {
    [position.time.0.to_be_bytes(), position.index.to_be_bytes()].concat()
}

/// Returns the columns `fid`, `until` and `data`.
pub fn encode_former_name(name: &FormerName) -> [Vec<u8>; 3] {
    [name.lost.fid.encode(), position_column(name.until), name.encode()]
}

pub fn decode_former_name([fid, until, data]: [&[u8]; 3]) -> Result<FormerName> {
    let (&[time, index], []) = until.as_chunks() else { return Err(Damaged) };
    let mut name = FormerName {
        lost: LostName { fid: Fid::default(), link: Link::default(), cause: NameLoss::Renamed },
        mdt: MdtIndex(0),
        until: Position { index: u64::from_be_bytes(index), time: RecordTime(u64::from_be_bytes(time)) },
    };
    name.lost.fid.decode(fid)?;
    name.decode(data)?;
    Ok(name)
}
