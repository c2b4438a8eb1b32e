//! Compares the names of Lustre parameters. A name is a path with dots instead of slashes, and each part may
//! be a `glob(3)` pattern.

use glob::Pattern;

/// Parameters that are set for all MDTs together and copied to `llite`.
pub const SQUASH_PARAMETERS: [&str; 2] = ["root_squash", "nosquash_nids"];

/// Returns the narrower form of `name` that matches only some of the devices that need the setting. For block
/// quota, this form matches only the OSTs, and for root squash only the MDTs. Administrators and earlier
/// versions of this program have made settings with the narrower name. A setting with the full name replaces
/// them.
pub fn partial_name(name: &str) -> Option<String> {
    match name.split('.').collect::<Vec<_>>()[..] {
        // On an OST, `quota_slave` is a link to `quota_slave_dt`.
        [subsystem, devices, "quota_slave_dt", leaf] => {
            let osts = match devices.strip_suffix('*') {
                _ if devices.contains("-OST") => devices.to_owned(),
                Some(prefix) if prefix.is_empty() || prefix.ends_with('-') => format!("{prefix}OST*"),
                _ => return None,
            };
            Some(format!("{subsystem}.{osts}.quota_slave.{leaf}"))
        }
        ["*", devices, leaf] if SQUASH_PARAMETERS.contains(&leaf) => Some(format!("mdt.{devices}.{leaf}")),
        _ => None,
    }
}

/// Returns whether `pattern` matches every parameter that `name` matches.
pub fn covers(pattern: &str, name: &str) -> bool {
    let is_of_osts = name.split('.').nth(1).is_some_and(|devices| devices.contains("-OST"));
    all_parts(pattern, name, matches)
        || (is_of_osts && partial_name(name).is_some_and(|linked| all_parts(pattern, &linked, matches)))
}

/// Returns whether some parameter may match both names. For two patterns, only their literal prefixes and
/// suffixes are compared.
pub fn overlap(one: &str, other: &str) -> bool {
    patterns_overlap(one, other)
        || partial_name(one).is_some_and(|partial| patterns_overlap(&partial, other))
        || partial_name(other).is_some_and(|partial| patterns_overlap(&partial, one))
}

fn patterns_overlap(one: &str, other: &str) -> bool {
    all_parts(one, other, |one, other| match (literal_ends(one), literal_ends(other)) {
        (Some((prefix, suffix)), Some((other_prefix, other_suffix))) => {
            (prefix.starts_with(other_prefix) || other_prefix.starts_with(prefix))
                && (suffix.ends_with(other_suffix) || other_suffix.ends_with(suffix))
        }
        _ => matches(one, other) || matches(other, one),
    })
}

/// Returns the text before the first wildcard and the text after the last wildcard. Returns `None` if there
/// is no wildcard.
fn literal_ends(part: &str) -> Option<(&str, &str)> {
    Some((&part[..part.find(['*', '?', '['])?], &part[part.rfind(['*', '?', ']'])? + 1..]))
}

fn all_parts(one: &str, other: &str, agree: impl Fn(&str, &str) -> bool) -> bool {
    // Compare from the end, where most names differ.
    one.split('.').count() == other.split('.').count()
        && one.rsplit('.').zip(other.rsplit('.')).all(|(a, b)| agree(a, b))
}

fn matches(pattern: &str, part: &str) -> bool {
    pattern == part
        || (pattern.contains(['*', '?', '['])
            && Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(part)))
}
