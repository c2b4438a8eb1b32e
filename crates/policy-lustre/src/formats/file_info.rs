//! `struct lov_user_mds_data_v2`: the attributes and the layout of a file, as its MDT has them.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, FileType};
use coordinatool_policy_core::time::Timestamp;

use super::layout::{self, Component};
use super::{fid_at, u16_at, u32_at, u64_at};

const OBD_MD_FLSIZE: u64 = 1 << 4;
/// `mdt_getattr_internal` sets this flag exactly if the file has `trusted.hsm`.
const OBD_MD_TSTATE: u64 = 1 << 35;
const OBD_MD_FLLAZYSIZE: u64 = 1 << 58;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    pub fid: Fid,
    /// Lacks the project, the HSM state and the link target. An unknown size is zero.
    pub attributes: Attributes,
    /// Whether the size and the times are correct without a query to the OSTs.
    pub is_exact: bool,
    /// Known only after a query to the OSTs.
    pub allocated_bytes: Option<u64>,
    pub has_hsm_state: bool,
    pub components: Vec<Component>,
}

impl FileInfo {
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let statx = bytes.get(16..272)?;
        let valid = u64_at(bytes, 272)?;
        let layout_bytes = bytes.get(288..)?.get(..u32_at(bytes, 280)? as usize)?;
        let mode = u16_at(statx, 28)?;
        let file_type = match rustix::fs::FileType::from_raw_mode(mode.into()) {
            rustix::fs::FileType::RegularFile => FileType::File,
            rustix::fs::FileType::Directory => FileType::Directory,
            rustix::fs::FileType::Symlink => FileType::Symlink,
            _ => FileType::Special,
        };
        // The layout of a directory is only a default for new files.
        let components = layout::parse(if file_type == FileType::File { layout_bytes } else { &[] });
        let size = if valid & (OBD_MD_FLSIZE | OBD_MD_FLLAZYSIZE) == 0 { 0 } else { u64_at(statx, 40)? };
        let time_at = |offset| u64_at(statx, offset).map(|seconds| Timestamp(seconds.cast_signed()));
        let attributes = Attributes {
            file_type,
            permissions: mode & 0o7777,
            links: u32_at(statx, 16)?,
            uid: u32_at(statx, 20)?,
            gid: u32_at(statx, 24)?,
            size,
            atime: time_at(64)?,
            ctime: time_at(96)?,
            mtime: time_at(112)?,
            layout: components.as_ref().map(|components| layout::summarize(components, size)),
            ..Attributes::default()
        };
        Some(Self {
            fid: fid_at(bytes, 0)?,
            attributes,
            is_exact: file_type != FileType::File || valid & OBD_MD_FLSIZE != 0,
            allocated_bytes: None,
            has_hsm_state: file_type == FileType::File && valid & OBD_MD_TSTATE != 0,
            components: components.unwrap_or_default(),
        })
    }

    pub fn is_released(&self) -> bool {
        self.components.iter().any(|component| component.is_released)
    }

    /// The size also decides whether a mirror covers the whole file.
    pub fn set_size(&mut self, size: u64) {
        self.attributes.size = size;
        if let Some(summary) = &mut self.attributes.layout {
            *summary = layout::summarize(&self.components, size);
        }
    }
}
