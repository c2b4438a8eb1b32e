//! Parses and normalizes file system names, target names, NIDs and device serials.

use std::net::{IpAddr, Ipv4Addr};

use coordinatool_base::wwid::plain_wwid;
use coordinatool_ha_api::file_system::Role;

/// The highest index that `mkfs.lustre` accepts (`LOV_V1_INSANE_STRIPE_INDEX` in `lustre_user.h`).
pub const MAX_INDEX: u16 = 0xffdf;

/// Validates a file system name (`case 'L'` in `lustre/utils/mkfs_lustre.c`). Lustre allows a leading `-`,
/// but its tools would then read the target names as options.
///
/// # Errors
/// Returns the naming rule.
pub fn check_fsname(name: &str) -> Result<(), &'static str> {
    let has_valid_bytes = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if !(1..=8).contains(&name.len()) || !has_valid_bytes || name.starts_with('-') {
        return Err("a file system name must have 1 to 8 letters, digits, _ or -, and must not start with -");
    }
    Ok(())
}

/// Returns a target's name without the file system: `MGT`, `MDT0000`, `OST001f`.
pub fn short_name(role: Role, index: u16) -> String {
    match role {
        Role::Mgt => "MGT".to_owned(),
        Role::Mdt => format!("MDT{index:04x}"),
        Role::Ost => format!("OST{index:04x}"),
    }
}

/// Parses `scratch-OST001f` or `OST001f` into the optional file system name, the role and the index.
pub fn parse_target(name: &str) -> Option<(Option<&str>, Role, u16)> {
    let (system, short) = name.rsplit_once('-').map_or((None, name), |(system, short)| (Some(system), short));
    let (role, digits) = match short.split_at_checked(3)? {
        ("MGT", "") => return Some((system, Role::Mgt, 0)),
        ("MDT", digits) => (Role::Mdt, digits),
        ("OST", digits) => (Role::Ost, digits),
        _ => return None,
    };
    let is_index = digits.len() == 4 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let index = u16::from_str_radix(digits, 16).ok().filter(|index| is_index && *index <= MAX_INDEX)?;
    Some((system, role, index))
}

/// Normalizes a serial to the form that agents report. A WWN loses its prefix, also if a partition suffix
/// such as `-part1` follows.
pub fn plain_serial(text: &str) -> String {
    let (disk, partition) = text.split_at(text.find("-part").unwrap_or(text.len()));
    plain_wwid(disk).map_or_else(|| text.to_owned(), |wwid| wwid + partition)
}

/// Returns whether `text` is a NID in the format of `lctl list_nids` (`libcfs_netstrfns` in
/// `lnet/lnet/nidstrings.c`).
pub fn is_nid(text: &str) -> bool {
    let Some((address, network)) = text.split_once('@') else { return false };
    let is_number = is_digits(address) && address.parse::<u32>().is_ok();
    (is_network_of(network, &["tcp", "o2ib", "efa"]) && address.parse::<IpAddr>().is_ok())
        || (is_network_of(network, &["gip"]) && address.parse::<Ipv4Addr>().is_ok())
        || (is_network_of(network, &["gni", "kfi", "ptlf", "bxi3f"]) && is_number)
        || text == "0@lo"
}

/// Returns whether `network` is one of these types, followed by an optional number.
fn is_network_of(network: &str, types: &[&str]) -> bool {
    let mut numbers = types.iter().filter_map(|name| network.strip_prefix(name));
    numbers.any(|number| number.is_empty() || (is_digits(number) && number.parse::<u16>().is_ok()))
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether `nids` has `nid` in any spelling.
pub fn contains_nid<'a>(nids: impl IntoIterator<Item = &'a String>, nid: &str) -> bool {
    nids.into_iter().any(|other| is_same_nid(nid, other))
}

/// Returns whether two NIDs are the same address on the same network, regardless of spelling.
pub fn is_same_nid(one: &str, other: &str) -> bool {
    canonical_nid(one) == canonical_nid(other)
}

/// Normalizes a NID as Lustre prints it: `FD00:0::1@tcp0` becomes `fd00::1@tcp`. Text that is not a NID is
/// returned unchanged.
pub(crate) fn canonical_nid(nid: &str) -> String {
    let Some((address, network)) = nid.split_once('@') else { return nid.to_owned() };
    let address = match (address.parse::<IpAddr>(), address.parse::<u32>()) {
        (Ok(address), _) => address.to_string(),
        (_, Ok(number)) => number.to_string(),
        _ => address.to_owned(),
    };
    let kind = network.trim_end_matches(|c: char| c.is_ascii_digit());
    let number = network[kind.len()..].trim_start_matches('0');
    format!("{address}@{kind}{number}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_names_are_parsed() {
        for (name, expected) in [
            ("MGT", Some((None, Role::Mgt, 0))),
            ("my-fs-MDT000a", Some((Some("my-fs"), Role::Mdt, 10))),
            ("OST001F", Some((None, Role::Ost, 31))),
            ("OSTffdf", Some((None, Role::Ost, MAX_INDEX))),
            ("OSTffe0", None),
            ("OST+001", None),
            ("OST1", None),
            ("ost0001", None),
            ("MGT0000", None),
            ("fs:OST0001", None),
            ("OSü", None),
        ] {
            assert_eq!(parse_target(name), expected, "{name}");
        }
    }

    #[test]
    fn serials_are_normalized() {
        for (text, plain) in [
            ("35000C500A1B2C3D4", "5000c500a1b2c3d4"),
            ("wwn-0x5000c500a1b2c3d4-part2", "5000c500a1b2c3d4-part2"),
            ("LVM-H2Wz", "LVM-H2Wz"),
            ("0012E3", "0012E3"),
        ] {
            assert_eq!(plain_serial(text), plain);
        }
    }

    #[test]
    fn nids_are_compared_as_addresses() {
        for (one, other, expected) in [
            ("FD00:0::1@tcp", "fd00::1@tcp0", true),
            ("fd00:0000:0:0:0:0:0:00a1@o2ib01", "fd00::a1@o2ib1", true),
            ("017@kfi0", "17@kfi", true),
            ("3@bxi3f0", "3@bxi3f", true),
            ("fd00::1@tcp", "fd00::10@tcp", false),
            ("10.0.0.1@tcp10", "10.0.0.1@tcp1", false),
            ("10.0.0.1@tcp", "10.0.0.1@o2ib", false),
        ] {
            assert_eq!(is_same_nid(one, other), expected, "{one} {other}");
        }
    }

    #[test]
    fn nids_are_validated() {
        for nid in ["10.0.0.1@tcp", "10.0.0.1@o2ib12", "fd00::1@tcp1", "17@kfi", "3@bxi3f1", "0@lo"] {
            assert!(is_nid(nid), "{nid}");
        }
        for text in ["10.0.0.1", "10.0.0.300@tcp", "mds1@tcp", "1.1.1.1@ib", "1.1.1.1@tcp+1", "1@tcp", "@kfi"]
        {
            assert!(!is_nid(text), "{text}");
        }
    }
}
