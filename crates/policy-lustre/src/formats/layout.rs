//! File layouts: `struct lov_user_md_v1`, `lov_user_md_v3` and `lov_comp_md_v1`.

use std::ops::Range;

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::layout::{Layout, Mirror, MirrorId};
use lustreapi_sys::abi::{LOV_MAGIC_COMP_V1, LOV_MAGIC_V1, LOV_MAGIC_V3, LOV_PATTERN_F_RELEASED};

use super::{text, u16_at, u32_at, u64_at};

const HEADER_BYTES: usize = 32;
const POOL_NAME_BYTES: usize = 16;
const COMPONENT_ENTRY_BYTES: usize = 48;
const OBJECT_BYTES: usize = 24;

// The offsets of the fields in `struct lov_user_md`.
const LMM_MAGIC: usize = 0;
const LMM_PATTERN: usize = 4;
const LMM_STRIPE_SIZE: usize = 24;
const LMM_STRIPE_COUNT: usize = 28;

const LOV_PATTERN_MDT: u32 = 0x100;
/// LFSCK has found that an object is missing.
const LOV_PATTERN_F_HOLE: u32 = 0x4000_0000;

const LCME_FL_STALE: u32 = 0x1;
const LCME_FL_PREF_RD: u32 = 0x2;
const LCME_FL_INIT: u32 = 0x10;
const LCME_FL_NOSYNC: u32 = 0x20;
const LCME_FL_EXTENSION: u32 = 0x40;
const LCME_FL_PARITY: u32 = 0x80;

/// A range of a file in one mirror. A plain layout has one component.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Component {
    /// `lcme_id`. Zero in a plain layout.
    pub id: u32,
    pub mirror: MirrorId,
    pub extent: Range<u64>,
    pub is_stale: bool,
    pub is_nosync: bool,
    pub is_preferred: bool,
    pub is_released: bool,
    /// `None` for data on the MDT, and for the reserve of a self-extending layout.
    pub striping: Option<Striping>,
    pub pool: Option<String>,
    /// Empty until the first write to the component.
    pub osts: Vec<OstIndex>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Striping {
    /// Before the first write, 0 stands for the default and a negative number for all OSTs.
    pub count: i16,
    pub bytes: u32,
}

/// Foreign and erasure-coded layouts count as unknown, so that no rule mistakes their parts for mirrors.
pub fn parse(bytes: &[u8]) -> Option<Vec<Component>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    if u32_at(bytes, 0)? != LOV_MAGIC_COMP_V1 {
        return Some(vec![parse_plain(bytes, LCME_FL_INIT)?]);
    }
    let count = usize::from(u16_at(bytes, 14)?);
    let entries = bytes.get(HEADER_BYTES..)?.get(..count * COMPONENT_ENTRY_BYTES)?;
    entries.chunks(COMPONENT_ENTRY_BYTES).map(|entry| parse_component(entry, bytes)).collect()
}

fn parse_component(entry: &[u8], layout: &[u8]) -> Option<Component> {
    let id = u32_at(entry, 0)?;
    let flags = u32_at(entry, 4).filter(|flags| flags & LCME_FL_PARITY == 0)?;
    let offset = u32_at(entry, 24)? as usize;
    let length = u32_at(entry, 28)? as usize;
    Some(Component {
        id,
        mirror: MirrorId((id >> 16) as u16),
        extent: u64_at(entry, 8)?..u64_at(entry, 16)?,
        ..parse_plain(layout.get(offset..)?.get(..length)?, flags)?
    })
}

/// Parses a `lov_user_md`: a header, in version 3 a pool name, and one entry per object. `flags` are those of
/// its component.
///
/// The result covers the whole file and has id 0, which `parse_component` replaces. A component with a
/// missing object counts as stale.
fn parse_plain(bytes: &[u8], flags: u32) -> Option<Component> {
    let pool_bytes = match u32_at(bytes, LMM_MAGIC)? {
        LOV_MAGIC_V1 => 0,
        LOV_MAGIC_V3 => POOL_NAME_BYTES,
        _ => return None,
    };
    let (pool, objects) = bytes.get(HEADER_BYTES..)?.split_at_checked(pool_bytes)?;
    let pattern = u32_at(bytes, LMM_PATTERN)?;
    let stripe_bytes = u32_at(bytes, LMM_STRIPE_SIZE)?;
    let stripe_count = u16_at(bytes, LMM_STRIPE_COUNT)?;

    // Data on the MDT has no stripes, and neither has the reserve of a self-extending layout.
    let is_striped = pattern & LOV_PATTERN_MDT == 0 && flags & LCME_FL_EXTENSION == 0;

    // The stripe count is the number of objects only if the component has been written and is not released.
    let is_released = pattern & LOV_PATTERN_F_RELEASED != 0;
    let is_instantiated = flags & LCME_FL_INIT != 0;
    let has_objects = is_striped && !is_released && is_instantiated;
    let osts = if has_objects { parse_osts(objects, stripe_count)? } else { Vec::new() };
    let striping = Striping { count: stripe_count.cast_signed(), bytes: stripe_bytes };

    Some(Component {
        id: 0,
        mirror: MirrorId::default(),
        extent: 0..u64::MAX,
        is_stale: flags & LCME_FL_STALE != 0 || pattern & LOV_PATTERN_F_HOLE != 0,
        is_nosync: flags & LCME_FL_NOSYNC != 0,
        is_preferred: flags & LCME_FL_PREF_RD != 0,
        is_released,
        striping: if is_striped { Some(striping) } else { None },
        pool: Some(text(pool)?).filter(|name| !name.is_empty()).map(str::to_owned),
        osts,
    })
}

/// Returns `l_ost_idx` of each `struct lov_user_ost_data_v1`.
fn parse_osts(objects: &[u8], count: u16) -> Option<Vec<OstIndex>> {
    let objects = objects.get(..usize::from(count) * OBJECT_BYTES)?;
    objects.chunks(OBJECT_BYTES).map(|object| u32_at(object, 20).map(OstIndex)).collect()
}

/// Groups the components of a file of `size` bytes into mirrors.
pub fn summarize(components: &[Component], size: u64) -> Layout {
    if components.iter().any(|component| component.is_released) {
        return Layout::default();
    }
    let mirrors = components.chunk_by(|one, next| one.mirror == next.mirror);
    Layout { mirrors: mirrors.map(|components| summarize_mirror(components, size)).collect() }
}

fn summarize_mirror(components: &[Component], size: u64) -> Mirror {
    let mut mirror = Mirror::default();
    let mut covered_bytes = 0;
    for component in components {
        mirror.id = component.mirror;
        mirror.stale |= component.is_stale;
        mirror.nosync |= component.is_nosync;
        mirror.osts.extend(&component.osts);
        if let Some(pool) = &component.pool
            && !component.osts.is_empty()
            && !mirror.pools.contains(pool)
        {
            mirror.pools.push(pool.clone());
        }
        if component.extent.start == covered_bytes {
            covered_bytes = component.extent.end;
        }
    }
    mirror.stale |= covered_bytes < size;
    mirror.osts.sort_unstable();
    mirror.osts.dedup();
    mirror
}
