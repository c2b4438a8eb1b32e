use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::rule::Mode;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST};

use super::Verdict::{Eligible, Ineligible, NotBefore, Unknown};
use super::*;
use crate::Fid;
use crate::config::{self, NoAccounts};
use crate::documents::Controls;
use crate::file::Hsm;
use crate::layout::{Layout, Mirror};

const NOW: Timestamp = Timestamp(1_000_000);
const ARCHIVED: u32 = HS_EXISTS | HS_ARCHIVED;
const POLICY: &str = r#"
mount: /mnt/lustre
changelog_user: cl1
exclude: path under "scratch"
rules:
  - {name: tape, action: archive, when: project == 7, archive_id: 2, quiet: 100s}
  - {name: disk, action: archive, quiet: 100s}
  - {name: cold, action: release, when: last_access > 1h, watermark: {high: 85%, low: 80%}}
  - {name: long, action: remove, when: path under "legal", grace: 1000s}
  - {name: short, action: remove, grace: 10s}
  - {name: twice, action: mirror, when: path under "mirrored", mirrors: 2}
"#;

fn parse(text: &str) -> Policy {
    config::parse(text, &NoAccounts).unwrap().config.policy
}

fn decider<'a>(policy: &'a Policy, rule: &str) -> Decider<'a> {
    Decider { policy, rule: policy.rules.iter().find(|other| other.name == rule).unwrap(), now: NOW }
}

fn old_file(flags: u32) -> Attributes {
    let layout = Some(Layout { mirrors: vec![Mirror { osts: vec![OstIndex(0)], ..Mirror::default() }] });
    Attributes {
        size: 1,
        project: Some(0),
        hsm: Hsm { flags, ..Hsm::default() },
        layout,
        ..Attributes::default()
    }
}

#[test]
fn living_files_get_these_verdicts() {
    let just_changed = || Attributes { ctime: NOW, ..old_file(0) };
    let cases: [(&str, Attributes, &[&str], Verdict); 19] = [
        ("disk", old_file(0), &["a"], Eligible),
        ("disk", old_file(ARCHIVED), &["a"], Ineligible(Reason::HasCopy)),
        ("disk", old_file(ARCHIVED | HS_DIRTY), &["a"], Eligible),
        ("disk", old_file(ARCHIVED | HS_LOST), &["a"], Eligible),
        ("disk", old_file(ARCHIVED | HS_LOST | HS_RELEASED), &["a"], Ineligible(Reason::Released)),
        ("disk", old_file(HS_NOARCHIVE), &["a"], Ineligible(Reason::NoArchive)),
        ("disk", just_changed(), &["a"], NotBefore(Timestamp(NOW.0 + 100))),
        ("disk", just_changed(), &["mirrored/a"], NotBefore(Timestamp(NOW.0 + 3700))),
        ("disk", Attributes { project: Some(7), ..old_file(0) }, &["a"], Ineligible(Reason::EarlierRule)),
        ("disk", Attributes { project: None, ..old_file(0) }, &["a"], Unknown),
        ("disk", old_file(0), &["scratch/a", "a"], Eligible),
        ("disk", old_file(0), &["d/.coordinatool-undelete.1"], Ineligible(Reason::Undeleting)),
        ("cold", old_file(ARCHIVED), &["a", "b"], Eligible),
        ("cold", old_file(ARCHIVED), &["a", "scratch/a"], Ineligible(Reason::Excluded)),
        ("cold", old_file(ARCHIVED), &[], Unknown),
        ("cold", old_file(ARCHIVED | HS_DIRTY), &["a"], Ineligible(Reason::LacksCopy)),
        ("cold", old_file(ARCHIVED | HS_NORELEASE), &["a"], Ineligible(Reason::NoRelease)),
        (
            "cold",
            Attributes { restored: Some(NOW), ..old_file(ARCHIVED) },
            &["a"],
            Ineligible(Reason::NoMatch),
        ),
        ("short", old_file(ARCHIVED), &["a"], Ineligible(Reason::NotDeleted)),
    ];
    let policy = parse(POLICY);
    for (rule, attributes, paths, expected) in cases {
        let paths = (!paths.is_empty()).then(|| paths.iter().map(|path| path.as_bytes().to_vec()).collect());
        let file = Details { attributes, paths, ..Details::default() };
        assert_eq!(decider(&policy, rule).decide_from_lustre(&file), expected, "{rule}: {file:?}");
    }
}

#[test]
fn the_indexed_name_of_a_hard_link_decides_if_one_name_is_enough() {
    let cases = [
        ("disk", 0, "a", Eligible),
        ("disk", 0, "scratch/a", Unknown),
        ("cold", ARCHIVED, "a", Unknown),
        ("cold", ARCHIVED, "scratch/a", Ineligible(Reason::Excluded)),
        ("twice", 0, "a", Ineligible(Reason::NoMatch)),
    ];
    let policy = parse(POLICY);
    for (rule, flags, path, expected) in cases {
        let attributes = Attributes { links: 2, ..old_file(flags) };
        let entry = Entry { name: b"a".to_vec(), attributes, ..Entry::default() };
        assert_eq!(
            decider(&policy, rule).under_indexed_name(&entry, Some(path.as_bytes())),
            expected,
            "{rule}: {path}"
        );
    }
}

