//! Finds the conditions of a policy that are meant to protect files, but name a path or pool that does not
//! exist.

use coordinatool_policy_api::protections::{Cause, EmptyProtection};

use crate::condition::{Condition, Predicate};
use crate::file::FileType;
use crate::policy::{Action, Policy};
use crate::ports::{FileSystem, Result};

pub fn find_empty(policy: &Policy, file_system: &dyn FileSystem) -> Result<Vec<EmptyProtection>> {
    let mut empty = Vec::new();
    for (rule, predicate) in protections(policy) {
        if let Some(cause) = why_nothing_matches(predicate, file_system)? {
            empty.push(EmptyProtection {
                rule: rule.map(str::to_owned),
                condition: predicate.to_string(),
                cause,
            });
        }
    }
    Ok(empty)
}

/// Returns the comparisons whose match keeps a rule away from a file, each with the name of its rule.
fn protections(policy: &Policy) -> Vec<(Option<&str>, &Predicate)> {
    let mut all: Vec<_> =
        leaves_that_favor(&policy.exclude, true).into_iter().map(|leaf| (None, leaf)).collect();
    for rule in &policy.rules {
        let mut leaves = leaves_that_favor(&rule.unless, true);
        leaves.extend(leaves_that_favor(&rule.when, false));
        for exemption in rule.action.purge().iter().flat_map(|purge| purge.exemptions.iter()) {
            leaves.extend(leaves_that_favor(&exemption.when, true));
        }

        // A remove rule protects its files from later remove rules that have a shorter grace period.
        if let Action::Remove { grace } = rule.action {
            let mut later = policy.rules.iter().skip_while(|other| other.name != rule.name);
            if later.any(|other| matches!(other.action, Action::Remove { grace: other } if other < grace)) {
                leaves.extend(leaves_that_favor(&rule.when, true));
            }
        }
        all.extend(leaves.into_iter().map(|leaf| (Some(rule.name.as_str()), leaf)));
    }
    all
}

/// Returns the comparisons in `condition` whose match with a file can make the whole condition evaluate to
/// `result`.
fn leaves_that_favor(condition: &Condition, result: bool) -> Vec<&Predicate> {
    match condition {
        Condition::Leaf(predicate) if result => vec![predicate],
        Condition::Leaf(_) | Condition::Constant(_) => Vec::new(),
        Condition::Not(operand) => leaves_that_favor(operand, !result),
        Condition::And(operands) | Condition::Or(operands) => {
            operands.iter().flat_map(|operand| leaves_that_favor(operand, result)).collect()
        }
    }
}

fn why_nothing_matches(predicate: &Predicate, file_system: &dyn FileSystem) -> Result<Option<Cause>> {
    match predicate {
        Predicate::Path(glob) => check_path(&glob.fixed_start(), file_system),
        Predicate::Pool(glob) => {
            let osts = file_system.osts()?;
            let exists = osts.iter().flat_map(|ost| &ost.pools).any(|pool| glob.matches(pool.as_bytes()));
            Ok(if exists { None } else { Some(Cause::MissingPool) })
        }
        _ => Ok(None),
    }
}

/// Reports the first part of `path` that is missing or a link. No rule acts on a link itself.
fn check_path(path: &[u8], file_system: &dyn FileSystem) -> Result<Option<Cause>> {
    let mut start = Vec::new();
    for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
        crate::paths::push(&mut start, name);
        let text = String::from_utf8_lossy(&start).into_owned();
        match file_system.entry_at(&start)?.map(|entry| entry.attributes.file_type) {
            None => return Ok(Some(Cause::MissingPath(text))),
            Some(FileType::Symlink) => return Ok(Some(Cause::SymbolicLink(text))),
            Some(_) => {}
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, NoAccounts};

    const POLICY: &str = r#"
mount: /mnt/lustre
changelog_user: cl1
exclude: path under "a/*/keep" and not path under "b"
rules:
  - {name: cold, action: release, when: path under "c" and not path under "d", unless: pool == "flash"}
  - {name: long, action: remove, grace: 1y, when: path under "e"}
  - {name: short, action: remove, grace: 1d, when: path under "f"}
"#;

    #[test]
    fn only_comparisons_that_keep_a_rule_away_are_protections() {
        let policy = config::parse(POLICY, &NoAccounts).unwrap().config.policy;
        let found = protections(&policy).into_iter().map(|(rule, predicate)| match predicate {
            Predicate::Path(glob) => (rule, String::from_utf8(glob.fixed_start()).unwrap()),
            other => (rule, other.to_string()),
        });
        let expected =
            [(None, "a"), (Some("cold"), r#"pool == "flash""#), (Some("cold"), "d"), (Some("long"), "e")];
        assert_eq!(found.collect::<Vec<_>>(), expected.map(|(rule, text)| (rule, text.to_owned())));
    }
}
