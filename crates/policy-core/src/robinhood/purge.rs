//! The parts of a conversion that only the policies `cleanup` and `rmdir` have.

use std::time::Duration;

use super::actions::Kind;
use super::tree::{Block, Item, Term};
use super::{Notes, Result, criteria, values};
use crate::condition::Expression;
use crate::units::format_duration;

/// Returns the criteria whose lower bound becomes the rule's own age. That age also implies each of them.
pub(super) fn age_criteria(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Remove => &["rm_time"],
        Kind::PurgeFiles => &["last_access", "last_mod", "last_mdchange"],
        Kind::PurgeDirectories => &["last_mod", "last_mdchange"],
        Kind::Archive | Kind::Release => &[],
    }
}

/// Returns the YAML lines of a purge rule. `rules` is the block with all rules of the policy.
pub(super) fn settings(
    kind: Kind,
    age: Duration,
    rule: &Item,
    rules: &Block,
    notes: &mut Notes,
) -> Result<Vec<String>> {
    if age.is_zero() {
        let criterion = age_criteria(kind).first().copied().unwrap_or_default();
        return Err(rule
            .place
            .error(format!("a purge needs `{criterion} > AGE` in the condition, joined by `and`")));
    }

    if kind == Kind::PurgeFiles {
        notes.extend(FILE_NOTES.map(str::to_owned));
        return Ok(vec![format!("age: {}", format_duration(age)), "notice: 7d".to_owned()]);
    }

    let mut lines = vec![format!("empty_directories: {}", format_duration(age))];
    let mut levels = 0;
    for ignore in rules.all("ignore") {
        levels = levels.max(kept_levels(ignore.expression()?).unwrap_or(0));
    }
    if levels > 0 {
        lines.push(format!("keep_levels: {levels}"));
    } else {
        notes.insert("the two top levels of directories are never removed; see `keep_levels`".to_owned());
    }
    Ok(lines)
}

const FILE_NOTES: [&str; 3] = [
    "unlike robinhood, the rule adds a notice: a file is deleted only after it has been on its owner's \
     list for 7 days; see `notice` and `notify`",
    "the age counts from the latest of atime, mtime and ctime; for robinhood's `last_access`, set \
     `ignore_ctime: true`",
    "only regular files are purged; to include symbolic links, add `type in (file, symlink)` to `when`",
];

/// Returns the number of levels that `ignore { depth < N }` keeps. The entries of the root have the depth 0
/// (`fs_scan.c`).
pub(super) fn kept_levels(ignore: &Expression<Term>) -> Option<u64> {
    let Expression::Leaf(term) = ignore else { return None };
    let (name, operator, value) = criteria::comparison(term).ok()?;
    match (name.as_str(), operator) {
        ("depth", "<") => values::count(value),
        ("depth", "<=") => values::count(value)?.checked_add(1),
        _ => None,
    }
}

/// Evaluates a comparison of `dircount` for an empty directory, the only kind that the rule removes.
pub(super) fn holds_for_empty_directory(operator: &str, value: &str) -> Option<bool> {
    let is_zero = values::count(value)? == 0;
    match operator {
        "==" | ">=" => Some(is_zero),
        "!=" | "<" => Some(!is_zero),
        "<=" => Some(true),
        ">" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{converted, run};
    use crate::purge::{InodeLevel, InodeWatermark};
    use crate::units::DAY;

    const CLEANUP: &str = "define_policy cleanup {
        scope { type != directory } status_manager = none;
        default_action = common.unlink; default_lru_sort_attr = last_access;
    }";
    const RMDIR: &str = "define_policy rmdir {
        scope { type == directory } status_manager = none;
        default_action = common.rmdir; default_lru_sort_attr = last_mod;
    }
    rmdir_trigger { trigger_on = periodic; check_interval = 1h; }";

    #[test]
    fn a_cleanup_policy_becomes_one_rule_per_age() {
        let text = format!(
            "{CLEANUP}
             cleanup_rules {{
                 ignore {{ owner == 0 }}
                 rule long {{ target_fileclass = logs; condition {{ last_access > 100d and size > 1 }} }}
                 rule default {{ condition {{ last_mod > 30d }} }}
             }}
             cleanup_trigger {{
                 trigger_on = global_usage; check_interval = 5min;
                 high_threshold_cnt = 100M; low_threshold_cnt = 90M;
             }}"
        );
        let policy = converted(&text).policy;
        let [(logs, long), (others, short)] = policy.purge_rules().collect::<Vec<_>>()[..] else { panic!() };
        assert_eq!((long.age, short.age, short.notice), (Some(100 * DAY), Some(30 * DAY), 7 * DAY));
        assert_eq!(logs.when.to_string(), r#"name == "*.log" and size > 1"#);
        assert_eq!(others.when.to_string(), r#"not name == "*.log""#);
        assert_eq!(others.unless.to_string(), "owner == 0");

        let watermark =
            InodeWatermark { high: InodeLevel::Count(100_000_000), low: InodeLevel::Count(90_000_000) };
        assert_eq!(short.inode_watermark, Some(watermark));
        assert!(run(&text).unwrap().notes.iter().any(|note| note.contains("adds a notice")));
    }

    #[test]
    fn an_rmdir_policy_keeps_its_depth_and_the_unscanned_directories() {
        let policy = converted(&format!(
            "{RMDIR}
             FS_Scan {{ Ignore {{ type == directory and name == .snap }} }}
             FileClass empty {{ definition {{ type == directory and dircount == 0 }} }}
             rmdir_rules {{
                 ignore {{ depth < 4 }}
                 rule old {{ target_fileclass = empty; condition {{ last_mod > 30d }} }}
             }}"
        ))
        .policy;
        let (rule, purge) = policy.purge_rules().next().unwrap();
        assert_eq!((purge.age, purge.empty_directories, purge.keep_levels), (None, Some(30 * DAY), 4));
        assert_eq!(
            (rule.when.to_string(), rule.unless.to_string()),
            ("true".into(), r#"name == ".snap""#.into())
        );
    }

    #[test]
    fn a_rule_with_a_command_is_left_out_and_keeps_its_directories() {
        let text = format!(
            "{RMDIR}
             FileClass trees {{ definition {{ name == tmp }} }}
             rmdir_rules {{
                 rule recursive {{
                     target_fileclass = trees; action = cmd(\"rm -rf {{fullpath}}\");
                     condition {{ last_mod > 90d }}
                 }}
                 rule default {{ condition {{ last_mod > 30d }} }}
             }}"
        );
        let import = run(&text).unwrap();
        let policy = crate::config::parse(&import.yaml, &crate::config::NoAccounts).unwrap().config.policy;
        let [(rule, purge)] = policy.purge_rules().collect::<Vec<_>>()[..] else { panic!() };
        assert_eq!(purge.empty_directories, Some(30 * DAY));
        assert_eq!(rule.when.to_string(), r#"not name == "tmp""#);
        assert_eq!((import.converted.len(), import.failed.len()), (1, 1));
    }

    #[test]
    fn a_policy_without_an_age_or_with_a_command_is_not_converted() {
        for rule in [
            "condition { size > 1 }",
            "condition { last_mod > 1d or size > 1 }",
            "condition { last_mod > 1d } action = cmd(\"rm -rf {fullpath}\");",
            "condition { last_mod > 1d and depth > 2 }",
        ] {
            let import = run(&format!("{RMDIR} rmdir_rules {{ rule default {{ {rule} }} }}")).unwrap();
            assert_eq!((import.converted.len(), import.failed.len()), (0, 1), "{rule}");
        }
    }
}
