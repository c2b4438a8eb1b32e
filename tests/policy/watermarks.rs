//! Rules that free space on full OSTs and pools.

use harness::Testbed;
use harness::policy::Engine;
use lustre_sim::storage::{Health, OstSettings};

use super::start_hsm;
use super::tiers::{self, FILE_BYTES, archive, content, create, mirrors, released};

/// Makes an OST fuller than its files do.
fn occupy(bed: &Testbed, ost: u32, percent: u64) {
    let settings = OstSettings { other_bytes: Some(percent * FILE_BYTES / 10), ..OstSettings::default() };
    bed.lustre().client().set_ost(ost, settings).unwrap();
}

fn release_rule(watermark: &str) -> String {
    format!("rules: [{{name: space, action: release, watermark: {{high: 85%, low: 75%, {watermark}}}}}]")
}

#[test]
fn a_full_ost_releases_its_least_recently_used_files_down_to_the_low_watermark() {
    let bed = tiers::start("ost-watermark");
    let _hsm = start_hsm(&bed);
    let files = [create(&bed, "flash", &[2, 9, 1, 8, 3]), create(&bed, "disk", &[20, 30])].concat();
    archive(&bed, &files);
    let engine = Engine::start(&bed, &release_rule("per_ost: true"));

    occupy(&bed, 0, 30);
    assert_eq!(engine.run("space")["end"], "below_watermark");
    occupy(&bed, 0, 40);
    assert_eq!(engine.run("space")["end"], "dry_run");
    assert!(released(&bed, &files).is_empty());

    engine.enable("space");
    engine.run("space");
    assert_eq!(released(&bed, &files), ["flash/8", "flash/9"]);
    assert_eq!(engine.run("space")["end"], "below_watermark");
    assert!(bed.lustre().read(&files[1]).finish().unwrap() == content(&files[1]));
}

#[test]
fn a_pool_watermark_ignores_other_pools() {
    let bed = tiers::start("pool-watermark");
    let _hsm = start_hsm(&bed);
    let files = [create(&bed, "flash", &[20, 30]), create(&bed, "disk", &[3, 1, 2])].concat();
    archive(&bed, &files);
    occupy(&bed, 0, 80);
    let engine = Engine::start(&bed, &release_rule("pool: disk, per_ost: false"));
    engine.enable("space");
    assert_eq!(engine.run("space")["end"], "below_watermark");

    occupy(&bed, 1, 60);
    engine.run("space");
    assert_eq!(released(&bed, &files), ["disk/2", "disk/3"]);
}

#[test]
fn a_file_system_watermark_compares_the_sum_of_all_osts() {
    let bed = tiers::start("sum-watermark");
    let _hsm = start_hsm(&bed);
    let files = [create(&bed, "flash", &[1, 8, 2]), create(&bed, "disk", &[9, 3, 7])].concat();
    archive(&bed, &files);
    occupy(&bed, 0, 66);
    let engine = Engine::start(&bed, &release_rule("per_ost: false"));
    engine.enable("space");
    assert_eq!(engine.run("space")["end"], "below_watermark");

    occupy(&bed, 1, 50);
    engine.run("space");
    assert_eq!(released(&bed, &files), ["disk/7", "disk/9", "flash/8"]);
}

#[test]
fn only_archived_files_are_released_even_while_another_ost_is_down() {
    let bed = tiers::start("few-candidates");
    let _hsm = start_hsm(&bed);
    let files = create(&bed, "flash", &[1, 7, 8, 9]);
    archive(&bed, &files[..1]);
    occupy(&bed, 0, 60);
    bed.lustre()
        .client()
        .set_ost(1, OstSettings { health: Some(Health::Down), ..OstSettings::default() })
        .unwrap();
    let engine = Engine::start(&bed, &release_rule("per_ost: true"));
    engine.enable("space");
    assert_eq!(engine.run("space")["end"], "out_of_candidates");
    assert_eq!(released(&bed, &files), ["flash/1"]);
}

#[test]
fn a_full_pool_migrates_its_least_recently_used_files() {
    let bed = tiers::start("migrate-watermark");
    let files = create(&bed, "flash", &[2, 9, 1, 8]);
    let policy = "rules: [{name: spill, action: migrate, pool: disk, quiet: 0s, watermark: {pool: flash, high: 85%, low: 75%}}]";
    let engine = Engine::start(&bed, policy);
    assert_eq!(engine.run("spill")["end"], "below_watermark");

    occupy(&bed, 0, 50);
    engine.run("spill");
    let pools: Vec<_> = files.iter().map(|file| mirrors(&bed, file)).collect();
    assert_eq!(pools, ["flash", "disk", "flash", "disk"]);
}
