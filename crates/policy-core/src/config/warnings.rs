//! Finds settings and rules that are valid, but probably not intended.
//!
//! The *grace period* of a remove rule is the time after a deletion for which the copy is kept, so that the
//! file can be undeleted.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::duration::{age_warning, span};
use coordinatool_yaml::Node;

use super::settings::longest_grace;
use super::{ChangelogUser, Config, Problem};
use crate::condition::{self, Condition, Predicate};
use crate::policy::{Action, MdtSetting, Rule};
use crate::units::HOUR;

/// The keys whose values are the ages of files, and not intervals.
const AGE_KEYS: [&str; 5] = ["grace", "keep_catalogs", "keep_deleted", "quiet", "unarchived_alert"];
/// The keys whose values are a condition, or a list of conditions.
const CONDITION_KEYS: [&str; 3] = ["exclude", "unless", "when"];

/// `root` is the YAML from which `config` was read.
pub(super) fn find(config: &Config, root: &Node) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (key, node) in root.entries().unwrap_or_default() {
        let key_name = &key.text;
        for message in setting_warning(config, key_name).into_iter().chain(age_warnings(key_name, node)) {
            warnings.push(Problem::new(key.place.line, &format!("{key_name}: {message}")));
        }

        if key_name == "rules" {
            for (rule, node) in config.policy.rules.iter().zip(node.items().unwrap_or_default()) {
                for message in rule_warnings(config, rule).into_iter().chain(ambiguous_ages(rule, node)) {
                    warnings.push(Problem::new(node.place.line, &format!("rule `{}`: {message}", rule.name)));
                }
            }
        }
    }
    warnings
}

/// Warns about each age such as `6m`, which is often meant as months.
fn age_warnings(key: &str, value: &Node) -> Vec<String> {
    let ages = if AGE_KEYS.contains(&key) {
        Vec::from_iter(value.text())
    } else if CONDITION_KEYS.contains(&key) {
        let items = value.items().unwrap_or_default().iter().filter_map(|item| item.text());
        value.text().into_iter().chain(items).flat_map(condition::ambiguous_ages).collect()
    } else {
        Vec::new()
    };
    ages.into_iter().filter_map(age_warning).collect()
}

fn ambiguous_ages(rule: &Rule, node: &Node) -> Vec<String> {
    // A short grace period has its own warning, which shows the period in minutes.
    let has_short_grace = matches!(rule.action, Action::Remove { grace } if grace < HOUR);

    let mut warnings = Vec::new();
    for (key, value) in node.entries().unwrap_or_default() {
        let key = key.text.as_str();
        if key != "grace" || !has_short_grace {
            warnings.extend(age_warnings(key, value).iter().map(|warning| format!("{key}: {warning}")));
        }
    }
    warnings
}

fn setting_warning(config: &Config, key: &str) -> Option<String> {
    let message = match key {
        "exclude" => return doubtful_path(&config.policy.exclude, true),
        "scan_interval" if config.scan_interval.is_none() && config.changelog_user == ChangelogUser::None => {
            "without a changelog, new files are found only when you run `ctool policy scan`"
        }
        "keep_deleted" if config.keep_deleted < longest_grace(&config.policy) => {
            "`keep_deleted` is shorter than the `grace` of a remove rule, so an undeleted tree can lack \
             symbolic links and empty files"
        }
        _ => return None,
    };
    Some(message.to_owned())
}

fn rule_warnings(config: &Config, rule: &Rule) -> Vec<String> {
    let policy = &config.policy;
    let mut messages = Vec::from_iter(doubtful_path(&rule.unless, true));
    messages.extend(doubtful_path(&rule.when, false));

    if let Some(earlier) = policy.rules_ahead_of(rule).find(|earlier| shadows(earlier, rule)) {
        messages.push(format!(
            "the rule never acts, because the earlier rule `{}` matches all its files; put the narrower \
             rule first",
            earlier.name
        ));
    }

    let has_archive_rule = policy.rules.iter().any(|rule| matches!(rule.action, Action::Archive { .. }));
    match rule.action {
        Action::Release { .. } if !has_archive_rule => {
            messages
                .push("only archived files can be released, but the policy has no archive rule".to_owned());
        }
        Action::Migrate { ref pool, .. } if tests_ost(&rule.when) => messages.push(format!(
            "the rule skips the files that are already in the pool {pool}; to move the files of an OST to \
             other OSTs of the same pool, use `from_osts` in place of `pool`"
        )),
        Action::Remove { grace } => messages.extend(remove_rule_warnings(config, rule, grace)),
        Action::Purge(ref purge) => {
            messages
                .extend(purge.exemptions.iter().filter_map(|exemption| doubtful_path(&exemption.when, true)));
            messages.extend(super::purge::warnings(config, purge));
        }
        _ => {}
    }
    messages
}

