//! Host names with and without a domain.

/// Returns the name without its domain: `oss1` for `oss1.site.example`.
pub fn short_name(name: &str) -> &str {
    name.split_once('.').map_or(name, |(short, _)| short)
}

/// Returns whether two names are equal, or one is the other with more of its domain. Ignores case, as DNS
/// does.
///
/// Do not use this for authorization: a short name matches the hosts of every domain.
pub fn is_same_host(one: &str, other: &str) -> bool {
    one.split('.').zip(other.split('.')).all(|(one, other)| one.eq_ignore_ascii_case(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_ends_at_the_first_dot() {
        assert_eq!(["oss1", "oss1.site.example", ""].map(short_name), ["oss1", "oss1", ""]);
    }

    #[test]
    fn names_match_label_by_label() {
        for (one, other, expected) in [
            ("oss1", "oss1", true),
            ("oss1", "OSS1", true),
            ("oss1", "oss1.site.example", true),
            ("oss1.site", "oss1.site.example", true),
            ("oss1", "oss10", false),
            ("oss1.a.example", "oss1.b.example", false),
            ("10.0.0.1", "10.0.0.2", false),
            ("", "oss1", false),
        ] {
            assert_eq!(is_same_host(one, other), expected, "{one} {other}");
            assert_eq!(is_same_host(other, one), expected, "{other} {one}");
        }
    }
}
