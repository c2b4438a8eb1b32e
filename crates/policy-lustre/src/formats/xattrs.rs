//! The extended attributes `trusted.hsm`, `trusted.projid`, `trusted.link` and `trusted.lmv`.

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Hsm, Link};

use super::{bytes_at, text};

const LINK_EA_MAGIC: u32 = 0x11ea_f1df;
const LINKS_HEADER_BYTES: usize = 24;
/// The length of the entry, and the parent's FID.
const LINK_HEADER_BYTES: usize = 18;
const LMV_MAGIC_V1: u32 = 0x0cd2_0cd0;
const LMV_HEADER_BYTES: usize = 56;
const FID_BYTES: usize = 16;

/// Parses `struct hsm_attrs`, which is little-endian.
pub fn hsm(bytes: &[u8]) -> Option<Hsm> {
    let flags = u32::from_le_bytes(bytes_at(bytes, 4)?);
    let archive = u64::from_le_bytes(bytes_at(bytes, 8)?);
    Some(Hsm { flags, archive: ArchiveId(archive.try_into().ok()?) })
}

pub fn project(bytes: &[u8]) -> Option<u32> {
    text(bytes)?.parse().ok()
}

/// Parses `struct link_ea_header`, which has the byte order of the MDS, and its big-endian entries. The MDT
/// omits the names that do not fit in 4096 bytes. In a striped directory, the parent is the FID of a stripe.
pub fn links(bytes: &[u8]) -> Option<Vec<Link>> {
    let count = header_field(bytes, 4)?;
    let mut rest = bytes.get(LINKS_HEADER_BYTES..)?;
    let mut links = Vec::new();
    for _ in 0..count {
        let length = usize::from(u16::from_be_bytes(bytes_at(rest, 0)?));
        let entry = rest.split_off(..length)?;
        let parent = Fid {
            seq: u64::from_be_bytes(bytes_at(entry, 2)?),
            oid: u32::from_be_bytes(bytes_at(entry, 10)?),
            ver: u32::from_be_bytes(bytes_at(entry, 14)?),
        };
        let name = entry.get(LINK_HEADER_BYTES..).filter(|name| !name.is_empty())?;
        links.push(Link { parent, name: name.to_vec() });
    }
    Some(links)
}

/// Returns when the MDT has last omitted a name from `trusted.link`.
pub fn overflow_time(bytes: &[u8]) -> Option<Timestamp> {
    header_field(bytes, 16).filter(|seconds| *seconds != 0).map(|seconds| Timestamp(seconds.into()))
}

/// Parses `struct lmv_mds_md_v1`, which is little-endian, and returns the stripes of a striped directory.
pub fn stripes(bytes: &[u8]) -> Option<Vec<Fid>> {
    if u32::from_le_bytes(bytes_at(bytes, 0)?) != LMV_MAGIC_V1 {
        return None;
    }
    let fids = bytes.get(LMV_HEADER_BYTES..)?.chunks(FID_BYTES).map(|fid| {
        Some(Fid {
            seq: u64::from_le_bytes(bytes_at(fid, 0)?),
            oid: u32::from_le_bytes(bytes_at(fid, 8)?),
            ver: u32::from_le_bytes(bytes_at(fid, 12)?),
        })
    });
    fids.collect()
}

fn header_field(bytes: &[u8], offset: usize) -> Option<u32> {
    let magic = bytes_at(bytes, 0)?;
    let decode =
        [u32::from_le_bytes, u32::from_be_bytes].into_iter().find(|decode| decode(magic) == LINK_EA_MAGIC)?;
    Some(decode(bytes_at(bytes, offset)?))
}
