//! Imports `ldev.conf`.

use super::report::Report;
use crate::discover::parse::LdevLine;
use crate::discover::{layout, parse};
use crate::draft::{Draft, Group};

/// Number of fields that the parser reads: `local foreign label device journal`.
const KNOWN_FIELDS: usize = 5;

/// Translates an `ldev.conf`. Returns `None` if the text has no valid `ldev.conf` line. `mountpoints` is the
/// parent directory of the targets' mount points.
pub(super) fn import(text: &str, mountpoints: &str, report: &mut Report) -> Option<Draft> {
    let warning_prefix = "line ";
    let ldev = parse::parse_ldev_conf(text, warning_prefix);
    if ldev.lines.is_empty() {
        return None;
    }

    // Treat the parser's warnings as errors. Each is about an invalid line, or about an array or journal that
    // the target needs before it can be mounted.
    for warning in &ldev.warnings {
        report.error(format!("{warning}; add the missing resource by hand"));
    }
    warn_about_unused_fields(text, report);

    let no_probed_hosts = &[];
    let (groups, warnings) = layout::groups(no_probed_hosts, &ldev.lines, mountpoints.trim_end_matches('/'));
    warnings.into_iter().for_each(|warning| report.warn(warning));

    // `layout::groups` merges lines that have the same label or pool. Report each line whose device or hosts
    // were changed by that merge.
    for line in &ldev.lines {
        if groups.iter().any(|group| matches_device_and_hosts(group, line)) {
            continue;
        }
        report.error(format!(
            "target {} on {}: another line has the same label or pool, but a different device or different \
             hosts; correct the lines and import again",
            line.label, line.local
        ));
    }
    Some(Draft { groups, ..Draft::default() })
}

fn warn_about_unused_fields(text: &str, report: &mut Report) {
    for (number, line) in (1..).zip(text.lines()) {
        let mut extra = line.split('#').next().unwrap_or_default().split_whitespace().skip(KNOWN_FIELDS);
        if let Some(field) = extra.find(|field| *field != "-") {
            report.warn(format!("line {number}: the RAID table or pool cache file {field} is not used"));
        }
    }
}

/// Returns whether the group mounts the device of `line`, and only on the hosts of that line.
fn matches_device_and_hosts(group: &Group, line: &LdevLine) -> bool {
    let mut parameters = group.resources.iter().flat_map(|resource| &resource.parameters);
    parameters.any(|(name, value)| name == "target" && *value == line.device)
        && group.hosts().all(|host| *host == line.local || Some(host) == line.foreign.as_ref())
}
