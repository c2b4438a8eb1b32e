//! Imports `ldev.conf`.

use super::report::Report;
use crate::discover::parse::LdevLine;
use crate::discover::{layout, parse};
use crate::draft::{Draft, Group};

/// The fields up to the journal: `local foreign label device journal`.
const KNOWN_FIELDS: usize = 5;

/// Returns `None` if no line of the text is a line of `ldev.conf`.
pub(super) fn import(text: &str, mountpoints: &str, report: &mut Report) -> Option<Draft> {
    let ldev = parse::ldev_conf(text, "ldev.conf");
    if ldev.lines.is_empty() {
        return None;
    }
    // Each of these is an unreadable line, or an array or journal without which the target must not be mounted.
    for warning in &ldev.warnings {
        report.error(format!(
            "line {}; add the missing resource by hand",
            warning.trim_start_matches("ldev.conf:")
        ));
    }
    for (number, line) in (1..).zip(text.lines()) {
        let mut extra = line.split('#').next().unwrap_or_default().split_whitespace().skip(KNOWN_FIELDS);
        if let Some(field) = extra.find(|field| *field != "-") {
            report.warn(format!("line {number}: the RAID table or pool cache file {field} is not used"));
        }
    }
    let (groups, notes) = layout::groups(&[], &ldev.lines, mountpoints.trim_end_matches('/'));
    notes.into_iter().for_each(|note| report.warn(note));
    for line in ldev.lines.iter().filter(|line| !groups.iter().any(|group| implements(group, line))) {
        report.error(format!(
            "target {} on {}: another line has the same label or pool, but another device or other hosts; \
             correct the lines and import again",
            line.label, line.local
        ));
    }
    Some(Draft { groups, ..Draft::default() })
}

/// Whether a group mounts the device of a line, and only on the hosts of that line.
fn implements(group: &Group, line: &LdevLine) -> bool {
    let mut parameters = group.resources.iter().flat_map(|resource| &resource.parameters);
    parameters.any(|(name, value)| name == "target" && *value == line.device)
        && group.hosts().all(|host| *host == line.local || Some(host) == line.foreign.as_ref())
}
