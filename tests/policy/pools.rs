//! Rules that drop mirrors by watermark, and that empty an OST within its pool.

use std::fs;

use harness::TestbedSettings;
use harness::policy::Engine;
use lustre_sim::storage::{Health, OstSettings};

use super::tiers::{self, FILE_BYTES, content, create, lfs, mirrors};

#[test]
fn a_full_pool_loses_the_mirrors_of_its_least_recently_used_files() {
    let bed = tiers::start("mirror-watermark");
    let files = create(&bed, "flash", &[2, 9, 1, 8, 30]);
    for days in [2, 9, 1, 8] {
        lfs(&bed, &format!("mirror extend -N -p disk flash/{days}"));
    }
    let policy = "rules:
  - {name: cool, action: mirror, pools: [disk], drop_others: true, quiet: 0s,
     watermark: {pool: flash, high: 85%, low: 75%}}";
    let engine = Engine::start(&bed, policy);
    assert_eq!(engine.run("cool")["end"], "below_watermark");

    let configure = |ost, settings| bed.lustre().client().set_ost(ost, settings).unwrap();
    configure(0, OstSettings { other_bytes: Some(4 * FILE_BYTES), ..OstSettings::default() });
    let dry_run = engine.run("cool");
    assert!(dry_run["end"] == "dry_run" && dry_run["selected"]["files"] == 2, "{dry_run}");

    configure(1, OstSettings { health: Some(Health::Degraded), ..OstSettings::default() });
    engine.enable("cool");
    assert_eq!(engine.run("cool")["done"]["files"], 0);

    configure(1, OstSettings { health: Some(Health::Healthy), ..OstSettings::default() });
    assert_eq!(engine.run("cool")["end"], "below_watermark");
    let layouts: Vec<_> = files.iter().map(|file| mirrors(&bed, file)).collect();
    assert_eq!(layouts, ["flash disk", "disk", "flash disk", "disk", "flash"]);
}

#[test]
fn a_file_that_was_read_since_indexing_keeps_its_mirror() {
    let bed = tiers::start("mirror-read");
    let files = create(&bed, "flash", &[2, 9, 1, 8, 3]);
    for days in [2, 9, 1, 8, 3] {
        lfs(&bed, &format!("mirror extend -N -p disk flash/{days}"));
    }
    let policy = "rules:
  - {name: cool, action: mirror, pools: [disk], drop_others: true, quiet: 0s,
     watermark: {pool: flash, high: 85%, low: 75%}}";
    let engine = Engine::start(&bed, policy);
    assert_eq!(engine.run("cool")["end"], "below_watermark");

    fs::read(&files[1]).unwrap();
    let filled = OstSettings { other_bytes: Some(4 * FILE_BYTES), ..OstSettings::default() };
    bed.lustre().client().set_ost(0, filled).unwrap();
    engine.enable("cool");
    bed.wait("the pool is below its watermark", || engine.run("cool")["end"] == "below_watermark");
    let layouts: Vec<_> = files.iter().map(|file| mirrors(&bed, file)).collect();
    assert_eq!(layouts, ["flash disk", "flash disk", "flash disk", "disk", "disk"]);
}

#[test]
fn an_ost_is_emptied_into_the_rest_of_its_pool() {
    let bed = tiers::start_with(TestbedSettings::new("evacuate").argument("--osts=3"));
    let mut files = create(&bed, "disk", &[1, 2, 3]);
    files.push(bed.mount(0).join("disk/empty"));
    fs::write(&files[3], "").unwrap();
    let engine = Engine::start(&bed, "rules: [{name: retire, action: migrate, from_osts: [1], quiet: 0s}]");
    assert_eq!(engine.run("retire")["failed"], 4, "the pool has no other OST");

    bed.lustre().client().add_to_pool("disk", 2).unwrap();
    engine.run("retire");
    for file in &files {
        assert_eq!(bed.lustre().client().layout(file).unwrap().mirrors()[0].ost, 2);
        assert_eq!(mirrors(&bed, file), "disk");
    }
    assert!(fs::read(&files[0]).unwrap() == content(&files[0]));
}

#[test]
fn check_and_explain_tell_why_an_ost_would_not_be_emptied() {
    let bed = tiers::start("evacuate-obstacles");
    let files = create(&bed, "flash", &[1]);
    lfs(&bed, "mirror extend -N -p disk flash/1");
    let engine = Engine::start(&bed, "rules: [{name: retire, action: migrate, from_osts: [0, 1, 9]}]");
    let output_of = |arguments: &[&str]| {
        let output = engine.ctool(arguments);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    let findings = output_of(&["policy", "check"]);
    assert!(findings.contains("has no OST 9") && findings.contains("no OST remains"), "{findings}");
    let explanation = output_of(&["policy", "explain", files[0].to_str().unwrap()]);
    assert!(explanation.contains("the file has mirrors"), "{explanation}");
}

#[test]
fn more_rules_than_may_read_the_index_at_once_all_get_their_turn() {
    let bed = tiers::start("many-rules");
    let rules: String = (0..12).map(|number| format!("\n  - {{name: r{number}, action: resync}}")).collect();
    let engine = Engine::start(&bed, &format!("rules:{rules}"));
    bed.wait("each rule has run", || {
        engine.status()["rules"].as_array().unwrap().iter().all(|rule| rule["last"]["end"] == "completed")
    });
}
