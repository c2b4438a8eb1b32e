//! The values of the extended attributes that Lustre keeps for HSM.

use std::ops::Range;

use crate::abi::{HS_RELEASED, LOV_MAGIC_COMP_V1, LOV_MAGIC_V1, LOV_MAGIC_V3, LOV_PATTERN_F_RELEASED};

/// The size of `struct lustre_som_attrs`: flags (u16), padding, size (u64) and blocks (u64), little-endian.
pub const SOM_BYTES: usize = 24;
/// `SOM_FL_STRICT`: the size is known to be correct.
const SOM_STRICT: u16 = 1;
/// The size of `struct hsm_attrs`: unused flags (u32), the HSM flags (u32), the archive id (u64) and the data version
/// (u64), little-endian.
pub const HSM_BYTES: usize = 24;
/// The position of this field in `struct lov_user_md`.
const LMM_STRIPE_OFFSET: Range<usize> = 30..32;
/// The position of the components' entries in `struct lov_comp_md_v1`.
const LCM_ENTRIES: usize = 32;
/// The position of this field in such an entry.
const LCME_OFFSET: usize = 24;

/// The archived version in `trusted.hsm`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArchivedVersion {
    /// The data version that the file had at its last archive or restore.
    pub version: u64,
    /// Whether the file has the flag `released`.
    pub is_released: bool,
}

/// Parses `trusted.hsm`.
pub fn archived_version(hsm: &[u8]) -> Option<ArchivedVersion> {
    let flags = u32::from_le_bytes(*hsm.get(4..)?.first_chunk()?);
    let version = u64::from_le_bytes(*hsm.get(16..)?.first_chunk()?);
    Some(ArchivedVersion { version, is_released: flags & HS_RELEASED != 0 })
}

/// Returns the size in `trusted.som`, if the MDT guarantees it.
pub fn strict_size(som: &[u8]) -> Option<u64> {
    let flags = u16::from_le_bytes(*som.first_chunk()?);
    let size = u64::from_le_bytes(*som.get(8..)?.first_chunk()?);
    if flags == SOM_STRICT { Some(size) } else { None }
}

/// Returns whether two more swaps of a layout (`trusted.lov`) can overflow its generation.
///
/// A swap gives both files the higher generation plus one, of which a plain layout keeps 16 bits (`mdd_swap_layouts`). A
/// client ignores a layout with a lower generation than its own (`lov_conf_set`, LU-15300), so it can no longer use the
/// file. Lustre 2.15.8 stores 65535 for each plain file whose creation a client replays after a crash of the MDT
/// (`lov_fix_ea_for_replay`). `getxattr` hides the generation, so get the layout with `IOC_MDC_GETFILEINFO`.
pub fn layout_generation_would_wrap(lov: &[u8]) -> bool {
    layout_generation(lov).is_some_and(|generation| generation > u32::from(u16::MAX - 2))
}

fn layout_generation(lov: &[u8]) -> Option<u32> {
    const LMM_LAYOUT_GEN: usize = 30;
    const LCM_LAYOUT_GEN: usize = 8;
    match word_at(lov, 0)? {
        LOV_MAGIC_V1 | LOV_MAGIC_V3 => {
            Some(u16::from_le_bytes(*lov.get(LMM_LAYOUT_GEN..)?.first_chunk()?).into())
        }
        LOV_MAGIC_COMP_V1 => word_at(lov, LCM_LAYOUT_GEN),
        _ => None,
    }
}

fn word_at(lov: &[u8], position: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*lov.get(position..)?.first_chunk()?))
}

/// Returns whether a layout is that of a released file, which has no objects. A release marks every component
/// (`mdt_hsm_set_released`), so the first one decides.
pub fn is_released_layout(lov: &[u8]) -> bool {
    const LMM_PATTERN: usize = 4;

    let component = match word_at(lov, 0) {
        Some(LOV_MAGIC_V1 | LOV_MAGIC_V3) => Some(0),
        Some(LOV_MAGIC_COMP_V1) => word_at(lov, LCM_ENTRIES + LCME_OFFSET),
        _ => None,
    };
    let pattern = component.and_then(|offset| word_at(lov, offset as usize + LMM_PATTERN));
    pattern.is_some_and(|pattern| pattern & LOV_PATTERN_F_RELEASED != 0)
}

