//! The layout of a file: one or more mirrors, each with one stripe. The structures are those of `lustre_user.h`.

use lustreapi_sys::Fid;
use serde::{Deserialize, Serialize};

use crate::protocol::fid_bytes;

pub const STRIPE_BYTES: u32 = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub id: u16,
    pub pool: Option<String>,
    pub ost: u32,
    pub is_stale: bool,
}

impl Mirror {
    /// Returns the id of the mirror's only component.
    pub fn component_id(&self) -> u32 {
        (u32::from(self.id) << 16) | 1
    }

    /// Returns the FID of the OST object that holds the data of `file`.
    pub fn object(&self, file: Fid) -> Fid {
        Fid::new(0x2_8000_0400 + u64::from(self.ost) * 0x4000_0000, file.oid, 0)
    }

    /// Returns `struct lov_user_md`. A released file has no object.
    fn to_bytes(&self, file: Fid, is_released: bool) -> Vec<u8> {
        const LOV_USER_MAGIC_V1: u32 = 0x0bd1_0bd0;
        const LOV_USER_MAGIC_V3: u32 = 0x0bd3_0bd0;
        const V3_HEADER_BYTES: usize = 48;
        const LOV_PATTERN_RAID0: u32 = 1;
        const LOV_PATTERN_F_RELEASED: u32 = 0x8000_0000;
        let magic = if self.pool.is_some() { LOV_USER_MAGIC_V3 } else { LOV_USER_MAGIC_V1 };
        let pattern = LOV_PATTERN_RAID0 | if is_released { LOV_PATTERN_F_RELEASED } else { 0 };
        let stripe_count = 1;
        let generation = 0;
        let mut out = [magic, pattern].map(u32::to_ne_bytes).concat();
        out.extend([u64::from(file.oid), file.seq].map(u64::to_ne_bytes).concat());
        out.extend(STRIPE_BYTES.to_ne_bytes());
        out.extend([stripe_count, generation].map(u16::to_ne_bytes).concat());
        if let Some(pool) = &self.pool {
            out.extend(pool.bytes());
            out.resize(V3_HEADER_BYTES, 0);
        }
        if !is_released {
            out.extend(fid_bytes(self.object(file)));
            out.extend([0, self.ost].map(u32::to_ne_bytes).concat());
        }
        out
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The mirrors, of which there is at least one.
    mirrors: Vec<Mirror>,
    /// The layout generation, or zero for a plain layout. A layout stays composite when only one of its
    /// mirrors is left.
    generation: u32,
}

impl Layout {
    pub fn plain(pool: Option<String>, ost: u32) -> Self {
        Self { mirrors: vec![Mirror { id: 1, pool, ost, is_stale: false }], generation: 0 }
    }

    pub fn mirrors(&self) -> &[Mirror] {
        &self.mirrors
    }

    pub fn generation(&self) -> u32 {
        self.generation
    }

    pub fn is_composite(&self) -> bool {
        self.generation > 0
    }

    pub fn has_stale_mirror(&self) -> bool {
        self.mirrors.iter().any(|mirror| mirror.is_stale)
    }

    pub fn extend(&mut self, pool: Option<String>, ost: u32) {
        let id = self.mirrors.last().map_or(1, |last| last.id + 1);
        self.mirrors.push(Mirror { id, pool, ost, is_stale: false });
        self.generation += 1;
    }

    /// Removes a mirror unless it is the only one, and returns whether it did.
    pub fn split(&mut self, id: u16) -> bool {
        if self.mirrors.len() == 1 || self.mirrors.iter().all(|mirror| mirror.id != id) {
            return false;
        }
        self.mirrors.retain(|mirror| mirror.id != id);
        self.generation += 1;
        true
    }

    /// Writes to the first current mirror. Returns whether that made other mirrors stale.
    pub fn write(&mut self) -> bool {
        let mut has_changed = false;
        for mirror in self.mirrors.iter_mut().filter(|mirror| !mirror.is_stale).skip(1) {
            mirror.is_stale = true;
            has_changed = true;
        }
        self.generation += u32::from(has_changed);
        has_changed
    }

