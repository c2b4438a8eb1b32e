//! The quarantine, and undelete from it.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::time::SystemTime;

use harness::policy::Engine;
use harness::{Control, Testbed};

use super::super::{start_hsm, tiers};
use super::{
    RULE, batches, create_old, existing, json_lines, listed, logged, make_old, policy, run_until_gone,
    spawn_with_clock_ahead, start_and_publish,
};

/// Repeats `ctool undelete` until the engine has recorded the deletion.
pub(super) fn undelete(bed: &Testbed, engine: &Engine<'_>, name: &str) {
    let path = bed.mount(0).join(name);
    bed.wait(&format!("{name} is undeleted"), || {
        engine.ctool(&["undelete", path.to_str().unwrap()]).status.success() && path.exists()
    });
}

#[test]
fn undelete_brings_the_same_file_back_with_its_hard_links() {
    let bed = Testbed::start("quarantine");
    bed.lustre().make_directory("remote", 1);
    create_old(&bed, &["a/one", "remote/two", "a/stays"]);
    let path = |name: &str| bed.mount(0).join(name);
    fs::hard_link(path("a/one"), path("a/link")).unwrap();
    let inode = fs::metadata(path("a/one")).unwrap().ino();
    let engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    assert_eq!(listed(&bed), ["a/link", "a/one", "a/stays", "remote/two"]);

    run_until_gone(&bed, &engine, "a/one");
    assert!(existing(&bed, &["a/one", "a/link", "remote/two", "a/stays"]).is_empty());
    assert_eq!(engine.rule(RULE)["purge"]["quarantined"]["files"], 3);
    let records = json_lines(&engine, &["undelete", "--list", path("a/stays").to_str().unwrap()]);
    assert_eq!(records[0]["copy"], "quarantine");

    for name in ["a/one", "a/link", "remote/two"] {
        undelete(&bed, &engine, name);
    }
    assert_eq!(["a/one", "a/link"].map(|name| fs::metadata(path(name)).unwrap().ino()), [inode; 2]);
    assert_eq!(fs::read_to_string(path("remote/two")).unwrap(), "remote/two");
}

#[test]
fn the_end_of_the_quarantine_deletes_only_the_files_that_are_still_there() {
    let bed = Testbed::start("quarantine-end");
    create_old(&bed, &["lost", "saved"]);
    let engine = start_and_publish(&bed, &policy("quarantine: 2s"));
    run_until_gone(&bed, &engine, "lost");
    undelete(&bed, &engine, "saved");
    fs::read(bed.mount(0).join("saved")).unwrap();

    bed.wait("the quarantine is empty", || {
        engine.run(RULE);
        batches(&bed) == 0
    });
    assert_eq!(logged(&bed, &engine), ["deleted lost", "quarantined lost", "quarantined saved"]);
    assert_eq!(existing(&bed, &["lost", "saved"]), ["saved"]);
    assert!(!engine.ctool(&["undelete", bed.mount(0).join("lost").to_str().unwrap()]).status.success());
}

#[test]
fn undelete_can_select_only_the_purged_files_and_shows_when_they_go() {
    let bed = Testbed::start("quarantine-purged-only");
    create_old(&bed, &["a/purged"]);
    let directory = bed.mount(0).join("a");
    fs::write(directory.join("deleted"), "").unwrap();
    let engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    fs::remove_file(directory.join("deleted")).unwrap();
    run_until_gone(&bed, &engine, "a/purged");

    let directory = directory.to_str().unwrap();
    bed.wait("both are recorded", || json_lines(&engine, &["undelete", "--list", directory]).len() == 2);
    let purged = json_lines(&engine, &["undelete", "--list", "--purged", directory]);
    assert_eq!(purged.len(), 1);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let remaining = purged[0]["quarantined_until"].as_u64().unwrap() - now;
    assert!((7 * 86_400 - 600..=7 * 86_400).contains(&remaining), "{purged:?}");

    json_lines(&engine, &["undelete", "--purged", directory]);
    assert_eq!(existing(&bed, &["a/purged", "a/deleted"]), ["a/purged"]);
}

#[test]
fn directories_that_have_swapped_their_names_get_their_own_files_back() {
    let bed = Testbed::start("quarantine-swapped");
    create_old(&bed, &["a/x/f", "a/y/f"]);
    let path = |name: &str| bed.mount(0).join("a").join(name);
    let engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    run_until_gone(&bed, &engine, "a/x/f");
    for (old, new) in [("x", "t"), ("y", "x"), ("t", "y")] {
        fs::rename(path(old), path(new)).unwrap();
    }

    for name in ["a/x/f", "a/y/f"] {
        undelete(&bed, &engine, name);
    }
    assert_eq!(["x/f", "y/f"].map(|name| fs::read_to_string(path(name)).unwrap()), ["a/y/f", "a/x/f"]);
    let listing = engine.ctool(&["undelete", "--list", path("").to_str().unwrap()]);
    assert_eq!(listing.status.code(), Some(3), "{listing:?}");
}