/// Prepares a layout that was read from `lustre.lov` for a new file, so that Lustre chooses its OSTs.
///
/// Where a component has objects, `lmm_stripe_offset` holds a generation (`lod_gen_component_ea`). Lustre 2.15 takes that
/// number for the index of the first OST, and rejects it unless the component's pool has such an OST (`lod_verify_v1v3`). Its
/// client corrects only plain layouts (`ll_adjust_lum`).
///
/// Returns `None` for truncated or unknown bytes. Lustre would silently ignore an empty value, and answer the others with
/// ERANGE (`ll_setstripe_ea`), which also means that the MDT has no OST yet.
pub fn layout_for_new_file(lov: &[u8]) -> Option<Vec<u8>> {
    /// Lustre never stores this, but a copytool may ask for its OSTs with it.
    const LOV_USER_MAGIC_SPECIFIC: u32 = 0x0bd5_0bd0;
    const LCM_SIZE: usize = 4;
    const LCM_ENTRY_COUNT: usize = 14;
    const ENTRY_BYTES: usize = 48;
    const LCME_FLAGS: usize = 4;
    const LCME_FL_INIT: u32 = 0x10;

    let magic = word_at(lov, 0)?;
    let needed_bytes = match magic {
        LOV_MAGIC_V1 => 32,
        LOV_MAGIC_V3 | LOV_USER_MAGIC_SPECIFIC => 48,
        LOV_MAGIC_COMP_V1 => LCM_ENTRIES.max(word_at(lov, LCM_SIZE)? as usize),
        _ => return None,
    };
    if lov.len() < needed_bytes {
        return None;
    }

    let mut layout = lov.to_vec();
    if magic == LOV_MAGIC_COMP_V1 {
        let entry_count = u16::from_le_bytes(*lov.get(LCM_ENTRY_COUNT..)?.first_chunk()?);
        for entry in (0..usize::from(entry_count)).map(|index| LCM_ENTRIES + index * ENTRY_BYTES) {
            let component = layout.get_mut(word_at(lov, entry + LCME_OFFSET)? as usize..)?;
            let stripe_offset = component.get_mut(LMM_STRIPE_OFFSET)?;
            if word_at(lov, entry + LCME_FLAGS)? & LCME_FL_INIT != 0 {
                stripe_offset.fill(0xff);
            }
        }
    }
    Some(layout)
}

/// Returns a `struct lov_user_md_v1` that leaves the stripe size, the stripe count and the OSTs to Lustre.
pub fn default_plain_layout() -> [u8; 32] {
    let mut layout = [0; 32];
    layout[..size_of::<u32>()].copy_from_slice(&LOV_MAGIC_V1.to_ne_bytes());
    layout[LMM_STRIPE_OFFSET].fill(0xff);
    layout
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the first two components have objects.
    #[test]
    fn generations_do_not_select_osts_but_a_users_choice_does() {
        let with_offsets = |offsets: [u16; 3]| {
            let mut layout = include_bytes!("../../../fuzz/corpus/file_layout/progressive").to_vec();
            for (start, offset) in [176, 232, 312].into_iter().zip(offsets) {
                layout[start..][LMM_STRIPE_OFFSET].copy_from_slice(&offset.to_le_bytes());
            }
            layout
        };
        let stored = with_offsets([0, 3, 7]);
        assert_eq!(layout_for_new_file(&stored), Some(with_offsets([u16::MAX, u16::MAX, 7])));
    }

    #[test]
    fn only_a_whole_layout_is_used_for_a_new_file() {
        let mirrored = include_bytes!("../../../fuzz/corpus/file_layout/mirrored");
        for layout in [&mirrored[..], &default_plain_layout()] {
            assert_eq!(layout_for_new_file(layout).as_deref(), Some(layout));
            for length in 0..layout.len() {
                assert_eq!(layout_for_new_file(&layout[..length]), None, "{length} bytes");
            }
        }
        assert_eq!(layout_for_new_file(&[7; 200]), None);
    }

    /// A new mirror makes a plain layout composite and keeps its generation. A migration can make it plain again.
    #[test]
    fn the_generation_of_a_composite_layout_must_also_fit_a_plain_one() {
        for (generation, would_wrap) in [(7, false), (0xfffd, false), (0xfffe, true), (0x1_0001, true)] {
            let lov = [LOV_MAGIC_COMP_V1, 32, generation].map(u32::to_le_bytes).concat();
            assert_eq!(layout_generation_would_wrap(&lov), would_wrap, "{generation}");
        }
        assert!(!layout_generation_would_wrap(&[]));
    }

    #[test]
    fn the_pattern_of_the_first_component_shows_a_release() {
        let mirrored = include_bytes!("../../../fuzz/corpus/file_layout/mirrored").to_vec();
        for (mut lov, component) in [(default_plain_layout().to_vec(), 0), (mirrored, 128)] {
            assert!(!is_released_layout(&lov));
            lov[component + 7] |= 0x80;
            assert!(is_released_layout(&lov) && !is_released_layout(&lov[..component + 7]));
        }
    }

    #[test]
    fn only_a_strict_size_is_a_reference() {
        let som = |flags: u64| [flags, 3 << 20, 6144].map(u64::to_le_bytes).concat();
        assert_eq!(strict_size(&som(1)), Some(3 << 20));
        for unknown_stale_or_lazy in [0, 2, 4] {
            assert_eq!(strict_size(&som(unknown_stale_or_lazy)), None);
        }
        assert_eq!(strict_size(&som(1)[..15]), None);
    }

    /// The values are from Lustre 2.17.57, before and after a release.
    #[test]
    fn the_archived_version_is_parsed() {
        let value = |flags| [0, 0, 0, 0, flags, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0x4d, 0, 0, 0, 2, 0, 0, 0];
        for (flags, is_released) in [(0x09, false), (0x0d, true)] {
            let expected = ArchivedVersion { version: 0x2_0000_004d, is_released };
            assert_eq!(archived_version(&value(flags)), Some(expected));
        }
        assert_eq!(archived_version(&value(0x0d)[..23]), None);
    }
}
