//! What the page keeps.

use std::fs;
use std::process::Command;

use coordinatool_web::figures::Kind;
use coordinatool_web::history::{Grid, History};

use crate::support::page::{PASSWORD, Page};
use crate::{between, has};

#[test]
fn a_crash_loses_nothing_and_a_target_that_went_meanwhile_is_missed() {
    let mut page = Page::new();
    let target = page.directory.subdirectory("sys/fs/lustre/osd-zfs/a-OST0000");
    for (file, text) in [("kbytestotal", "1000"), ("kbytesavail", "50"), ("mntdev", "<script>")] {
        fs::write(target.join(file), text).unwrap();
    }
    let (mut observer, address) = page.observe_own_directory();
    let config = format!("observe: <script>={address}");
    page.start(&config);
    let alerts = page.shows("/alerts", "95 % of its space is used");
    page.post(&format!("/alert?{}", between(&alerts, "/alert?", "\"")), "do=3600&note=ordered");
    page.post("/dashboard?do=add&widget=/widget?figure=space", "name=Night");
    page.post("/dashboard?do=default", "name=Night");
    page.shows("/widget.csv?figure=used", ",972800\n");
    for path in ["/fs?name=a", "/widget?figure=used&by=server&chart=heat", "/widget?figure=used&by=server"] {
        assert!(!page.shows(path, "&lt;script&gt;").contains("<script>"), "{path}");
    }

    page.start(&config);
    has(&page.shows("/", "1 muted"), &["<b>Night</b>"]);
    has(&page.get("/events.csv"), &["muted,ordered"]);
    observer.kill();
    page.start(&config);
    page.shows("/", "is on no server that answers");
    has(&page.get("/widget.csv?figure=used"), &[",972800\n"]);
    page.post("/forget?name=a", "");
    page.start(&config);
    has(&page.get("/api/v1/site"), &["\"targets\":[]"]);
}

#[test]
fn a_state_directory_of_format_1_opens_whole() {
    let mut page = Page::new();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/formats/web-state-1.tar.gz");
    assert!(Command::new("tar").args(["-xzof", sample, "-C"]).arg(page.state()).status().unwrap().success());
    // The times of the sample are past: they are read as they were then.
    const WRITTEN: u64 = 1_798_171_053;
    let column = Kind::Ost.figures().iter().position(|figure| figure.name == "used").unwrap();
    for days in [0, 3, 99] {
        let grid = Grid::new(&(WRITTEN - 60..WRITTEN), 6, WRITTEN + days * 86_400);
        assert!(
            History::open(&page.state()).unwrap().read(Kind::Ost, "a-OST0000", column..column + 1, &grid)[0]
                .contains(&972_800.0)
        );
    }
    page.start("observe: 127.0.0.1:0");
    let login = page.ask("/login", &["-d", &format!("name=operator&password={PASSWORD}")]);
    has(&page.ask("/", &["-b", between(&login, "set-cookie: ", ";")]), &["<b>Night</b>", "OST fullness"]);
    page.token = page.user("add script --token");
    // The alert of then is over, which only who has read it knows.
    has(&page.shows("/events.csv", "<script>,cleared"), &["muted,ordered"]);
}
