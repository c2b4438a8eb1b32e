//! Parses the hints in a request's data, such as `tag=n0,grouping=7`, and applies host mappings.

use std::ops::Range;

pub(crate) use coordinatool_hsm_protocol::action::without_nuls;

use crate::config::{HostChoice, HostMapping};

/// Computes the djb2 hash like the C coordinatool 0.4: with signed characters and 64 bits.
pub(super) fn djb2(bytes: &[u8]) -> u64 {
    bytes.iter().fold(5381u64, |hash, &byte| hash.wrapping_mul(33).wrapping_add(i64::from(byte as i8) as u64))
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

/// Returns the offset at which `tag` occurs in `data` as a whole word. A tag that ends in `=` may be followed
/// by any value. The C coordinatool 0.4 accepts any substring, so there `tag=n0` also matches `xtag=n0`.
pub(crate) fn find_tag(data: &[u8], tag: &[u8]) -> Option<usize> {
    if tag.is_empty() {
        return None;
    }
    memchr::memmem::find_iter(data, tag).find(|&at| {
        let left = at == 0 || !is_word(data[at - 1]);
        let right = tag.ends_with(b"=") || data.get(at + tag.len()).is_none_or(|&byte| !is_word(byte));
        left && right
    })
}

/// Returns the value of the hint `prefix`, such as `cr=`. The hint must be at the start of the data or follow
/// a comma, and its value extends to the next comma.
pub(crate) fn hint_value<'a>(data: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let at = memchr::memmem::find_iter(data, prefix).find(|&at| at == 0 || data[at - 1] == b',')?;
    let value = &data[at + prefix.len()..];
    Some(&value[..memchr::memchr(b',', value).unwrap_or(value.len())])
}

/// Returns the name of the reporting file, which is a hint value of 1 to 64 characters from `[A-Za-z0-9_-]`.
/// Returns `None` if the data is `truncated` and the value may be incomplete.
pub(crate) fn report_name<'a>(data: &'a [u8], prefix: &str, truncated: bool) -> Option<&'a str> {
    let text = without_nuls(data);
    let value = hint_value(text, prefix.as_bytes())?;
    if truncated && value.as_ptr_range().end == text.as_ptr_range().end {
        return None;
    }
    if value.is_empty() || value.len() > 64 || !value.iter().all(|&byte| is_word(byte)) {
        return None;
    }
    std::str::from_utf8(value).ok()
}

/// The result of applying the host mappings to the data of an archive request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MappedHosts {
    /// No mapping matches.
    No,
    /// Any host of the mapping with this index may run the request.
    Any(usize),
    /// One host of one mapping must run the request. `rewritten` is the data for the mover, if it was
    /// rewritten.
    Host { mapping: usize, host: usize, rewritten: Option<Box<[u8]>> },
}

/// Returns the hosts that may run an ARCHIVE with this data. If the tags of several mappings occur in the
/// data, the last of these mappings applies.
///
/// `truncated` means that only the start of the data is known.
///
/// The result is one host, any host of a mapping, or `No` if no mapping applies. Mappings and hosts are given
/// by their indexes. If the mapping replaces the tag's value by its hash, the result also has the rewritten
/// data.
pub(crate) fn map_hosts(mappings: &[HostMapping], data: &[u8], truncated: bool) -> MappedHosts {
    let text = without_nuls(data);
    for (index, mapping) in mappings.iter().enumerate().rev() {
        if mapping.hosts.is_empty() {
            continue;
        }
        let Some(tag_start) = find_tag(text, mapping.tag.as_bytes()) else { continue };

        let modulus = match mapping.choice {
            HostChoice::Any if mapping.hosts.len() == 1 => {
                return MappedHosts::Host { mapping: index, host: 0, rewritten: None };
            }
            HostChoice::Any => return MappedHosts::Any(index),
            HostChoice::Hash { modulus } => modulus,
        };

        // The value follows the tag, and extends to the next comma.
        let start = tag_start + mapping.tag.len();
        let end = memchr::memchr(b',', &text[start..]).map_or(text.len(), |len| start + len);
        // The value may be incomplete, and its hash would then select the wrong host.
        if truncated && end == text.len() {
            return MappedHosts::Any(index);
        }

        let (hash, rewritten) = hash_value(data, start..end, modulus);
        let host = (hash % mapping.hosts.len() as u64) as usize;
        return MappedHosts::Host { mapping: index, host, rewritten };
    }
    MappedHosts::No
}

/// Hashes the bytes of `data` in the range `value`. With a modulus, they are first replaced by their hash
/// modulo that number, and the rewritten data is returned too.
fn hash_value(data: &[u8], value: Range<usize>, modulus: Option<u64>) -> (u64, Option<Box<[u8]>>) {
    let hash = djb2(&data[value.clone()]);
    let Some(modulus @ 1..) = modulus else { return (hash, None) };

    let replacement = (hash % modulus).to_string();
    let rewritten = [&data[..value.start], replacement.as_bytes(), &data[value.end..]].concat();
    (djb2(replacement.as_bytes()), Some(rewritten.into_boxed_slice()))
}