#[test]
fn a_blocked_rule_refuses_to_empty_its_quarantine() {
    let bed = Testbed::start("quarantine-blocked");
    create_old(&bed, &["old"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    run_until_gone(&bed, &engine, "old");
    engine.stop();
    spawn_with_clock_ahead(&mut engine, "+1h");
    bed.wait("the rule is blocked", || !engine.rule(RULE)["blocked"].is_null());

    assert_eq!(engine.ctool(&["policy", "empty-quarantine", RULE, "--yes"]).status.code(), Some(1));
    assert_eq!(batches(&bed), 1);
}

#[test]
fn an_emptied_quarantine_returns_its_protected_files() {
    let bed = Testbed::start("quarantine-emptied");
    create_old(&bed, &["lost", "protected"]);
    let rule = policy("quarantine: 7d");
    let mut engine = start_and_publish(&bed, &rule);
    run_until_gone(&bed, &engine, "lost");
    let exit_code = |engine: &Engine<'_>, arguments: &[&str]| {
        engine.ctool(&[&["policy", "empty-quarantine", RULE], arguments].concat()).status.code()
    };
    assert_eq!(exit_code(&engine, &[]), Some(2));

    engine.act("pause");
    assert_eq!(exit_code(&engine, &["--yes"]), Some(1));
    engine.act("resume");
    engine.run(RULE);
    assert_eq!(engine.rule(RULE)["purge"]["quarantined"]["files"], 2);

    engine.reload(&format!("exclude: name == \"protected\"\n{rule}"));
    engine.enable(RULE);
    assert_eq!(exit_code(&engine, &["--yes"]), Some(0));
    bed.wait("the quarantine is empty", || batches(&bed) == 0);
    assert_eq!(existing(&bed, &["lost", "protected"]), ["protected"]);
    assert!(logged(&bed, &engine).contains(&"deleted lost".to_owned()));
}

#[test]
fn the_quarantine_outlives_the_index_and_its_rule() {
    let bed = Testbed::start("quarantine-lost-index");
    create_old(&bed, &["a/one", "a/two"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    run_until_gone(&bed, &engine, "a/one");

    engine.stop();
    fs::remove_dir_all(engine.state_dir()).unwrap();
    engine.spawn();
    engine.wait_scanned();
    engine.run(RULE);
    assert!(engine.has_alert("quarantine_not_emptied"));
    engine.enable(RULE);
    engine.run(RULE);
    undelete(&bed, &engine, "a/one");
    assert_eq!(fs::read_to_string(bed.mount(0).join("a/one")).unwrap(), "a/one");

    engine.reload("rules: []");
    bed.wait("the quarantine is reported", || engine.has_alert("quarantine_not_emptied"));
}

#[test]
fn a_scan_only_engine_can_undelete_too() {
    let bed = Testbed::start("quarantine-scan-only");
    create_old(&bed, &["a/one"]);
    let engine = start_and_publish(&bed, &format!("changelog_user: none\n{}", policy("quarantine: 7d")));
    run_until_gone(&bed, &engine, "a/one");
    undelete(&bed, &engine, "a/one");
}

#[test]
fn with_hsm_the_copy_of_a_quarantined_file_is_not_removed() {
    let bed = Testbed::start("quarantine-hsm");
    let _hsm = start_hsm(&bed);
    create_old(&bed, &["purged", "deleted"]);
    let files = ["purged", "deleted"].map(|name| bed.mount(0).join(name));
    tiers::archive(&bed, &files);
    make_old(&files[0]);
    let keys = "quarantine: 7d, when: name == \"purged\"";
    let remove = "  - {name: expire, action: remove, grace: 1s, every: 1d, limits: {max_share: 100%}}";
    let engine = start_and_publish(&bed, &format!("{}\n{remove}", policy(keys)));
    engine.enable("expire");

    run_until_gone(&bed, &engine, "purged");
    fs::remove_file(&files[1]).unwrap();
    let report = bed.wait_for("a copy is removed", || {
        let report = engine.run("expire");
        (report["done"]["files"] != 0).then_some(report)
    });
    assert_eq!(report["done"]["files"], 1);

    undelete(&bed, &engine, "purged");
    assert_ne!(bed.lustre().hsm_states(&files[..1])[0].flags & harness::ARCHIVED, 0);
}

#[test]
fn a_later_exclusion_returns_a_file_and_a_longer_quarantine_keeps_one() {
    let bed = Testbed::start("quarantine-changed-rule");
    create_old(&bed, &["keep/one", "two"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 5s"));
    run_until_gone(&bed, &engine, "two");

    engine.reload(&policy("quarantine: 7d"));
    engine.enable(RULE);
    let uptime = || engine.rule(RULE)["purge"]["uptime"].as_u64().unwrap();
    let old_end = uptime() + 8;
    bed.wait("the earlier period ends", || {
        engine.run(RULE);
        uptime() > old_end
    });
    assert_eq!(batches(&bed), 1);

    engine.reload(&format!("exclude: path under \"keep\"\n{}", policy("notice: 7d, quarantine: 1s")));
    engine.enable(RULE);
    engine.run(RULE);
    assert_eq!(existing(&bed, &["keep/one", "two"]), ["keep/one"]);
    assert_eq!(batches(&bed), 0);
}

#[test]
fn a_used_file_whose_name_is_taken_stays_until_it_is_undeleted() {
    let bed = Testbed::start("quarantine-stranded");
    create_old(&bed, &["used", "idle"]);
    let path = |name: &str| bed.mount(0).join(name);
    let fid = bed.lustre().fids(&[path("used")]).remove(0);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 3s"));
    run_until_gone(&bed, &engine, "used");

    fs::write(path("used"), "another file").unwrap();
    let by_fid = File::open(path(&format!(".lustre/fid/{fid}"))).unwrap();
    by_fid.set_modified(SystemTime::now()).unwrap();
    drop(by_fid);
    bed.wait("the file is reported", || {
        engine.run(RULE);
        engine.rule(RULE)["purge"]["quarantine_problem"]["kind"] == "stranded_file"
    });
    assert!(engine.has_alert("quarantine_failed"));

    // Even a file that is old again is not deleted without a notice.
    engine.reload(&policy("notice: 7d").replace("age: 30d", "age: 1s"));
    engine.enable(RULE);
    engine.run(RULE);
    assert_eq!(logged(&bed, &engine), ["deleted idle", "quarantined idle", "quarantined used"]);
    json_lines(&engine, &["undelete", "--fid", &fid, "--to", path("saved").to_str().unwrap()]);
    assert_eq!(fs::read_to_string(path("saved")).unwrap(), "used");

    engine.run(RULE);
    assert_eq!(batches(&bed), 0);
    assert!(!engine.has_alert("quarantine_failed"));
}

#[test]
fn an_exemption_by_an_hsm_flag_is_tested_on_the_file_in_the_quarantine() {
    let bed = Testbed::start("quarantine-flag");
    create_old(&bed, &["marked", "plain"]);
    tiers::lfs(&bed, "hsm_set --noarchive marked");
    make_old(&bed.mount(0).join("marked"));
    let mut engine = start_and_publish(&bed, &policy("quarantine: 5s"));
    run_until_gone(&bed, &engine, "marked");

    engine.reload(&policy("notice: 7d, quarantine: 1s, exemptions: [{when: flag == noarchive}]"));
    engine.enable(RULE);
    bed.wait("the quarantine is empty", || {
        engine.run(RULE);
        batches(&bed) == 0
    });
    assert_eq!(existing(&bed, &["marked", "plain"]), ["marked"]);
}

#[test]
fn undelete_prefers_a_purged_file_to_the_empty_one_that_has_replaced_it() {
    let bed = Testbed::start("quarantine-empty-successor");
    create_old(&bed, &["run/input"]);
    let path = bed.mount(0).join("run/input");
    let engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    run_until_gone(&bed, &engine, "run/input");

    let versions = || json_lines(&engine, &["undelete", "--list", path.to_str().unwrap()]).len();
    assert_eq!(versions(), 1);
    fs::write(&path, "").unwrap();
    bed.wait("the new file is indexed", || engine.ctool(&["find", path.to_str().unwrap()]).status.success());
    fs::remove_file(&path).unwrap();
    assert_eq!(versions(), 2);

    engine.ctool(&["undelete", bed.mount(0).join("run").to_str().unwrap()]);
    assert_eq!(fs::read_to_string(&path).unwrap(), "run/input");
}

#[test]
fn a_large_batch_has_several_directories_on_one_mdt() {
    let bed = Testbed::start("purge-large-batch");
    let names: Vec<_> = (0..256).map(|number| format!("many/{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    create_old(&bed, &names);
    let _open = File::open(bed.mount(0).join("many/1")).unwrap();
    let engine = start_and_publish(&bed, &policy("quarantine: 7d"));

    run_until_gone(&bed, &engine, "many/0");
    assert_eq!(existing(&bed, &names), ["many/1"]);
    let batch = fs::read_dir(bed.mount(0).join(".coordinatool-policy/quarantine")).unwrap().next().unwrap();
    assert!(batch.unwrap().path().join("mdt.0.3").is_dir());

    undelete(&bed, &engine, "many/2");
    assert!(engine.ctool(&["policy", "empty-quarantine", RULE, "--yes"]).status.success());
    bed.wait("the quarantine is empty", || batches(&bed) == 0);
    assert_eq!(existing(&bed, &names), ["many/1", "many/2"]);
    assert_eq!(fs::read_to_string(bed.mount(0).join("many/2")).unwrap(), "many/2");
}

#[test]
fn a_renamed_rule_still_protects_the_files_that_it_has_purged() {
    let bed = Testbed::start("quarantine-renamed-rule");
    create_old(&bed, &["saved", "plain"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 5s"));
    run_until_gone(&bed, &engine, "saved");

    // The first rule takes over the batch.
    engine.reload(
        "rules:\n  - {name: first, action: purge, age: 90d, quarantine: 1s, every: 1d}\n  \
         - {name: renamed, action: purge, age: 30d, every: 1d, exemptions: [{when: name == \"saved\"}]}",
    );
    engine.enable("first");
    bed.wait("the quarantine is empty", || {
        engine.run("first");
        batches(&bed) == 0
    });
    assert_eq!(existing(&bed, &["saved", "plain"]), ["saved"]);
}

#[test]
fn undelete_of_the_purged_files_brings_back_the_hard_links_of_a_large_tree() {
    let bed = Testbed::start("quarantine-purged-links");
    let names: Vec<_> = (0..300).map(|number| format!("tree/a/{number}")).collect();
    create_old(&bed, &names.iter().map(String::as_str).collect::<Vec<_>>());
    let links = bed.mount(0).join("tree/b");
    fs::create_dir(&links).unwrap();
    for (number, name) in names.iter().enumerate() {
        fs::hard_link(bed.mount(0).join(name), links.join(number.to_string())).unwrap();
    }
    let engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    bed.wait("all files are purged", || {
        engine.run(RULE);
        links.read_dir().unwrap().count() == 0
    });

    let tree = bed.mount(0).join("tree");
    let tree = tree.to_str().unwrap();
    bed.wait("all names have records", || json_lines(&engine, &["undelete", "--list", tree]).len() == 600);
    assert!(engine.ctool(&["undelete", "--purged", tree]).status.success());
    assert_eq!(links.read_dir().unwrap().count(), 300);
}

#[test]
fn a_listed_file_that_is_overwritten_with_older_times_is_listed_anew() {
    let bed = Testbed::start("quarantine-set-back");
    create_old(&bed, &["overwritten", "plain"]);
    let engine = start_and_publish(&bed, &policy("notice: 3s, quarantine: 7d"));
    let path = bed.mount(0).join("overwritten");
    assert_eq!(listed(&bed), ["overwritten", "plain"]);

    fs::write(&path, "other data").unwrap();
    let long_ago = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    File::open(&path)
        .unwrap()
        .set_times(fs::FileTimes::new().set_accessed(long_ago).set_modified(long_ago))
        .unwrap();

    // Only a run after the end of the first notice can find the change, and it must not purge the file.
    let ended = SystemTime::now() + std::time::Duration::from_secs(5);
    bed.wait("the first notice has ended", || SystemTime::now() > ended);
    run_until_gone(&bed, &engine, "plain");
    assert_eq!(existing(&bed, &["overwritten"]), ["overwritten"]);
}

#[test]
fn an_exemption_in_a_new_narrower_rule_saves_a_quarantined_file() {
    let bed = Testbed::start("quarantine-split-rule");
    create_old(&bed, &["projects/saved", "projects/plain"]);
    let general = policy("quarantine: 7d");
    let mut engine = start_and_publish(&bed, &general);
    run_until_gone(&bed, &engine, "projects/saved");

    let narrow = "rules:\n  - {name: narrow, action: purge, age: 90d, when: 'path under \"projects\"', \
                  exemptions: [{when: name == \"saved\"}]}";
    engine.reload(&general.replace("rules:", narrow));
    engine.enable(RULE);
    let output = engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]);
    assert!(output.status.success(), "{output:?}");
    bed.wait("the quarantine is empty", || batches(&bed) == 0);
    assert_eq!(existing(&bed, &["projects/saved", "projects/plain"]), ["projects/saved"]);
}

#[test]
fn a_move_into_an_exempt_tree_also_saves_the_files_of_a_removed_directory() {
    for changelog_user in ["", "changelog_user: none\n"] {
        let bed = Testbed::start("quarantine-removed-directory");
        create_old(&bed, &["project/run/result"]);
        let rule = policy("quarantine: 7d, exemptions: [{when: 'path under \"keep\"'}]");
        let engine = start_and_publish(&bed, &format!("{changelog_user}{rule}"));
        run_until_gone(&bed, &engine, "project/run/result");

        fs::remove_dir(bed.mount(0).join("project/run")).unwrap();
        fs::rename(bed.mount(0).join("project"), bed.mount(0).join("keep")).unwrap();
        assert!(engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]).status.success());
        bed.wait("the file is kept without a name", || engine.has_alert("quarantine_failed"));

        assert!(engine.ctool(&["policy", "scan", "--wait"]).status.success());
        undelete(&bed, &engine, "keep/run/result");
        assert_eq!(fs::read_to_string(bed.mount(0).join("keep/run/result")).unwrap(), "project/run/result");
    }
}

#[test]
fn an_emptying_that_a_restart_has_interrupted_raises_an_alert() {
    let bed = Testbed::start("quarantine-interrupted-emptying");
    create_old(&bed, &["file"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    run_until_gone(&bed, &engine, "file");

    // The emptying waits for the stopped MDT.
    bed.lustre().client().command(&Control::StopMdt { index: 0 }, &[]).unwrap();
    assert!(engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]).status.success());
    bed.wait("the emptying has begun", || engine.rule(RULE)["purge"]["emptying"] == "running");
    engine.process().kill();
    bed.lustre().client().command(&Control::StartMdt { index: 0 }, &[]).unwrap();
    engine.spawn();
    bed.wait("the alert is raised", || engine.has_alert("quarantine_not_emptied"));
    engine.run(RULE);
    assert!(engine.has_alert("quarantine_not_emptied"));

    assert!(engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]).status.success());
    bed.wait("the alert ends", || !engine.has_alert("quarantine_not_emptied") && batches(&bed) == 0);
}

#[test]
fn an_inherited_batch_gets_the_longest_quarantine() {
    let bed = Testbed::start("quarantine-inherited-period");
    create_old(&bed, &["file"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 2s"));
    run_until_gone(&bed, &engine, "file");

    engine.reload(
        "rules:\n  - {name: first, action: purge, age: 90d, quarantine: 1s, every: 1d}\n  \
         - {name: renamed, action: purge, age: 30d, quarantine: 30d, every: 1d}",
    );
    engine.enable("first");
    engine.run("first");
    let ended = SystemTime::now() + std::time::Duration::from_secs(4);
    bed.wait("the first quarantine has ended", || SystemTime::now() > ended);
    engine.run("first");
    undelete(&bed, &engine, "file");
}

#[test]
fn the_exemption_of_a_rule_for_one_project_saves_only_the_files_of_that_project() {
    for (project, survivors) in [(0, &["file.h5"][..]), (4711, &[])] {
        let bed = Testbed::start("quarantine-project-rule");
        create_old(&bed, &["file.h5"]);
        let general = policy("quarantine: 7d");
        let mut engine = start_and_publish(&bed, &general);
        run_until_gone(&bed, &engine, "file.h5");

        let narrow = format!(
            "rules:\n  - {{name: narrow, action: purge, age: 90d, when: project == {project}, \
             exemptions: [{{when: name == \"*.h5\"}}]}}"
        );
        engine.reload(&general.replace("rules:", &narrow));
        engine.enable(RULE);
        let output = engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]);
        assert!(output.status.success(), "{output:?}");
        bed.wait("the quarantine is empty", || batches(&bed) == 0);
        assert_eq!(existing(&bed, &["file.h5"]), survivors, "{project}");
    }
}

#[test]
fn the_quarantine_is_not_emptied_while_the_policy_file_is_invalid() {
    let bed = Testbed::start("quarantine-invalid-policy");
    create_old(&bed, &["file"]);
    let mut engine = start_and_publish(&bed, &policy("quarantine: 7d"));
    run_until_gone(&bed, &engine, "file");

    fs::write(engine.policy_path(), "rules: [").unwrap();
    let output = engine.ctool(&["policy", "empty-quarantine", "--yes", RULE]);
    assert!(!output.status.success(), "{output:?}");

    engine.reload(&policy("quarantine: 7d"));
    engine.run(RULE);
    undelete(&bed, &engine, "file");
}
