//! Describes what a policy rule would do once it is enabled.

use std::time::Duration;

use coordinatool_base::duration;
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::replies::RulePreview;
use coordinatool_policy_api::rule::RunEnd;
use coordinatool_policy_api::status::RuleStatus;

use crate::time::format_time;
use crate::units::bytes;

/// Describes the rule. The result includes the rule's definition, so that a user approves only the version of
/// the rule that was shown.
pub(crate) fn effects(rule: &RuleStatus) -> Vec<String> {
    vec![
        format!("The rule will {}.", rule.description),
        format!(
            "It returns to dry-run mode if this definition changes: {}",
            without_empty_clauses(&rule.state.definition)
        ),
    ]
}

/// Formats a rule's definition for display, without the exclusions that exclude nothing. The definition
/// itself must keep its format, because approvals are stored with it.
fn without_empty_clauses(definition: &str) -> String {
    let clauses = definition.lines().filter(|line| *line != "exclude false");
    let clauses = clauses.map(|line| line.strip_suffix(" unless false").unwrap_or(line));
    clauses
        .map(|line| as_in_policy_file(line).unwrap_or_else(|| line.to_owned()))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Formats a line of settings that starts with a number of seconds, such as `age 86400 ignore_ctime false`. Returns
/// `None` for any other line.
fn as_in_policy_file(line: &str) -> Option<String> {
    const DURATIONS: [&str; 5] = ["age", "notice", "quarantine", "grace", "empty_directories"];
    let words: Vec<&str> = line.split(' ').collect();
    if !DURATIONS.contains(words.first()?) {
        return None;
    }

    let mut settings = Vec::new();
    for pair in words.chunks(2) {
        match *pair {
            [_, "false"] => {}
            [key, seconds] if DURATIONS.contains(&key) => {
                settings
                    .push(format!("{key}: {}", duration::exact(Duration::from_secs(seconds.parse().ok()?))));
            }
            _ => settings.push(pair.join(": ")),
        }
    }
    Some(settings.join(", "))
}

/// Returns a text such as `2 files with 7 MiB`.
pub(crate) fn files_and_bytes(amount: Amount) -> String {
    let noun = if amount.files == 1 { "file" } else { "files" };
    format!("{} {noun} with {}", amount.files, bytes(amount.bytes as f64))
}

/// Describes the files that the engine has just counted.
pub(crate) fn counted_amounts(preview: &RulePreview) -> Vec<String> {
    let mut lines = vec![format!(
        "The rule matches {}. Its next run would act on at most {}.",
        files_and_bytes(preview.matching),
        files_and_bytes(preview.next_run)
    )];
    lines.extend(preview.notes.iter().map(|note| format!("Note: {note}.")));
    if !preview.complete {
        lines.push("The index may be incomplete or outdated, so the rule may act on more files.".to_owned());
    }
    lines
}

/// Returns a sentence with the number and size of the files that the rule's last run has selected, if that
/// was a dry run. Otherwise the sentence explains why there is no amount.
pub(crate) fn amount(rule: &RuleStatus) -> String {
    let run = match &rule.state.last {
        Some(run) if run.end == Some(RunEnd::DryRun) => run,
        Some(run) if run.end == Some(RunEnd::BelowWatermark) => {
            return "At its last run, the usage was below the watermark, so the rule selected no files."
                .to_owned();
        }
        _ => {
            return "The number of affected files is unknown, because the rule has not completed a dry run. \
                    Run the rule to count these files. A run changes nothing until you enable the rule."
                .to_owned();
        }
    };

    let mut text = format!(
        "The dry run of {} selected {}.",
        format_time(run.started.0.try_into().unwrap_or(0)),
        files_and_bytes(run.selected),
    );

    // A changed rule keeps the result of its previous definition until its next run has ended.
    if rule.state.current.is_some() || rule.state.blocked.is_some() {
        text += " A newer run has not ended yet. If the rule has changed since the dry run, wait for the \
                 newer run.";
    }
    text
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::rule::{Mode, RuleState, RunReport};

    use super::*;

    #[test]
    fn exclusions_are_shown_only_if_they_exclude_something() {
        for (definition, expected) in [
            ("release\nwhen size > 1 unless false\nexclude false", "release; when size > 1"),
            (
                "age 2592000 ignore_ctime false\nnotice 60 quarantine 0",
                "age: 30d; notice: 1min, quarantine: 0s",
            ),
            (
                "remove\nwhen true unless uid == 0\nexclude uid == 1",
                "remove; when true unless uid == 0; exclude uid == 1",
            ),
        ] {
            assert_eq!(without_empty_clauses(definition), expected);
        }
    }

    #[test]
    fn only_a_complete_dry_run_gives_an_amount() {
        for (end, has_amount) in [(RunEnd::DryRun, true), (RunEnd::Interrupted, false)] {
            let selected = Amount { files: 1234, bytes: 3 << 30 };
            let last = Some(RunReport { end: Some(end), selected, ..RunReport::default() });
            let rule = RuleStatus {
                name: "cold".into(),
                action: "release".into(),
                description: String::new(),
                destructive: true,
                mode: Mode::DryRun,
                state: RuleState { last, ..RuleState::default() },
            };
            assert_eq!(amount(&rule).contains("1234 files with 3 GiB"), has_amount);
        }
    }
}