/// Returns warnings about a very short grace period, and about cases in which a remove rule can never act.
/// Such a rule acts only if its condition is certain to be true, and less is known about a deleted file than
/// about a living one.
fn remove_rule_warnings(config: &Config, rule: &Rule, grace: Duration) -> Vec<String> {
    let policy = &config.policy;
    let has_no_changelog = config.changelog_user == ChangelogUser::None;
    let mut messages = Vec::new();
    if has_no_changelog && policy.migrate_hsm_allowed != MdtSetting::Off {
        messages.push(
            "the rule never acts, because only a changelog can distinguish a deletion from a move to \
             another MDT; set `changelog_user`, or set `migrate_hsm_allowed: false` if the MDTs have never \
             allowed such moves"
                .to_owned(),
        );
    }

    // The earlier rules and `exclude` also decide whether this rule takes a file.
    let rules = policy.rules_ahead_of(rule).chain([rule]);
    let conditions: Vec<_> =
        rules.flat_map(|rule| [&rule.when, &rule.unless]).chain([&policy.exclude]).collect();
    if has_no_changelog && conditions.iter().copied().any(tests_path_or_name) {
        messages.push(
            "the rule skips each file for which the path or name would decide, because only a changelog \
             shows where a file was when it was deleted; set `changelog_user`, or test the owner or project \
             instead"
                .to_owned(),
        );
    }

    if let Some(name) = conditions.into_iter().flat_map(Condition::xattrs).next() {
        messages.push(format!(
            "the rule skips each file for which `xattr.{name}` would decide, because rules cannot test the \
             extended attributes of deleted files; test extended attributes only in rules with other \
             actions"
        ));
    }

    if grace < HOUR {
        messages.push(format!("deleted files can be undeleted for only {}", span(grace)));
    }
    messages
}

fn tests_ost(condition: &Condition) -> bool {
    condition.leaves().into_iter().any(|leaf| matches!(leaf, Predicate::Ost(..)))
}

fn tests_path_or_name(condition: &Condition) -> bool {
    let mut leaves = condition.leaves().into_iter();
    leaves
        .any(|leaf| matches!(leaf, Predicate::Path(_) | Predicate::Name(_) | Predicate::NameIgnoringCase(_)))
}

/// Returns whether `earlier` matches all files of `later`. It compares the conditions by their form, so it
/// misses cases such as `size > 1` before `size > 2`.
fn shadows(earlier: &Rule, later: &Rule) -> bool {
    let texts = |parts: &[Condition]| BTreeSet::from_iter(parts.iter().map(Condition::to_string));
    texts(earlier.when.requirements()).is_subset(&texts(later.when.requirements()))
        && texts(earlier.unless.alternatives()).is_subset(&texts(later.unless.alternatives()))
}

/// `protects` is true if a file that matches `condition` is left alone.
fn doubtful_path(condition: &Condition, protects: bool) -> Option<String> {
    match condition {
        Condition::Leaf(Predicate::Path(glob)) if protects && glob.is_suspiciously_shallow() => {
            Some(format!(
                "`{condition}` does not protect files at deeper levels; for that, use `path under` or `name`"
            ))
        }
        Condition::Leaf(Predicate::Path(glob)) if protects && glob.has_suspicious_class() => Some(format!(
            "in `{condition}`, the brackets match one character; if they are part of the name, write `\\[`"
        )),
        Condition::Leaf(Predicate::Path(glob)) if protects && glob.has_space_around_a_name() => {
            Some(format!("`{condition}` protects only names that begin or end with a space"))
        }
        Condition::Leaf(_) | Condition::Constant(_) => None,
        Condition::Not(operand) => doubtful_path(operand, !protects),
        Condition::And(operands) | Condition::Or(operands) => {
            operands.iter().find_map(|operand| doubtful_path(operand, protects))
        }
    }
}