    pub fn resync(&mut self) {
        for mirror in &mut self.mirrors {
            mirror.is_stale = false;
        }
        // Both the start and the end of a resync change the layout.
        self.generation += 2;
    }

    /// Returns `struct lov_user_md` or `struct lov_comp_md_v1`.
    pub fn to_bytes(&self, file: Fid, is_released: bool) -> Vec<u8> {
        const LOV_USER_MAGIC_COMP_V1: u32 = 0x0bd6_0bd0;
        const HEADER_BYTES: usize = 32;
        const ENTRY_BYTES: usize = 48;
        const LCM_FL_RDONLY: u16 = 1;
        const LCM_FL_WRITE_PENDING: u16 = 2;
        const LCME_FL_STALE: u32 = 0x1;
        const LCME_FL_INIT: u32 = 0x10;
        let parts: Vec<_> = self.mirrors.iter().map(|mirror| mirror.to_bytes(file, is_released)).collect();
        let body = parts.concat();
        if !self.is_composite() {
            return body;
        }
        let count = parts.len() as u16;
        let state = match count {
            1 => 0,
            _ if self.has_stale_mirror() => LCM_FL_WRITE_PENDING,
            _ => LCM_FL_RDONLY,
        };
        let mut offset = (HEADER_BYTES + ENTRY_BYTES * parts.len()) as u32;
        let total_bytes = offset + body.len() as u32;
        let mut out = [LOV_USER_MAGIC_COMP_V1, total_bytes, self.generation].map(u32::to_ne_bytes).concat();
        out.extend([state, count, count - 1].map(u16::to_ne_bytes).concat());
        out.resize(HEADER_BYTES, 0);
        for (mirror, part) in self.mirrors.iter().zip(&parts) {
            let flags = LCME_FL_INIT | if mirror.is_stale { LCME_FL_STALE } else { 0 };
            let mut entry = [mirror.component_id(), flags].map(u32::to_ne_bytes).concat();
            entry.extend([0, u64::MAX].map(u64::to_ne_bytes).concat());
            entry.extend([offset, part.len() as u32].map(u32::to_ne_bytes).concat());
            entry.resize(ENTRY_BYTES, 0);
            out.extend(entry);
            offset += part.len() as u32;
        }
        out.extend(body);
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares a layout with `trusted.lov` from Lustre 2.17.57, except for object ids and the generations of
    /// plain layouts, which Lustre erases in that attribute.
    #[track_caller]
    fn assert_real(name: &str, layout: &Layout) {
        let prefix = format!("{name} trusted.lov=0x");
        let mut lines = include_str!("../../tests/data/real/layouts.txt").lines();
        let hex = lines
            .find_map(|line| line.strip_prefix(&prefix))
            .unwrap_or_default()
            .replace("0100ffff", "01000000");
        let real: Vec<_> =
            (0..hex.len()).step_by(2).flat_map(|at| u8::from_str_radix(&hex[at..at + 2], 16)).collect();
        let [bytes, of_other_file] =
            [Fid::default(), Fid::new(u64::MAX, u32::MAX, 0)].map(|fid| layout.to_bytes(fid, false));
        assert_eq!(bytes.len(), real.len(), "{name}");
        for at in (0..bytes.len()).filter(|at| bytes[*at] == of_other_file[*at]) {
            assert_eq!(bytes[at], real[at], "{name}, byte {at}");
        }
    }

    #[test]
    fn layouts_match_the_real_ones() {
        assert_real("plain", &Layout::plain(None, 0));
        let mut layout = Layout::plain(Some("fast".to_owned()), 0);
        assert_real("pooled", &layout);
        layout.extend(Some("slow".to_owned()), 1);
        assert_real("mirrored", &layout);
        layout.write();
        assert_real("stale", &layout);
        layout.resync();
        assert_real("resynced", &layout);
    }
}
