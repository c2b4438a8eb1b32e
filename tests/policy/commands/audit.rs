//! `ctool copy audit`.

use std::fs;

use harness::Testbed;

use super::Site;

#[test]
fn missing_copies_and_orphans_are_listed() {
    let bed = Testbed::start("policy-audit");
    let mut site = Site::start(&bed, "");
    site.write(&[("d/good", "1"), ("d/missing", "2"), ("d/deleted", "3"), ("d/late", "4"), ("d/dirty", "5")]);
    site.archive();
    fs::remove_file(site.path("d/deleted")).unwrap();
    site.wait_until_deleted("d/deleted");
    site.engine.stop();

    // The index misses these changes, and they must not become findings.
    fs::remove_file(site.path("d/late")).unwrap();
    fs::remove_file(site.copy_path(1, &site.fid("d/dirty"))).unwrap();
    site.write(&[("d/dirty", "modified")]);
    let summary = site.json("copy audit", 0)["summary"].take();
    assert!(
        summary["copies"] == 4 && summary["missing"] == 0 && summary["orphans"]["files"] == 0,
        "{summary}"
    );

    fs::remove_file(site.copy_path(1, &site.fid("d/missing"))).unwrap();
    let good = site.fid("d/good");
    let unknown = format!("{}:0xfff:0x0", good.trim_start_matches('[').split(':').next().unwrap());
    for orphan in [site.copy_path(2, &good), site.copy_path(1, &unknown)] {
        fs::create_dir_all(orphan.parent().unwrap()).unwrap();
        fs::write(orphan, "1").unwrap();
    }
    let report = site.run("copy audit", 1);
    for expected in ["missing: d/missing: ", "belongs to archive 1", "does not exist", "1 missing, 2 orphans"]
    {
        assert!(report.contains(expected), "{expected}");
    }
    assert_eq!(site.json("copy audit --archive 2", 1)["summary"]["orphans"]["files"], 1);

    fs::rename(bed.directory().join("destination1"), bed.directory().join("unmounted")).unwrap();
    let report = site.run("copy audit", 1);
    assert!(report.contains("unavailable"));
    assert!(site.json_lines("copy audit", 1).iter().all(|line| line["finding"] != "missing"));
}