/// Returns whether `data` contains `hint`, which is a whole hint or a name that ends in `=`.
pub(crate) fn has_hint(data: &[u8], hint: &str) -> bool {
    find_tag(without_nuls(data), hint.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn djb2_matches_the_c_version() {
        let hosts = [("test0", 0, "7", 1), ("test1", 1, "8", 2), ("test2", 2, "9", 0)];
        for (value, direct, reduced, host) in hosts {
            assert_eq!(djb2(value.as_bytes()) % 3, direct);
            assert_eq!((djb2(value.as_bytes()) % 10).to_string(), reduced);
            assert_eq!(djb2(reduced.as_bytes()) % 3, host);
        }
        assert_eq!(djb2(b""), 5381);
        // Characters are signed in C: 0xff adds -1.
        assert_eq!(djb2(b"\xff"), 5381 * 33 - 1);
    }

    /// The C coordinatool uses `strstr`, so it maps `xtag=n0` to the host of `tag=n0` and matches `t1` in
    /// `t10`.
    #[test]
    fn tags_match_whole_hints() {
        let cases = [
            ("tag=n0", "tag=n0", Some(0)),
            ("xtag=n0", "tag=n0", None),
            ("xtag=n0,tag=n0", "tag=n0", Some(8)),
            ("tag=n01", "tag=n0", None),
            ("t10", "t1", None),
            ("t1", "t1", Some(0)),
            ("a,t1,b", "t1", Some(2)),
            ("tag=n0", "n0", Some(4)),
            ("a;grouping=test0", "grouping=", Some(2)),
            ("my-grouping=x", "grouping=", None),
            ("", "x", None),
            ("x", "", None),
        ];
        for (data, tag, want) in cases {
            assert_eq!(find_tag(data.as_bytes(), tag.as_bytes()), want, "{tag} in {data}");
        }
    }

    #[test]
    fn reporting_names() {
        let cases: [(&[u8], Option<&str>); 9] = [
            (b"cr=job1", Some("job1")),
            (b"tag=n0,cr=job1", Some("job1")),
            (b"cr=job1,tag=n0", Some("job1")),
            (b"cr=job1\0", Some("job1")),
            (b"xcr=job1", None),
            (b"xcr=no,cr=yes", Some("yes")),
            (b"cr=", None),
            (b"cr=../x", None),
            (b"cr=a.b", None),
        ];
        for (data, want) in cases {
            assert_eq!(report_name(data, "cr=", false), want, "{data:?}");
        }
        let long = format!("cr={}", "a".repeat(64));
        assert_eq!(report_name(long.as_bytes(), "cr=", false).map(str::len), Some(64));
        assert_eq!(report_name(format!("{long}a").as_bytes(), "cr=", false), None);
    }

    fn mapping(tag: &str, hosts: &[&str], choice: HostChoice) -> HostMapping {
        HostMapping { tag: tag.into(), hosts: hosts.iter().map(|&host| host.into()).collect(), choice }
    }

    #[test]
    fn the_last_mapping_wins_and_hashes_the_original_value() {
        let mappings = [
            mapping("tag=n0", &["m0"], HostChoice::Any),
            mapping("tag=n0", &["m1", "m2"], HostChoice::Any),
            mapping("grouping=", &["a0", "a1", "a2"], HostChoice::Hash { modulus: Some(10) }),
            mapping("g2=", &["a0", "a1", "a2"], HostChoice::Hash { modulus: None }),
            mapping("tag=none", &[], HostChoice::Any),
        ];
        assert_eq!(map_hosts(&mappings, b"tag=n0", false), MappedHosts::Any(1));
        assert_eq!(map_hosts(&mappings, b"tag=none", false), MappedHosts::No);
        assert_eq!(
            map_hosts(&mappings, b"a,grouping=test0,b", false),
            MappedHosts::Host { mapping: 2, host: 1, rewritten: Some((*b"a,grouping=7,b").into()) }
        );
        // Robinhood's trailing NUL must not change the hash, as it does in the C coordinatool.
        assert_eq!(
            map_hosts(&mappings, b"grouping=test1\0", false),
            MappedHosts::Host { mapping: 2, host: 2, rewritten: Some((*b"grouping=8\0").into()) }
        );
        assert_eq!(
            map_hosts(&mappings, b"g2=test2", false),
            MappedHosts::Host { mapping: 3, host: 2, rewritten: None }
        );
        assert_eq!(map_hosts(&mappings, b"g2=te", true), MappedHosts::Any(3));
        assert_eq!(
            map_hosts(&mappings, b"g2=test2,x", true),
            MappedHosts::Host { mapping: 3, host: 2, rewritten: None }
        );
    }
}
