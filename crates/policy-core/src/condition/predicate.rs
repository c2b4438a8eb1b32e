//! Comparisons of one attribute with one value.

use std::fmt;
use std::time::Duration;

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::time::Timestamp;
use lustreapi_sys::abi::{
    HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED,
};

use super::FileView;
use super::glob::{Glob, PathGlob};
use crate::deleted::Accuracy;
use crate::file::{ArchiveId, Attributes, FileType};
use crate::keywords::Keywords;
use crate::units::{format_duration, format_size};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Predicate {
    Path(PathGlob),
    Name(Glob),
    NameIgnoringCase(Glob),
    Pool(Glob),
    Xattr {
        name: String,
        value: Glob,
    },
    Type(FileType),
    State(HsmState),
    /// One of Lustre's `HS_*` flags.
    Flag(u32),
    Ost(Comparison, u32),
    Number(Quantity, Comparison, u64),
    Age(FileTime, Comparison, Duration),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantity {
    Owner,
    Group,
    Project,
    Size,
    Links,
    Mirrors,
    ArchiveId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileTime {
    Access,
    Modification,
    Change,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attribute {
    Path,
    Name,
    NameIgnoringCase,
    Pool,
    Xattr,
    Type,
    State,
    Flag,
    Ost,
    Number(Quantity),
    Age(FileTime),
}

pub(super) const ATTRIBUTES: Keywords<Attribute> = Keywords {
    noun: "attribute",
    words: &[
        ("path", Attribute::Path),
        ("name", Attribute::Name),
        ("iname", Attribute::NameIgnoringCase),
        ("type", Attribute::Type),
        ("owner", Attribute::Number(Quantity::Owner)),
        ("group", Attribute::Number(Quantity::Group)),
        ("project", Attribute::Number(Quantity::Project)),
        ("size", Attribute::Number(Quantity::Size)),
        ("links", Attribute::Number(Quantity::Links)),
        ("last_access", Attribute::Age(FileTime::Access)),
        ("last_modified", Attribute::Age(FileTime::Modification)),
        ("last_changed", Attribute::Age(FileTime::Change)),
        ("pool", Attribute::Pool),
        ("ost", Attribute::Ost),
        ("mirrors", Attribute::Number(Quantity::Mirrors)),
        ("xattr.NAME", Attribute::Xattr),
        ("state", Attribute::State),
        ("flag", Attribute::Flag),
        ("archive_id", Attribute::Number(Quantity::ArchiveId)),
    ],
};

pub(super) const COMPARISONS: Keywords<Comparison> = Keywords {
    noun: "operator",
    words: &[
        ("==", Comparison::Equal),
        ("<", Comparison::Less),
        ("<=", Comparison::AtMost),
        (">", Comparison::Greater),
        (">=", Comparison::AtLeast),
    ],
};

pub(super) const FLAGS: Keywords<u32> = Keywords {
    noun: "HSM flag",
    words: &[
        ("exists", HS_EXISTS),
        ("dirty", HS_DIRTY),
        ("archived", HS_ARCHIVED),
        ("released", HS_RELEASED),
        ("lost", HS_LOST),
        ("noarchive", HS_NOARCHIVE),
        ("norelease", HS_NORELEASE),
    ],
};

impl Predicate {
    /// Returns whether the comparison is true for the file, or `None` if the attribute is unknown. A test of
    /// the pool or the OST is true if any pool or OST of any mirror matches.
    pub(super) fn holds(&self, view: &FileView<'_>, now: Timestamp) -> Option<bool> {
        // The record of a deleted file can have attributes that were outdated at the deletion.
        if !self.is_attribute_reliable(view.accuracy) {
            return None;
        }

        // Each `?` below stands for an attribute that is unknown.
        let file = view.attributes;
        let mirrors = || file.layout.as_ref().map(|layout| layout.mirrors.iter());
        Some(match self {
            Self::Path(glob) => glob.matches(view.path?),
            Self::Name(glob) => glob.matches(view.name?),
            Self::NameIgnoringCase(glob) => glob.matches_ignoring_case(view.name?),
            Self::Pool(glob) => {
                mirrors()?.flat_map(|mirror| &mirror.pools).any(|pool| glob.matches(pool.as_bytes()))
            }
            Self::Xattr { name, value } => view
                .xattrs?
                .iter()
                .any(|(found, bytes)| found == name && value.matches(without_terminator(bytes))),
            Self::Type(file_type) => file.file_type == *file_type,
            // Only regular files have an HSM state. The others must not count as `new`.
            Self::State(state) => file.file_type == FileType::File && file.hsm.state() == *state,
            Self::Flag(flag) => file.hsm.has(*flag),
            Self::Ost(comparison, index) => {
                mirrors()?.flat_map(|mirror| &mirror.osts).any(|ost| comparison.holds(ost.0, *index))
            }
            Self::Number(quantity, comparison, number) => comparison.holds(quantity.of(file)?, *number),
            Self::Age(time, comparison, age) => comparison.holds(now.since(time.of(file)), *age),
        })
    }

    fn is_attribute_reliable(&self, accuracy: Accuracy) -> bool {
        match self {
            Self::Path(_) | Self::Name(_) | Self::NameIgnoringCase(_) => true,
            Self::Number(Quantity::Group, ..) => accuracy < Accuracy::AccessChanged,
            Self::Number(Quantity::Owner, ..) => accuracy < Accuracy::OwnerChanged,
            _ => accuracy < Accuracy::NeverRead,
        }
    }

    /// Returns the time at which the result of an age comparison changes, if the file stays as it is. Returns
    /// `None` for other comparisons.
    pub(super) fn changes_at(&self, file: &Attributes) -> Option<Timestamp> {
        let Self::Age(time, comparison, age) = self else { return None };
        let reached = time.of(file).plus(*age);
        match comparison {
            Comparison::Greater | Comparison::AtMost => Some(reached.plus(Duration::from_secs(1))),
            _ => Some(reached),
        }
    }
}

/// C programs often store a string with its terminator.
fn without_terminator(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or(bytes)
}

impl Quantity {
    fn of(self, file: &Attributes) -> Option<u64> {
        Some(match self {
            Self::Owner => file.uid.into(),
            Self::Group => file.gid.into(),
            Self::Project => file.project?.into(),
            Self::Size => file.size,
            Self::Links => file.links.into(),
            Self::Mirrors => file.layout.as_ref()?.mirrors.len() as u64,
            Self::ArchiveId if !file.hsm.may_have_copy() => 0,
            Self::ArchiveId if file.hsm.archive == ArchiveId::UNSPECIFIED => return None,
            Self::ArchiveId => file.hsm.archive.0.into(),
        })
    }
}

impl FileTime {
    fn of(self, file: &Attributes) -> Timestamp {
        match self {
            Self::Access => file.last_access(),
            Self::Modification => file.mtime,
            Self::Change => file.ctime,
        }
    }
}

impl Comparison {
    fn holds<T: Ord>(self, left: T, right: T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::Less => left < right,
            Self::AtMost => left <= right,
            Self::Greater => left > right,
            Self::AtLeast => left >= right,
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(COMPARISONS.word(*self))
    }
}

impl fmt::Display for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(glob) => write!(f, "path {glob}"),
            Self::Name(glob) => write!(f, "name == {glob}"),
            Self::NameIgnoringCase(glob) => write!(f, "iname == {glob}"),
            Self::Pool(glob) => write!(f, "pool == {glob}"),
            Self::Xattr { name, value } => write!(f, "xattr.{name} == {value}"),
            Self::Type(file_type) => write!(f, "type == {}", file_type.name()),
            Self::State(state) => write!(f, "state == {}", state.name()),
            Self::Flag(flag) => write!(f, "flag == {}", FLAGS.word(*flag)),
            Self::Ost(comparison, index) => write!(f, "ost {comparison} {index}"),
            Self::Number(Quantity::Size, comparison, bytes) => {
                write!(f, "size {comparison} {}", format_size(*bytes))
            }
            Self::Number(quantity, comparison, number) => {
                write!(f, "{} {comparison} {number}", ATTRIBUTES.word(Attribute::Number(*quantity)))
            }
            Self::Age(time, comparison, age) => {
                write!(f, "{} {comparison} {}", ATTRIBUTES.word(Attribute::Age(*time)), format_duration(*age))
            }
        }
    }
}
