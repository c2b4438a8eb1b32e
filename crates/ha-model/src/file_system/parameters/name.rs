//! Parameter names. A name is a path with dots instead of slashes, such as
//! `osc.scratch-OST0003-osc-ffff8881205a3800.max_dirty_mb`, and each part may be a `glob(3)` pattern
//! (`jt_clean_path` in `lustre/utils/lustre_param.c`). Brace patterns are not supported here.

use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_ha_api::file_system::parameter_patterns::{SQUASH_PARAMETERS, overlap};
use glob::Pattern;

use super::catalog::CATALOG;
use super::conf_param;

/// The MGS identifies a setting by a marker of at most this length (`cm_comment` in `struct cfg_marker`).
pub(super) const MAX_NAME_BYTES: usize = 63;

/// Subsystems that have one directory per target or mount. The name of each directory starts with the name of
/// the file system.
const WITH_DEVICES: [&str; 11] =
    ["llite", "lmv", "lod", "lov", "mdc", "mdd", "mdt", "obdfilter", "osc", "osp", "qmt"];

/// A parameter file whose name contains one of these strings is not a setting. It prints a list of requests,
/// clients, files or keys.
const DUMP_NAME_PARTS: [&str; 15] = [
    "actions",
    "active_requests",
    "agents",
    "changelog_users",
    "clients",
    "dump",
    "gss",
    "hist_",
    "histogram",
    "import",
    "info",
    "key",
    "sepol",
    "srpc",
    "stats",
];

/// Expands a user-entered name to the full name for one file system: `max_dirty_mb` and `osc.max_dirty_mb`
/// become `osc.scratch-*.max_dirty_mb`. A name with devices is unchanged, and a `conf_param` name is
/// translated.
///
/// # Errors
/// Fails if the name is malformed or ambiguous, or belongs to another file system.
pub fn resolve(entered: &str, system: &str) -> Result<String, String> {
    if entered.len() > 2 * MAX_NAME_BYTES || !entered.split('.').all(is_valid_part) {
        let shown: String = entered.chars().take(MAX_NAME_BYTES).collect();
        return Err(format!(
            "{shown:?} is not a valid parameter name; use dot-separated parts of letters, digits, `_`, `-` \
             and wildcards"
        ));
    }

    // A name of the catalog may be abbreviated to its last parts.
    let suffix = format!(".{entered}");
    let candidates: Vec<&str> =
        CATALOG.iter().map(|entry| entry.name).filter(|short| short.ends_with(&suffix)).collect();
    let name = match candidates[..] {
        _ if CATALOG.iter().any(|entry| entry.name == entered) => with_devices(entered, system),
        [] => conf_param::translate(entered, system).unwrap_or_else(|| with_devices(entered, system)),
        [short] => with_devices(short, system),
        _ => return Err(format!("`{entered}` is ambiguous; use `{}`", candidates.join("` or `"))),
    };

    if concerns(&name, system) { Ok(name) } else { Err(format!("`{name}` is not a parameter of {system}")) }
}

fn is_valid_part(part: &str) -> bool {
    is_pattern(part) && !part.starts_with('-') && Pattern::new(part).is_ok()
}

/// Returns the error message for an unknown parameter, with a suggestion.
pub(super) fn unknown(name: &str) -> String {
    let suggestion = did_you_mean(last_part(name), CATALOG.iter().map(|entry| last_part(entry.name)));
    format!(
        "unknown parameter `{name}`: it is not in the built-in catalog, and no server reports \
         it{suggestion}"
    )
}

fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or_default()
}

