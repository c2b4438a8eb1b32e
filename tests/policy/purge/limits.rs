//! Watermarks, and the share of the files that a rule may purge.

use std::fs::{self, File};

use harness::Testbed;
use harness::policy::Engine;

use super::super::tiers;
use super::{
    RULE, create_old, existing, json_lines, list_path, listed, logged, make_old, policy, run_until_gone,
    start_and_publish,
};

const WATERMARK: &str = "watermark: {high: 85%, low: 75%, per_ost: true}";

#[test]
fn a_watermark_purges_only_the_oldest_listed_files_that_it_needs() {
    let bed = tiers::start("purge-watermark");
    let files = tiers::create(&bed, "flash", &[40, 90, 50, 80, 60, 1, 2]);
    let engine = start_and_publish(&bed, &policy(WATERMARK));
    assert_eq!(listed(&bed).len(), 5);
    assert_eq!(engine.run(RULE)["end"], "below_watermark");

    tiers::create(&bed, "flash", &[3, 4]);
    run_until_gone(&bed, &engine, "flash/90");
    assert_eq!(logged(&bed, &engine), ["deleted flash/80", "deleted flash/90"]);
    assert_eq!(files.iter().filter(|file| file.exists()).count(), 5);
}

#[test]
fn a_watermark_of_inodes_starts_a_purge() {
    let bed = Testbed::start("purge-inodes");
    create_old(&bed, &["a", "b"]);
    let watermark = |high: u64| policy(&format!("inode_watermark: {{high: {high}, low: 1}}"));
    let mut engine = start_and_publish(&bed, &watermark(1 << 50));
    assert_eq!(engine.run(RULE)["end"], "below_watermark");

    engine.reload(&watermark(2));
    engine.enable(RULE);
    assert_eq!(run_until_gone(&bed, &engine, "a")["end"], "out_of_candidates");
}

#[test]
fn two_rules_with_a_quarantine_purge_the_excess_only_once() {
    let bed = tiers::start("purge-two-rules");
    tiers::create(&bed, "flash", &[40, 41, 42, 50, 51, 52, 1, 2, 3]);
    let first = policy(&format!("{WATERMARK}, quarantine: 7d, when: last_access > 45d"));
    let second = policy(&format!("{WATERMARK}, quarantine: 7d")).replace(RULE, "other");
    let engine = Engine::start(&bed, &(first + second.trim_start_matches("rules:")));
    for rule in ["other", RULE] {
        engine.enable(rule);
        engine.run(rule);
    }

    // The notices of the other rule have started earlier, so they have ended too.
    run_until_gone(&bed, &engine, "flash/52");
    engine.run("other");
    assert_eq!(engine.rule("other")["purge"]["listed"]["files"], 3);
    assert_eq!(logged(&bed, &engine), ["quarantined flash/51", "quarantined flash/52"]);

    // An undeleted file frees no space, so another one must go. Unless it is used, it is the oldest one again
    // after its new notice.
    super::quarantine::undelete(&bed, &engine, "flash/52");
    fs::read(bed.mount(0).join("flash/52")).unwrap();
    run_until_gone(&bed, &engine, "flash/50");
}

#[test]
fn a_sparse_file_counts_only_with_its_blocks() {
    let bed = tiers::start("purge-sparse");
    tiers::create(&bed, "flash", &[31, 32, 33, 1, 2, 3, 4, 5, 6]);
    let sparse = bed.mount(0).join("flash/sparse");
    File::create(&sparse).unwrap().set_len(1 << 40).unwrap();
    make_old(&sparse);
    let engine = start_and_publish(&bed, &policy(&format!("{WATERMARK}, quarantine: 7d")));

    run_until_gone(&bed, &engine, "flash/sparse");
    assert_eq!(existing(&bed, &["flash/31", "flash/32", "flash/33"]), ["flash/31"]);
    assert!(engine.rule(RULE)["purge"]["quarantined"]["bytes"].as_u64().unwrap() < 3 * tiers::FILE_BYTES);
}

