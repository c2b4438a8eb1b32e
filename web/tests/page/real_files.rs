//! From what a real Lustre printed, through the observer, to the page.

use std::fs;

use crate::support::page::Page;
use crate::{has, printed};

#[test]
fn figures_follow_from_the_files_of_a_real_lustre() {
    let mut page = Page::new();
    let lustre = page.directory.join("sys/fs/lustre");
    for (name, text) in printed::parameters() {
        let path = lustre.join(printed::path(&name));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    // At first this OST has done nothing.
    let stats = lustre.join("obdfilter/testfs0-OST0000/stats");
    fs::rename(&stats, lustre.join("later")).unwrap();
    fs::write(&stats, "").unwrap();
    let (_observer, address) = page.observe_own_directory();
    page.start(&format!("observe: server={address}"));
    has(&page.shows("/fs?name=testfs0", "2 MDT, 2 OST"), &["/dev/vdd", "2.17.57", ">healthy<"]);
    fs::rename(lustre.join("later"), &stats).unwrap();
    // 384,806 µs for 79 writes.
    page.shows("/widget.csv?figure=latency&only=testfs0-OST0000", ",4870.96");
}