/// Expands a short parameter name by inserting the pattern for the devices of a file system. For example,
/// `osc.max_dirty_mb` becomes `osc.scratch-*.max_dirty_mb`.
pub(super) fn with_devices(short: &str, system: &str) -> String {
    let Some((subsystem, rest)) = short.split_once('.') else { return short.to_owned() };
    let second = rest.split_once('.').map_or("", |(second, _)| second);
    if second.contains(['-', '*', '?', '[']) || ["OSS", "MDS", "namespaces", "services"].contains(&second) {
        return short.to_owned();
    }
    match (subsystem, rest) {
        ("quota", "mdt") => format!("osd-*.{system}-MDT*.quota_slave.enabled"),
        // MDTs enforce block quota too, for Data-on-MDT (`qsd_init` in `lustre/quota/qsd_lib.c`).
        ("quota", "ost") => format!("osd-*.{system}-*.quota_slave_dt.enabled"),
        // On clients, the root squash parameters are under `llite`. Clients older than 2.15.2 ignore a
        // setting that begins with `mdt` (LU-15625).
        ("mdt", leaf) if SQUASH_PARAMETERS.contains(&leaf) => format!("*.{system}-*.{leaf}"),
        ("ost", _) if !second.is_empty() => format!("ost.OSS.{rest}"),
        ("mds", _) => format!("mds.MDS.{rest}"),
        ("ldlm", _) => format!("ldlm.namespaces.{system}-*.{rest}"),
        ("osd", _) => format!("osd-*.{system}-*.{rest}"),
        _ if has_devices(subsystem) => format!("{subsystem}.{system}-*.{rest}"),
        _ => short.to_owned(),
    }
}

/// Returns whether a name sets root squash on MDTs only.
pub(super) fn is_squash_of_mdts(name: &str) -> bool {
    matches!(name.split('.').collect::<Vec<_>>()[..], ["mdt", _, leaf] if SQUASH_PARAMETERS.contains(&leaf))
}

fn has_devices(subsystem: &str) -> bool {
    WITH_DEVICES.contains(&subsystem) || subsystem.starts_with("osd-")
}

/// Returns the name of the same parameter for all devices of a file system.
pub(super) fn for_all(name: &str, system: &str) -> String {
    match name.splitn(3, '.').collect::<Vec<_>>()[..] {
        [subsystem, _, rest] if has_devices(subsystem) || subsystem == "*" => {
            format!("{subsystem}.{system}-*.{rest}")
        }
        _ => name.to_owned(),
    }
}

/// Returns whether a name matches any parameter of a file system or its servers.
pub(super) fn concerns(name: &str, system: &str) -> bool {
    overlap(name, &for_all(name, system))
}

/// Returns whether a parameter may be queried on the servers. Even a user with read-only access can request
/// any name. So the last part of the name must have no wildcards, and the parameter must be in a directory
/// that holds settings. These rules exclude the files of Kerberos, shared keys, nodemaps and exports.
pub(super) fn is_readable(name: &str) -> bool {
    let leaf = match name.split('.').collect::<Vec<_>>()[..] {
        [leaf] => leaf,
        ["ost", "OSS" | "*", service, leaf] | ["mds", "MDS" | "*", service, leaf] if is_pattern(service) => {
            leaf
        }
        [subsystem, device, leaf]
        | [subsystem, device, "hsm" | "quota_slave" | "quota_slave_dt" | "quota_slave_md", leaf]
            if (has_devices(subsystem) || subsystem == "*")
                && is_pattern(subsystem)
                && is_pattern(device) =>
        {
            leaf
        }
        _ => return false,
    };
    is_word(leaf) && !DUMP_NAME_PARTS.iter().any(|dump| leaf.contains(dump))
}

