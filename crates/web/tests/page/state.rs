//! Tests the web UI's persistent state.

use std::fs;
use std::process::Command;

use coordinatool_web::history::{Grid, History};
use coordinatool_web::metrics::ObjectKind;

use crate::support::page::{PASSWORD, WebUi};
use crate::{assert_contains, between};

#[test]
fn state_survives_a_crash_and_a_vanished_target_raises_an_alert() {
    let mut page = WebUi::new();
    let target = page.directory.subdirectory("sys/fs/lustre/osd-zfs/a-OST0000");
    for (file, text) in [("kbytestotal", "1000"), ("kbytesavail", "50"), ("mntdev", "<script>")] {
        fs::write(target.join(file), text).unwrap();
    }
    let (mut observer, address) = page.observe_own_directory();
    let config = format!("observe: <script>={address}");
    page.start(&config);
    page.wait_for_alert("target_full", "a-OST0000");
    let alerts = page.get("/alerts");
    assert_contains(&alerts, &["space usage is 95 %"]);
    page.post(&format!("/alert?{}", between(&alerts, "/alert?", "\"")), "do=3600&note=ordered");
    page.post("/dashboard?do=add&widget=/widget?figure=space", "name=Night");
    page.post("/dashboard?do=default", "name=Night");
    page.wait_for_text("/widget.csv?figure=used", ",972800\n");
    for path in ["/fs?name=a", "/widget?figure=used&by=server&chart=heat", "/widget?figure=used&by=server"] {
        assert!(!page.wait_for_text(path, "&lt;script&gt;").contains("<script>"), "{path}");
    }

    page.start(&config);
    page.wait_for_all("/", &["1 muted", "<b>Night</b>"]);
    page.wait_for_text("/events.csv", "muted,ordered");
    observer.kill();
    page.start(&config);
    page.wait_for_alert("target_unknown", "a-OST0000");
    assert_contains(&page.get("/"), &["is not mounted on any responding server"]);
    page.wait_for_text("/widget.csv?figure=used", ",972800\n");
    page.post("/forget?name=a", "");
    page.start(&config);
    page.wait_for_text("/api/v1/site", "\"targets\":[]");
}

#[test]
fn a_state_directory_of_format_1_loads_completely() {
    let mut page = WebUi::new();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/formats/web-state-1.tar.gz");
    assert!(Command::new("tar").args(["-xzof", sample, "-C"]).arg(page.state()).status().unwrap().success());
    // The sample's data is old, so read it relative to the time at which it was written.
    const WRITTEN: u64 = 1_798_171_053;
    let column = ObjectKind::Ost.metrics().iter().position(|metric| metric.name == "used").unwrap();
    for days in [0, 3, 99] {
        let grid = Grid::new(&(WRITTEN - 60..WRITTEN), 6, WRITTEN + days * 86_400);
        assert!(
            History::open(&page.state()).unwrap().read(
                ObjectKind::Ost,
                "a-OST0000",
                column..column + 1,
                &grid
            )[0]
            .contains(&972_800.0)
        );
    }
    page.start("observe: 127.0.0.1:0");
    let login = page.request("/login", &["-d", &format!("name=operator&password={PASSWORD}")]);
    assert_contains(
        &page.request("/", &["-b", between(&login, "set-cookie: ", ";")]),
        &["<b>Night</b>", "OST space used (%)"],
    );
    page.token = page.user("add script --token");
    // The `cleared` event proves that the sample's stored alert was loaded.
    page.wait_for_all("/events.csv", &["<script>,cleared", "muted,ordered"]);
}

#[test]
fn a_generated_client_reads_the_web_ui() {
    let mut page = WebUi::new();
    let target = page.directory.subdirectory("sys/fs/lustre/osd-zfs/a-OST0000");
    for (file, text) in [("kbytestotal", "1000"), ("kbytesavail", "10")] {
        fs::write(target.join(file), text).unwrap();
    }
    let (_observer, address) = page.observe_own_directory();
    page.start(&format!("observe: oss={address}"));

    // Empty lists match any schema, so wait for the alert about the full target.
    page.wait_for_text("/api/v1/site", "\"started_ms\"");
    harness::openapi::check_generated_client(&["/api/v1/site"], |path| {
        let answer = page.get(path);
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    });
}
