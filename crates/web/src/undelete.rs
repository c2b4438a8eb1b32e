//! Describes the dry run and the result of an undelete.

use coordinatool_policy_api::replies::UndeleteResult;

use crate::rule_preview::files_and_bytes;

/// The choices for how long ago the files were deleted. Each is the value for the action (seconds, or
/// `ANY_TIME`) and a label.
pub(crate) const PERIODS: &[(&str, &str)] = &[
    ("86400", "Deleted in the last day"),
    ("3600", "In the last hour"),
    ("604800", "In the last week"),
    ("2592000", "In the last 30 days"),
    (ANY_TIME, "At any time"),
];
pub(crate) const ANY_TIME: &str = "any";

/// Returns the shortest of `PERIODS` that includes a deletion of this age, with an hour left to confirm.
pub(crate) fn period_for(age_seconds: u64) -> &'static str {
    let periods = PERIODS.iter().filter_map(|(value, _)| Some((value.parse::<u64>().ok()?, *value)));
    let long_enough = periods.filter(|(seconds, _)| *seconds > age_seconds.saturating_add(3600));
    long_enough.min().map_or(ANY_TIME, |(_, value)| value)
}

/// Returns a sentence about the result. The sentence contains no file path, because it is stored in the event
/// history, which users with the role viewer can read.
pub(crate) fn summary(result: &UndeleteResult) -> String {
    if !result.finished {
        return "The undelete continues in the background. The policy engine logs its result.".to_owned();
    }

    let noun = if result.directories == 1 { "directory" } else { "directories" };
    let mut text = format!("{}, and {} {noun}", files_and_bytes(result.undeleted), result.directories);
    if result.changed > 0 {
        text += &format!("; not as before: {}", result.changed);
    }
    if result.failed > 0 {
        text += &format!("; failed: {}", result.failed);
    }
    text + "."
}

pub(crate) fn dry_run_effects(result: &UndeleteResult) -> Vec<String> {
    let mut lines = vec![format!("The undelete will bring back {}", summary(result))];
    for file in &result.files {
        lines.push(match &file.problem {
            Some(problem) => format!("{}: {problem}", file.path),
            None => file.path.clone(),
        });
    }
    lines.extend(unlisted_note(result));
    lines
}

pub(crate) fn unlisted_note(result: &UndeleteResult) -> Option<String> {
    let total = result.undeleted.files + result.directories + result.failed;
    let unlisted = total.saturating_sub(result.files.len() as u64);
    if unlisted > 0 { Some(format!("Further paths that are not listed: {unlisted}")) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_period_includes_the_deletion() {
        for (hours, period) in [(0, "86400"), (23, "604800"), (72, "604800"), (240, "2592000"), (720, "any")]
        {
            assert_eq!(period_for(hours * 3600), period, "{hours}");
        }
    }
}