fn is_word(part: &str) -> bool {
    !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn is_pattern(part: &str) -> bool {
    !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-*?[]".contains(c))
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::file_system::parameter_patterns::covers;

    use super::*;

    #[test]
    fn short_names_are_widened_to_one_file_system() {
        for (entered, expected) in [
            ("max_dirty_mb", "osc.fs-*.max_dirty_mb"),
            ("osc.max_dirty_mb", "osc.fs-*.max_dirty_mb"),
            ("osc.*.max_dirty_mb", "osc.*.max_dirty_mb"),
            ("osc.fs-OST0001-*.max_dirty_mb", "osc.fs-OST0001-*.max_dirty_mb"),
            ("hsm.max_requests", "mdt.fs-*.hsm.max_requests"),
            ("mdt.hsm.policy", "mdt.fs-*.hsm.policy"),
            ("timeout", "timeout"),
            ("quota.ost", "osd-*.fs-*.quota_slave_dt.enabled"),
            ("root_squash", "*.fs-*.root_squash"),
            ("ost_io.threads_max", "ost.OSS.ost_io.threads_max"),
            ("ost.OSS.ost.threads_min", "ost.OSS.ost.threads_min"),
            ("lru_size", "ldlm.namespaces.fs-*.lru_size"),
            ("fs.sys.timeout", "timeout"),
            ("fs-OST0001.osc.max_dirty_mb", "osc.fs-OST0001-*.max_dirty_mb"),
            (
                "max_rpcs_in_flight",
                "`max_rpcs_in_flight` is ambiguous; use `osc.max_rpcs_in_flight` or `mdc.",
            ),
            ("osc.home-*.max_dirty_mb", "`osc.home-*.max_dirty_mb` is not a parameter of fs"),
            ("-P", "\"-P\" is not a valid"),
            ("", "\"\" is not a valid"),
            ("a..b", "\"a..b\" is not a valid"),
            ("/etc/shadow", "\"/etc/shadow\" is not a valid"),
            ("a=1", "\"a=1\" is not a valid"),
            ("a b", "\"a b\" is not a valid"),
        ] {
            match resolve(entered, "fs") {
                Ok(name) => assert_eq!(name, expected),
                Err(error) => {
                    assert!(error.starts_with(expected) && expected.contains(' '), "{entered}: {error}")
                }
            }
        }
    }

    #[test]
    fn patterns_are_compared() {
        for (one, other, covered, overlapping) in [
            ("osc.*.a", "osc.fs-*.a", true, true),
            ("osc.fs-*.a", "osc.*.a", false, true),
            ("osc.fs-*.a", "osc.*OST0001*.a", false, true),
            ("osc.fs-*.a", "osc.fs2-*.a", false, false),
            ("osc.fs-OST000[0-3]*.a", "osc.fs-OST0002-osc-ffff.a", true, true),
            ("mdt.*.a", "mdt.fs-MDT0000.hsm.a", false, false),
            ("osd-*.*.quota_slave.a", "osd-zfs.fs-OST0000.quota_slave_dt.a", true, true),
            ("osd-*.*.quota_slave.a", "osd-zfs.fs-MDT0000.quota_slave_dt.a", false, false),
            ("osd-*.*.quota_slave.a", "osd-*.fs-*.quota_slave_dt.a", false, true),
            ("osd-*.fs-MDT*.quota_slave.a", "osd-*.fs-*.quota_slave_dt.a", false, false),
        ] {
            assert_eq!((covers(one, other), overlap(one, other)), (covered, overlapping), "{one} {other}");
        }
    }

    #[test]
    fn neither_secrets_nor_dumps_are_read() {
        for name in [
            "*",
            "mdt.*.*",
            "mdt.*.hsm.actions",
            "mdt.*.hsm.act?ons",
            "mdt.*.job_stats",
            "llite.*.dump_page_cache",
            "mdt.*.gss.srpc_serverctx",
            "sptlrpc.gss.rsi_info",
            "nodemap.default.sepol",
            "mdt.*.exports.*.uuid",
            "-R",
            "osd-/../x.a.b",
            "mdt.{a,../..}.b",
            "mdt.*.*.uuid",
        ] {
            assert!(!is_readable(name), "{name}");
        }
        let unread =
            CATALOG.iter().map(|entry| entry.name).filter(|short| !is_readable(&with_devices(short, "fs")));
        // `lru_size` is excluded because it reads back as the current number of locks.
        assert_eq!(unread.collect::<Vec<_>>(), ["ldlm.lru_size"]);
    }
}
