//! The values of the extended attributes that Lustre keeps for HSM.

/// The size of `struct lustre_som_attrs`: flags (u16), padding, size (u64) and blocks (u64), little-endian.
pub const SOM_BYTES: usize = 24;
/// `SOM_FL_STRICT`: the size is known to be correct.
const SOM_STRICT: u16 = 1;

/// Returns the size in `trusted.som`, if the MDT guarantees it.
pub fn strict_size(som: &[u8]) -> Option<u64> {
    let flags = u16::from_le_bytes(*som.first_chunk()?);
    let size = u64::from_le_bytes(*som.get(8..)?.first_chunk()?);
    if flags == SOM_STRICT { Some(size) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_strict_size_is_a_reference() {
        let som = |flags: u64| [flags, 3 << 20, 6144].map(u64::to_le_bytes).concat();
        assert_eq!(strict_size(&som(1)), Some(3 << 20));
        for unknown_stale_or_lazy in [0, 2, 4] {
            assert_eq!(strict_size(&som(unknown_stale_or_lazy)), None);
        }
        assert_eq!(strict_size(&som(1)[..15]), None);
    }
}
