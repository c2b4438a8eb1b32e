//! The published lists, their notice periods and their notifications.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use harness::policy::Engine;
use harness::{Testbed, write_program};
use serde_json::Value;

use super::{
    NOBODY, RULE, create_old, existing, list_path, listed, listed_for, policy, run_until_gone,
    spawn_with_clock_ahead, start_and_publish,
};

fn explain(bed: &Testbed, engine: &Engine<'_>, name: &str) -> String {
    let output = engine.ctool(&["policy", "explain", bed.mount(0).join(name).to_str().unwrap()]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_file_stays_during_its_notice_and_a_changed_rule_withdraws_the_list() {
    let bed = Testbed::start("purge-notice");
    create_old(&bed, &["old"]);
    let mut engine = start_and_publish(&bed, &policy("notice: 7d"));
    engine.run(RULE);
    assert_eq!(existing(&bed, &["old"]), ["old"]);

    let list = fs::read_to_string(list_path(&bed, rustix::process::geteuid().as_raw())).unwrap();
    let date = list.lines().last().unwrap().split([' ', '\t']).next().unwrap();
    assert!(explain(&bed, &engine, "old").contains(date), "{list}");

    engine.reload(&policy("notice: 8d"));
    assert_eq!(engine.run(RULE)["end"], "dry_run");
    assert!(listed(&bed).is_empty());

    engine.reload("rules: []");
    bed.wait("the lists are deleted", || existing(&bed, &[".coordinatool-purge/scratch"]).is_empty());
}

#[test]
fn a_list_has_the_paths_of_the_login_nodes() {
    let bed = Testbed::start("purge-login-mount");
    create_old(&bed, &["a/old"]);
    let _engine = start_and_publish(&bed, &format!("login_mount: /scratch\n{}", policy("notice: 7d")));
    assert_eq!(listed(&bed), ["/scratch/a/old"]);
}

#[test]
fn an_owner_gets_a_private_list_without_the_names_in_closed_directories() {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let bed = Testbed::start("purge-private");
    create_old(&bed, &["open/mine", "closed/secret", "open/other"]);
    for name in ["open/mine", "closed/secret"] {
        chown(bed.mount(0).join(name), Some(NOBODY), None).unwrap();
    }
    fs::set_permissions(bed.mount(0).join("closed"), Permissions::from_mode(0o711)).unwrap();
    let _engine = start_and_publish(&bed, &policy("notice: 7d"));

    assert_eq!(listed_for(&bed, NOBODY), ["-", "open/mine"]);
    assert_eq!(listed(&bed), ["open/other"]);
    let list = fs::metadata(list_path(&bed, NOBODY)).unwrap();
    assert_eq!((list.uid(), list.mode() & 0o777), (NOBODY, 0o400));
}

#[test]
fn an_owner_is_notified_once_per_list_even_across_a_restart() {
    let bed = Testbed::start("purge-notify");
    let program = bed.directory().join("notify");
    let letters = bed.directory().join("letters");
    fs::write(&program, format!("#!/bin/sh\necho \"$(cat)\" >> {}\n", letters.display())).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let listed_counts = || -> Vec<Value> {
        let text = fs::read_to_string(&letters).unwrap_or_default();
        let letters = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        letters.map(|letter| letter["listed"]["files"].clone()).collect()
    };

    create_old(&bed, &["a", "b"]);
    let keys = format!("notice: 7d, notify: {{program: {}}}", program.display());
    let mut engine = start_and_publish(&bed, &policy(&keys));
    bed.wait("the owner is notified", || listed_counts() == [2]);

    engine.stop();
    engine.spawn();
    engine.wait_scanned();
    engine.run(RULE);
    create_old(&bed, &["c"]);
    bed.wait("the next file is listed", || {
        engine.run(RULE);
        listed(&bed).len() == 3
    });
    bed.wait("the owner is notified again", || listed_counts().contains(&3.into()));
    assert_eq!(listed_counts(), [2, 3]);
}

#[test]
fn no_notice_starts_while_the_list_cannot_be_published() {
    let bed = Testbed::start("purge-no-list");
    create_old(&bed, &["old"]);
    let obstacle = list_path(&bed, rustix::process::geteuid().as_raw());
    fs::create_dir_all(&obstacle).unwrap();
    let engine = start_and_publish(&bed, &policy(""));
    assert!(engine.has_alert("purge_list_failed"));
    assert_eq!(engine.rule(RULE)["purge"]["listed"]["files"], 0);

    fs::remove_dir(&obstacle).unwrap();
    engine.run(RULE);
    assert_eq!(listed(&bed), ["old"]);
    assert!(!engine.has_alert("purge_list_failed"));
}

#[test]
fn a_failed_notification_is_repeated_after_its_date() {
    let bed = Testbed::start("purge-notify-late");
    let program = bed.directory().join("notify");
    let inbox = bed.directory().join("inbox");
    write_program(&program, &format!("#!/bin/sh\ncat > {}/letter\n", inbox.display()));
    create_old(&bed, &["old"]);
    let keys = format!("notice: 7d, notify: {{program: {}}}", program.display());
    let mut engine = start_and_publish(&bed, &policy(&keys));
    bed.wait("the delivery fails", || engine.alert("worker_failed", "notifications scratch").is_some());
    engine.stop();

    fs::create_dir(&inbox).unwrap();
    spawn_with_clock_ahead(&mut engine, "+8d");
    bed.wait("the owner is notified", || inbox.join("letter").exists());
}

#[test]
fn a_directory_of_a_user_in_the_place_of_the_lists_is_moved_aside() {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let bed = Testbed::start("purge-taken");
    create_old(&bed, &["old", ".coordinatool-purge/scratch/planted"]);
    chown(bed.mount(0).join(".coordinatool-purge"), Some(NOBODY), None).unwrap();
    let engine = start_and_publish(&bed, &policy("when: name == \"old\""));
    assert_eq!(listed(&bed), ["old"]);
    assert!(existing(&bed, &[".coordinatool-purge/scratch/planted"]).is_empty());
    run_until_gone(&bed, &engine, "old");
}

#[test]
fn an_owner_without_an_account_and_an_exemption_without_a_file_are_reported() {
    const UNKNOWN_UID: u32 = 4_123_456;
    let bed = Testbed::start("purge-account");
    create_old(&bed, &["orphan", "run[2024]/mesh"]);
    std::os::unix::fs::chown(bed.mount(0).join("orphan"), Some(UNKNOWN_UID), None).unwrap();
    let exemptions = r#"exemptions: [{when: 'path under "run[2024]"'}, {when: 'path under "r*"'}]"#;
    let engine = start_and_publish(&bed, &policy(exemptions));

    assert!(engine.has_alert("purge_owner_unknown"));
    assert_eq!(
        engine.rule(RULE)["purge"]["unmatched_exemptions"],
        serde_json::json!([r#"path under "run[2024]""#])
    );

    super::run_until_gone(&bed, &engine, "orphan");
    assert!(!engine.has_alert("purge_owner_unknown"));
}
