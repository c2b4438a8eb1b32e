//! How Lustre spells file systems, targets and addresses, and how serials are spelt.

use std::net::{IpAddr, Ipv4Addr};

use super::Role;

/// The highest index that `mkfs.lustre` takes (`LOV_V1_INSANE_STRIPE_INDEX` in `lustre_user.h`).
pub const MAX_INDEX: u16 = 0xffdf;

/// Whether a text can name a file system (`case 'L'` in `lustre/utils/mkfs_lustre.c`). Lustre would take a `-` at the
/// beginning, but its programs would take the names of the targets for options.
///
/// # Errors
/// The rule.
pub fn check_fsname(name: &str) -> Result<(), &'static str> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    let is_name = (1..=8).contains(&name.len()) && name.bytes().all(fits) && !name.starts_with('-');
    is_name
        .then_some(())
        .ok_or("the name of a file system has 1 to 8 letters, digits, _ or -, and no - first")
}

/// `MGT`, `MDT0000`, `OST001f`.
pub fn short_name(role: Role, index: u16) -> String {
    match role {
        Role::Mgt => "MGT".to_owned(),
        Role::Mdt => format!("MDT{index:04x}"),
        Role::Ost => format!("OST{index:04x}"),
    }
}

/// Reads `scratch-OST001f` or `OST001f`: the file system if it is named, the role and the index.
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

/// A serial as agents tell it: a WWN without what the kernel, udev and `lsblk` put before it.
pub fn plain_serial(text: &str) -> String {
    let digits = ["naa.", "eui.", "wwn-0x", "0x"].iter().find_map(|prefix| text.strip_prefix(prefix));
    let is_wwn = |digits: &&str| {
        [16, 24, 32].contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    digits.filter(is_wwn).map_or_else(|| text.to_owned(), str::to_ascii_lowercase)
}

/// Whether a text is a NID as `lctl list_nids` prints one (`libcfs_netstrfns` in `lnet/lnet/nidstrings.c`).
pub fn is_nid(text: &str) -> bool {
    let Some((address, network)) = text.split_once('@') else { return false };
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let is_on = |kinds: &[&str]| {
        let mut numbers = kinds.iter().filter_map(|kind| network.strip_prefix(kind));
        numbers.any(|number| number.is_empty() || (is_digits(number) && number.parse::<u16>().is_ok()))
    };
    (is_on(&["tcp", "o2ib", "efa"]) && address.parse::<IpAddr>().is_ok())
        || (is_on(&["gip"]) && address.parse::<Ipv4Addr>().is_ok())
        || (is_on(&["gni", "kfi", "ptlf", "bxi3f"]) && is_digits(address) && address.parse::<u32>().is_ok())
        || text == "0@lo"
}

/// Whether two NIDs are one: Lustre prints the network `tcp0` as `tcp`.
pub fn is_same_nid(one: &str, other: &str) -> bool {
    fn plain(nid: &str) -> &str {
        nid.strip_suffix('0').filter(|rest| rest.ends_with(char::is_alphabetic)).unwrap_or(nid)
    }
    plain(one) == plain(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets() {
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
    fn nids() {
        for nid in ["10.0.0.1@tcp", "10.0.0.1@o2ib12", "fd00::1@tcp1", "17@kfi", "3@bxi3f1", "0@lo"] {
            assert!(is_nid(nid), "{nid}");
        }
        for text in ["10.0.0.1", "10.0.0.300@tcp", "mds1@tcp", "1.1.1.1@ib", "1.1.1.1@tcp+1", "1@tcp", "@kfi"]
        {
            assert!(!is_nid(text), "{text}");
        }
    }
}
