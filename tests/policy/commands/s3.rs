//! The engine with an S3 destination.

use std::fs;

use harness::s3::S3Server;
use harness::{FileSet, Settings, Testbed};

use super::Site;

fn start<'a>(bed: &'a Testbed, server: &S3Server) -> Site<'a> {
    let settings = Settings::new().line(format!("destination 1 {}", server.url("hsm")));
    Site::with_destinations(bed, &settings, "  - {name: release, action: release, when: true, every: 1h}")
}

fn key_of(server: &S3Server, fid: &str) -> String {
    server.keys("hsm").into_iter().find(|key| key.contains(fid.trim_matches(['[', ']']))).unwrap()
}

#[test]
fn files_are_released_only_while_their_objects_can_be_found() {
    let bed = Testbed::start("policy-s3-release");
    let Some(mut server) = S3Server::start(bed.directory()) else { return };
    let site = start(&bed, &server);
    let files = FileSet::create(&bed, 0..8);
    site.archive();
    server.delete(&key_of(&server, &files.fids()[0]));
    server.kill();
    site.engine.enable("release");
    assert_eq!(site.engine.run("release")["done"]["files"], 0);
    server.start_again();
    let report = site.engine.run("release");
    assert!(report["done"]["files"] == 7 && report["failed"] == 1, "{report}");
}

#[test]
fn a_damaged_object_does_not_block_the_undelete_of_its_path() {
    let bed = Testbed::start("policy-s3-undelete");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let site = start(&bed, &server);
    site.write(&[("d/file", "first")]);
    site.archive();
    let key = key_of(&server, &site.fid("d/file"));
    server.put(&key, b"wrong", &server.metadata(&key));
    fs::remove_file(site.path("d/file")).unwrap();
    site.run("undelete d/file", 1);
    assert_eq!(site.path("d").read_dir().unwrap().count(), 0);

    site.write(&[("d/file", "second")]);
    site.archive();
    fs::remove_file(site.path("d/file")).unwrap();
    site.run("undelete d/file", 0);
    assert_eq!(site.read("d/file"), "second");
}
