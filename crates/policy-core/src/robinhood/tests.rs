use coordinatool_policy_api::index::MdtIndex;

use super::*;
use crate::config::{ChangelogUser, Config, NoAccounts};
use crate::file::ArchiveId;
use crate::hints::Hints;
use crate::policy::Action;
use crate::units::DAY;

struct Files<'a>(&'a str);

impl Sources for Files<'_> {
    fn read(&self, path: &Path) -> io::Result<String> {
        match path.to_str().unwrap() {
            "etc/main.conf" => Ok(format!("\u{feff}%include \"$BASE\" // comment\r\n{}", self.0)),
            "etc/base.inc" => Ok(include_str!("test_policies.conf").to_owned()),
            other => Err(io::Error::other(format!("{other} does not exist"))),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "BASE").then(|| "base.inc".to_owned())
    }
}

pub(super) fn run(text: &str) -> Result<Import> {
    import(Path::new("etc/main.conf"), &Files(text), &NoAccounts)
}

pub(super) fn converted(text: &str) -> Config {
    let import = run(text).unwrap();
    assert_eq!(import.failed, [], "{text}");
    config::parse(&import.yaml, &NoAccounts).unwrap().config
}

#[test]
fn conditions_keep_their_meaning() {
    for (theirs, ours) in [
        ("size > 1 and size < 9 or nlink == 2", "size > 1 and (size < 9 or links == 2)"),
        ("not size > 1 and projid <> 2", "not size > 1 and not project == 2"),
        ("not big inter logs", r#"not (size > 1GiB and name == "*.log")"#),
        ("(NOT BIG) Inter logs", r#"not size > 1GiB and name == "*.log""#),
        ("Last_Mod > 6M or last_mdchange <= 30", "last_modified > 6min or last_changed <= 30s"),
        ("tree == /mnt/fs/a/", r#"path under "a""#),
        ("path == **/a/**/b", r#"path == "**/a/*/**/b""#),
        (r#"name == "\*{a}: #\"" or iname == '\*'"#, r#"name == "*\{a}: #\"" or iname == "\*""#),
        ("name == $BASE", r#"name == "base.inc""#),
        ("xattr.user.A == '' and ost_pool == *", r#"not xattr.user.A == "?*""#),
        ("ost_index != 3 or dircount != 1 or type == symlink", "not ost == 3"),
        ("status == new", "not flag == exists"),
        ("lhsm.no_release == yes", "flag == norelease"),
    ] {
        let config = converted(&format!(
            "FileClass c {{ definition {{ {theirs} }} }}
             save_rules {{ ignore_fileclass = c; rule r {{ target_fileclass = c; condition = true; }} }}"
        ));
        assert_eq!(config.policy.rules[0].when.to_string(), ours);
        assert_eq!(config.policy.rules[0].unless.to_string(), ours);
    }
}

#[test]
fn the_first_matching_class_decides_and_the_default_rule_is_last() {
    let config = converted(
        "free_rules {
            rule default { condition { last_access > 1h } }
            rule r { target_fileclass = big; condition { last_access > 1y } }
        }",
    );
    let [rule] = &config.policy.rules[..] else { panic!("{config:?}") };
    assert_eq!(
        rule.when.to_string(),
        "size > 1GiB and last_access > 365d or last_access > 1h and not size > 1GiB"
    );
    let watermark = rule.action.watermark().unwrap();
    assert_eq!((watermark.high_percent, watermark.low_percent, watermark.per_ost), (90.0, 70.5, true));
}

#[test]
fn later_parameters_override_earlier_ones_and_commands_get_only_their_own() {
    let config = converted(
        r#"save_parameters { max_action_count = 1k; action_params { archive_id = 1; tier = low; } }
        save_rules {
            rule a { target_fileclass = big; condition = true; action_params { archive_id = 2; tier = x; } }
            rule b { target_fileclass = logs; condition = true; action = cmd("lfs hsm_archive {path}"); }
            rule default {
                condition = true;
                action = cmd("lfs hsm_archive -a {archive_id} --data='t={tier},p={path}' {fullpath}");
            }
        }"#,
    );
    let expected = [(2, Some("tier=big")), (0, None), (1, Some("t=low,p=/mnt/fs/{path}"))];
    assert_eq!(config.policy.rules.len(), expected.len());
    for (rule, (id, hints)) in config.policy.rules.iter().zip(expected) {
        let hints = hints.map(|text| Hints::parse(text).unwrap()).unwrap_or_default();
        assert_eq!(
            rule.action,
            Action::Archive { quiet: std::time::Duration::from_secs(60), archive: ArchiveId(id), hints }
        );
        assert_eq!((rule.every.as_secs(), rule.limits.max_files), (600, 70));
    }
}

#[test]
fn a_short_option_can_be_joined_to_its_value() {
    let config = converted(
        r#"save_rules { rule default { condition = true; action = cmd("lfs hsm_archive -a3 {path}"); } }"#,
    );
    assert!(matches!(config.policy.rules[0].action, Action::Archive { archive: ArchiveId(3), .. }));
}

#[test]
fn the_time_since_deletion_becomes_the_grace_period() {
    let config = converted(
        "drop_rules { rule default { condition { size > 5 and rm_time >= 2w } action_params { archive_id = \
         3; } } }",
    );
    assert_eq!(config.policy.rules[0].action, Action::Remove { grace: 14 * DAY });
    assert_eq!(config.policy.rules[0].when.to_string(), "size > 5 and archive_id == 3");
}

#[test]
fn shared_settings_are_converted() {
    let config = converted(
        "ChangeLog { MDT { } MDT { mdt_name = MDT0010; reader_id = cl4; } }
         FS_Scan { scan_interval = 2d; Ignore { type == directory and name == .snap } Ignore { path == tmp } }",
    );
    let users = [(MdtIndex(0), "cl1".to_owned()), (MdtIndex(16), "cl4".to_owned())];
    assert_eq!(config.changelog_user, ChangelogUser::PerMdt(users.into()));
    assert_eq!(config.scan_interval, Some(2 * DAY));
    assert_eq!(config.policy.exclude.to_string(), r#"path under "**/.snap/*" or path under "tmp""#);
}

#[test]
fn an_ignored_tree_stays_protected_when_the_mount_point_is_corrected() {
    let import = run("free_rules { ignore { tree == keep } rule default { condition = true; } }").unwrap();
    let corrected = import.yaml.replace("mount: /mnt/fs", "mount: /mnt");
    let config = config::parse(&corrected, &NoAccounts).unwrap().config;
    assert_eq!(config.policy.rules[0].unless.to_string(), r#"path under "fs/keep""#);
}

#[test]
fn a_pool_trigger_takes_only_the_files_of_its_pool() {
    let config = converted(
        "free_rules { rule default { condition { size > 1 } } }
         free_trigger {
             trigger_on = pool_usage(a, b); check_interval = 1h; high_threshold_pct = 9%; low_threshold_pct = 8%;
         }",
    );
    let conditions: Vec<_> = config.policy.rules.iter().map(|rule| rule.when.to_string()).collect();
    assert_eq!(conditions, ["size > 1", r#"size > 1 and pool == "a""#, r#"size > 1 and pool == "b""#]);
}

#[test]
fn anything_unknown_fails_only_its_policy() {
    let release = |inner: &str, outer: &str| {
        format!("free_rules {{ {inner} rule default {{ condition = true; }} }} {outer}")
    };
    for (text, message) in [
        (release("ignore { creation < 1d }", ""), "`creation < 1d` has no equivalent"),
        (release("ignore { owner == 'a*' }", ""), "user `a*` is unknown"),
        (release("ignore { tree == /other }", ""), "not under the mount point"),
        (release("ignore { tree == **/fs }", ""), "no equivalent"),
        (release("ignore { external(x) }", ""), "no equivalent"),
        (release("ignor { size > 1 }", ""), "`ignor` is not supported"),
        (release("ignore_fileclass = x;", ""), "not defined"),
        (release("ignore_fileclass = x;", "FileClass x { definition { x union x } }"), "loop"),
        (release("rule r { condition = true; }", ""), "`target_fileclass` is missing"),
        (release("", "free_rules { ignore_fileclass = big; }"), "duplicate"),
        (release("", "free_parameter { }"), "not supported"),
        (release("", "free_parameters { pre_run_command = x; }"), "not supported"),
        (release("", "free_parameters { lru_sort_attr = last_access(desc); }"), "order"),
        (release("", "free_parameters { action = common.unlink; }"), "not supported"),
        (release("", "free_parameters { action = cmd('lfs hsm_release {path} x'); }"), "plain"),
        (release("", "free_trigger { trigger_on = user_usage; }"), "trigger cannot be converted"),
        ("drop_rules { rule default { condition { rm_time > 1d or size > 1 } } }".to_owned(), "`rm_time`"),
        ("other_rules { }".to_owned(), "no `define_policy`"),
    ] {
        let import = run(&format!("{text}\nsave_rules {{ rule default {{ condition = true; }} }}")).unwrap();
        let [failure] = &import.failed[..] else { panic!("{text}: {import:?}") };
        let cause = failure.cause.to_string();
        assert!(cause.starts_with("etc/main.conf:2: ") && cause.contains(message), "{text}: {cause}");
        assert_eq!(import.converted, ["save"]);
        assert_eq!(config::parse(&import.yaml, &NoAccounts).unwrap().config.policy.rules.len(), 1);
    }
}

#[test]
fn errors_that_concern_all_policies_fail_the_import() {
    for (text, message) in [
        ("Log {\n a = 1 }", "main.conf:3: syntax error: expected `;`"),
        ("Log { a = \"x\n\"; }", "closing quote"),
        ("Log { a = $NONE; }", "NONE is not set"),
        ("%include \"main.conf\"", "loop"),
        ("%INCLUDE \"none\"", "etc/none does not exist"),
        ("FS_Scan { scan_only = /mnt/fs/a; }", "`scan_only` is not supported"),
        ("FS_Scan { Ignore { owner == 0 } }", "list of names or paths"),
        (&"a { ".repeat(10_000), "nested"),
        (&format!("a {{ b {{ {}", "not ( ".repeat(10_000)), "nested"),
    ] {
        let error = run(text).unwrap_err().to_string();
        assert!(error.contains(message), "{message}: {error}");
    }
}
