//! Tests the path from files captured on a real Lustre, through the observer, to the web UI.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::lustre_files::write;
use crate::support::page::WebUi;
use crate::{assert_contains, printed};

#[test]
fn metrics_are_computed_from_real_lustre_files() {
    let mut page = WebUi::new();
    let lustre = page.directory.join("sys/fs/lustre");
    for (name, text) in printed::parameters() {
        let path = lustre.join(printed::path(&name));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    // Start with empty statistics for this OST, so that the captured counters appear as new activity.
    let stats = lustre.join("obdfilter/testfs0-OST0000/stats");
    fs::rename(&stats, lustre.join("later")).unwrap();
    fs::write(&stats, "").unwrap();
    let (_observer, address) = page.observe_own_directory();
    page.start(&format!("observe: server={address}"));
    page.wait_for_all("/fs?name=testfs0", &["2 MDT, 2 OST", "/dev/vdd", "2.17.57", ">healthy<"]);
    fs::rename(lustre.join("later"), &stats).unwrap();
    // The capture has 79 writes that took 384,806 µs in total.
    page.wait_for_text("/widget.csv?figure=latency&only=testfs0-OST0000", ",4870.96");
}

#[test]
fn a_failed_plugin_disk_names_the_affected_targets() {
    let mut page = WebUi::new();
    for (path, text) in [
        ("sys/fs/lustre/osd-ldiskfs/a-OST0000/mntdev", "/dev/sda"),
        ("sys/block/sda/size", "65536"),
        ("sys/block/sda/device/wwid", "naa.5000c500a1b2c3d1"),
    ] {
        write(page.directory.join(path), text);
    }
    let answer = r#"{"components": [
        {"id": "v", "kind": "volume", "wwid": "50:00:C5:00:A1:B2:C3:D1", "depends_on": ["d"], "state": "degraded"},
        {"id": "d", "kind": "disk", "name": "<script>", "state": "failed", "problem": "pulled"}]}"#;
    let plugin = page.directory.subdirectory("plugins").join("array");
    fs::set_permissions(plugin.parent().unwrap(), fs::Permissions::from_mode(0o755)).unwrap();
    harness::write_program(
        &plugin,
        &format!("#!/bin/sh\nexec cat {}\n", page.directory.join("answer").display()),
    );
    write(page.directory.join("answer"), answer);
    let (_observer, address) = page.observe_own_directory();
    page.start(&format!("observe: oss1={address}"));
    let alert = "disk &lt;script&gt; (pulled) has failed; affected targets: a-OST0000";
    page.wait_for_alert("storage", "oss1");
    assert_contains(&page.wait_for_text("/fs?name=a", "a-OST0000"), &[alert]);
    for path in ["/storage?components=oss1+failed", "/target?name=a-OST0000"] {
        assert!(!page.wait_for_text(path, ", plugin array").contains("<script>"), "{path}");
    }
    write(page.directory.join("answer"), "Segmentation fault");
    page.wait_for_alert("other", "plugin:array");
    assert_contains(
        &page.get("/alerts"),
        &["storage plugin array failed: cannot parse the plugin's output", alert],
    );
}
