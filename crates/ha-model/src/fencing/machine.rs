//! Verifies that a fence device controls the right machine, by comparing the BMC's UUID with the UUID that
//! the host's agent reports.

/// Returns whether two UUIDs identify the same machine, or `None` if either is malformed, all zeros or all
/// ones.
///
/// A UUID can appear in several byte orders: as in RFC 4122; with the first three fields little-endian
/// (SMBIOS 2.6, used by many BMCs and by `/sys/class/dmi/id/product_uuid` on some machines); or fully
/// reversed (IPMI 2.0, 20.8). Firmware and tools disagree, so every order is tried. A false match is about as
/// unlikely as a collision of two random UUIDs.
pub fn same_machine(one: &str, other: &str) -> Option<bool> {
    let one = bytes(one)?;
    let other = bytes(other)?;

    Some([one, swapped(one), reversed(one), swapped(reversed(one)), reversed(swapped(one))].contains(&other))
}

/// Extracts the system GUID from the output of `ipmitool mc guid`, in lower case.
pub fn guid_of_ipmitool(output: &str) -> Option<String> {
    let line = output.lines().find_map(|line| line.trim_start().strip_prefix("System GUID"))?;
    let guid = line.trim_start().strip_prefix(':')?.trim().to_ascii_lowercase();
    bytes(&guid).map(|_| guid)
}

fn reversed(uuid: [u8; 16]) -> [u8; 16] {
    u128::from_be_bytes(uuid).to_le_bytes()
}

/// Reverses the byte order within each of the first three fields of a UUID.
fn swapped(uuid: [u8; 16]) -> [u8; 16] {
    const ORDER: [usize; 16] = [3, 2, 1, 0, 5, 4, 7, 6, 8, 9, 10, 11, 12, 13, 14, 15];
    ORDER.map(|index| uuid[index])
}

fn bytes(text: &str) -> Option<[u8; 16]> {
    let digits = text.trim().trim_start_matches('{').trim_end_matches('}').replace('-', "");
    let is_hex = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let uuid = u128::from_str_radix(&digits, 16).ok()?;
    if !is_hex || uuid == 0 || uuid == u128::MAX {
        return None;
    }
    Some(uuid.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";

    #[test]
    fn same_uuid_matches_in_any_byte_order() {
        for same in [
            UUID,
            "00112233-4455-6677-8899-AABBCCDDEEFF",
            "{00112233445566778899aabbccddeeff}",
            "33221100-5544-7766-8899-aabbccddeeff",
            "ffeeddcc-bbaa-9988-7766-554433221100",
            "ccddeeff-aabb-8899-7766-554433221100",
            "ffeeddcc-bbaa-9988-6677-445500112233",
            " 00112233-4455-6677-8899-aabbccddeeff\n",
        ] {
            assert_eq!(same_machine(UUID, same), Some(true), "{same}");
            assert_eq!(same_machine(same, UUID), Some(true), "{same}");
        }
    }

    #[test]
    fn different_uuids_do_not_match() {
        for other in ["00112233-4455-6677-8899-aabbccddeefe", "11002233-4455-6677-8899-aabbccddeeff"] {
            assert_eq!(same_machine(UUID, other), Some(false), "{other}");
        }
    }

    #[test]
    fn invalid_and_placeholder_uuids_are_not_compared() {
        for none in [
            "",
            "Not Settable",
            "00000000-0000-0000-0000-000000000000",
            "ffffffff-ffff-ffff-ffff-ffffffffffff",
            "00112233-4455-6677-8899-aabbccddeef",
            "+0112233-4455-6677-8899-aabbccddeeff",
            "é0112233-4455-6677-8899-aabbccddeef",
        ] {
            assert_eq!(same_machine(UUID, none), None, "{none}");
            assert_eq!(same_machine(none, UUID), None, "{none}");
        }
    }

    #[test]
    fn guid_is_parsed_from_ipmitool_output() {
        // Output of ipmitool 1.8.18 and 1.8.19.
        for (output, guid) in [
            (
                "System GUID  : 31303043-534D-2500-90d8-7a1600000000\nTimestamp    : 03/09/1996 11:02:11\n",
                Some("31303043-534d-2500-90d8-7a1600000000"),
            ),
            (
                "System GUID   : 00112233-4455-6677-8899-aabbccddeeff\nGUID Encoding : SMBIOS\n",
                Some("00112233-4455-6677-8899-aabbccddeeff"),
            ),
            ("System GUID   : 00000000-0000-0000-0000-000000000000\n", None),
            ("Get GUID command failed", None),
            ("System GUID", None),
            ("", None),
        ] {
            assert_eq!(guid_of_ipmitool(output).as_deref(), guid, "{output}");
        }
    }
}