#[test]
fn the_runs_of_one_day_have_one_share_even_across_a_restart() {
    let bed = Testbed::start("purge-share");
    let names: Vec<_> = (0..110).map(|number| number.to_string()).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    create_old(&bed, &names);
    let mut engine = start_and_publish(&bed, &policy("").replace("100%", "10%"));

    // A share is at least 100 files.
    bed.wait("a run reaches its cap", || engine.run(RULE)["end"] == "capped");
    engine.stop();
    engine.spawn();
    engine.wait_scanned();
    assert_eq!(engine.run(RULE)["end"], "capped");
    assert_eq!(existing(&bed, &names).len(), 10);
}

#[test]
fn a_purge_that_its_limit_keeps_behind_raises_an_alert() {
    let bed = Testbed::start("purge-behind");
    let names = ["a", "b", "c", "d", "e"];
    create_old(&bed, &names);
    let engine = start_and_publish(&bed, &policy("").replace("max_share: 100%", "max_files: 1"));

    bed.wait("the rule is behind", || {
        engine.run(RULE);
        engine.has_alert("rule_behind")
    });
    assert_eq!(existing(&bed, &names).len(), 2);
    assert_eq!(engine.rule(RULE)["last"]["overdue"]["files"], 2);

    bed.wait("the rule has caught up", || engine.run(RULE)["end"] == "completed");
    assert!(!engine.has_alert("rule_behind"));
}

#[test]
fn a_lower_watermark_keeps_the_notices() {
    let bed = Testbed::start("purge-lower-watermark");
    create_old(&bed, &["old"]);
    let rule = |high: u32| policy(&format!("notice: 7d, inode_watermark: {{high: {high}%, low: 50%}}"));
    let mut engine = start_and_publish(&bed, &rule(99));
    let list = list_path(&bed, rustix::process::geteuid().as_raw());
    let published = fs::read_to_string(&list).unwrap();

    engine.reload(&rule(90));
    bed.wait("the rule is a dry run again", || engine.rule(RULE)["mode"] == "dry_run");
    engine.run(RULE);
    assert_eq!(engine.rule(RULE)["purge"]["listed"]["files"], 1);
    assert_eq!(fs::read_to_string(&list).unwrap(), published);
}

#[test]
fn the_quarantine_of_another_pool_does_not_count_as_freed() {
    let bed = tiers::start("purge-two-pools");
    tiers::create(&bed, "disk", &[60, 61, 62, 63, 64, 65]);
    let watermark = "watermark: {pool: flash, high: 85%, low: 75%}";
    let flash = policy(&format!("{watermark}, when: pool == flash")).replace(RULE, "flash");
    let disk = policy("quarantine: 7d, when: pool == disk");
    let engine = start_and_publish(&bed, &(flash + disk.trim_start_matches("rules:")));
    run_until_gone(&bed, &engine, "disk/60");

    // The notices must begin together. Otherwise the two younger files could be due first, and free enough.
    let files = tiers::create(&bed, "flash", &[40, 41, 42, 1, 2, 3, 4, 5, 6]);
    bed.wait("the old files are indexed", || {
        json_lines(&engine, &["find", "pool == flash and type == file and last_access > 30d"]).len() == 3
    });

    engine.enable("flash");
    bed.wait("the oldest file in the full pool is purged", || {
        engine.run("flash");
        !files[2].exists()
    });
}

#[test]
fn a_watermark_raises_an_alert_if_its_rule_is_capped_or_paused() {
    let bed = Testbed::start("purge-watermark-alerts");
    create_old(&bed, &["a", "b", "c"]);
    let rule = |high: u64| {
        policy(&format!("inode_watermark: {{high: {high}, low: 1}}"))
            .replace("max_share: 100%", "max_files: 1")
    };
    let mut engine = start_and_publish(&bed, &rule(1 << 50));
    engine.ctool(&["policy", "pause", RULE]);
    engine.reload(&rule(2));
    bed.wait("the paused rule has an alert", || engine.has_alert("watermark_rule_inactive"));

    engine.ctool(&["policy", "resume", RULE]);
    engine.enable(RULE);
    bed.wait("the rule is capped", || engine.run(RULE)["end"] == "capped");
    assert!(engine.has_alert("watermark_unreachable"));
}