#[test]
fn a_copy_is_removed_after_the_grace_period_of_its_first_rule() {
    let cases = [
        (Some("a"), CopyState::Kept, 11, Eligible),
        (Some("a"), CopyState::Kept, 10, NotBefore(Timestamp(NOW.0 + 1))),
        (Some("legal/a"), CopyState::Kept, 11, Ineligible(Reason::EarlierRule)),
        (Some("scratch/a"), CopyState::Kept, 11, Ineligible(Reason::Excluded)),
        (None, CopyState::Kept, 11, Unknown),
        (Some("a"), CopyState::Migrated(Fid::default()), 11, Ineligible(Reason::Migrated)),
        (Some("a"), CopyState::Undeleting(Fid::default()), 11, Ineligible(Reason::Undeleting)),
    ];
    let policy = parse(POLICY);
    for (path, copy, changes_applied_until, expected) in cases {
        let file = Deleted {
            fid: Fid::default(),
            parent: Fid::default(),
            path: path.map(Vec::from),
            attributes: old_file(ARCHIVED),
            // By the system clock, the grace period ended long ago.
            time: Timestamp(0),
            uptime: Uptime(0),
            copy,
            ..Deleted::default()
        };
        assert_eq!(
            decider(&policy, "short").decide_for_deleted(&file, Uptime(changes_applied_until)),
            expected,
            "{file:?}"
        );
    }
}

#[test]
fn a_copy_stays_if_the_rule_depends_on_something_that_is_not_proven() {
    for (exclude, evidence, accuracy, expected) in [
        ("path under legal", Evidence::PathProven, Accuracy::NeverRead, Eligible),
        ("path under legal", Evidence::DeletionProven, Accuracy::Current, Unknown),
        ("owner == 5", Evidence::DeletionProven, Accuracy::AccessChanged, Eligible),
        ("owner == 5", Evidence::PathProven, Accuracy::OwnerChanged, Unknown),
        ("size > 1TiB", Evidence::PathProven, Accuracy::NeverRead, Unknown),
        ("false", Evidence::Unproven, Accuracy::Current, Ineligible(Reason::PossiblyMigrated)),
    ] {
        let text = format!(
            "mount: /mnt\nchangelog_user: cl1\nexclude: {exclude}\n\
             rules: [{{name: expire, action: remove, grace: 1s}}]"
        );
        let policy = crate::config::parse(&text, &crate::config::NoAccounts).unwrap().config.policy;
        let path = Some(b"work/file".to_vec());
        let file = Deleted { path, copy: CopyState::Kept, evidence, accuracy, ..Deleted::default() };
        assert_eq!(
            decider(&policy, "expire").decide_for_deleted(&file, Uptime(9)),
            expected,
            "{exclude}: {file:?}"
        );
    }
}

#[test]
fn an_unproven_deletion_counts_only_if_the_policy_rules_out_a_move_to_another_mdt() {
    for (setting, expected) in [
        ("", Ineligible(Reason::PossiblyMigrated)),
        ("migrate_hsm_allowed: true", Ineligible(Reason::PossiblyMigrated)),
        ("migrate_hsm_allowed: false", Eligible),
    ] {
        let text = format!(
            "mount: /mnt\nchangelog_user: none\n{setting}\nrules: [{{name: expire, action: remove, grace: \
             1h}}]"
        );
        let parsed = config::parse(&text, &NoAccounts).unwrap();
        assert_eq!(parsed.warnings.is_empty(), expected == Eligible, "{setting}");

        let file = Deleted { copy: CopyState::Kept, evidence: Evidence::Unproven, ..Deleted::default() };
        let verdict = decider(&parsed.config.policy, "expire").decide_for_deleted(&file, Uptime(9000));
        assert_eq!(verdict, expected, "{setting}");
    }
}

#[test]
fn a_rule_returns_to_dry_run_if_it_could_take_other_files() {
    let cases = [
        ("cold", "> 1h", ">  60min", Mode::Active),
        ("cold", "archive_id: 2", "archive_id: 3", Mode::Active),
        ("cold", "> 1h", "> 1min", Mode::DryRun),
        ("cold", "80%", "8%", Mode::DryRun),
        ("cold", "scratch", "tmp", Mode::DryRun),
        ("short", "grace: 10s", "grace: 1s", Mode::DryRun),
        ("short", "legal", "other", Mode::DryRun),
        ("twice", "mirrors: 2", "mirrors: 3", Mode::Active),
        ("twice", "mirrors: 2", "mirrors: 2, drop_others: true", Mode::DryRun),
    ];
    let approved = parse(POLICY);
    let enabled = approved.rules.iter().map(|rule| (rule.name.clone(), approved.definition(rule))).collect();
    let controls = Controls { enabled, ..Controls::default() };
    for (rule, old, new, expected) in cases {
        let changed = parse(&POLICY.replace(old, new));
        assert_eq!(controls.mode(&changed, decider(&changed, rule).rule), expected, "{old} to {new}");
    }
}

#[test]
fn the_stored_form_of_an_approval_does_not_change() {
    let policy = parse(POLICY);
    assert_eq!(
        policy.definition(decider(&policy, "short").rule),
        "remove\nwhen true unless false\nexclude path under \"scratch\"\n\
         after when path under \"legal\" unless false\ngrace 10"
    );
}
