//! The catalogs that the engine writes to the archive.

use std::collections::BTreeMap;
use std::fs;

use coordinatool_archive::posix::{Options, Posix};
use coordinatool_policy::archives::DestinationCatalogs;
use coordinatool_policy_core::catalog::{self, Catalog, CatalogEntry, Tree};
use harness::policy::Engine;
use harness::{FileSet, Testbed};

use super::{archived_files, start_hsm};

/// Returns the entries of the latest catalog by their paths.
fn latest_catalog(bed: &Testbed) -> BTreeMap<String, CatalogEntry> {
    let destination = Posix::new(&bed.directory().join("archive"), Options::default());
    let store = DestinationCatalogs(&destination);
    let Some(id) = catalog::list(&store).unwrap().pop() else { return BTreeMap::new() };
    let catalog = Catalog::open(&store, id).unwrap();
    let tree = Tree::read(&catalog, &store).unwrap();

    let mut entries = BTreeMap::new();
    for entry in catalog.entries(&store).map(Result::unwrap) {
        for path in tree.paths(&entry) {
            entries.insert(String::from_utf8(path).unwrap(), entry.clone());
        }
    }
    entries
}

#[test]
fn the_catalog_follows_renames_and_hard_links_across_a_crash() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, for the xattrs `trusted.*`");
    }
    let bed = Testbed::start("policy-catalog");
    let (_daemon, _mover) = start_hsm(&bed);
    let files = archived_files(&bed, 1);
    let top = files.path(0).parent().unwrap().to_owned();
    fs::create_dir(top.join("before")).unwrap();
    fs::hard_link(files.path(0), top.join("before/link")).unwrap();

    let mut engine = Engine::start(&bed, "catalog_interval: 1s");
    let find = |suffix: &str| {
        let mut entries = latest_catalog(&bed).into_iter();
        entries.find(|(path, _)| path.ends_with(suffix)).map(|(_, entry)| entry)
    };
    let entry = bed.wait_for("the catalog has the link", || find("before/link"));
    assert_eq!(entry.names.len(), 2);
    assert!(entry.attributes.reference.is_some());

    engine.process().kill();
    fs::rename(top.join("before"), top.join("after")).unwrap();
    engine.spawn();
    bed.wait("the catalog has the new path", || find("after/link").is_some());
    assert_eq!(find("before/link"), None);
    bed.wait("the status has the age", || engine.status()["catalogs"][0]["latest"]["age_seconds"].is_u64());
}

#[test]
fn a_destination_that_takes_no_catalog_holds_up_no_rule() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, for the xattrs `trusted.*`");
    }
    let bed = Testbed::start("policy-catalog-rejected");
    let (_daemon, _mover) = start_hsm(&bed);
    let _first = archived_files(&bed, 1);

    // Block the catalog directory with a file, because permissions would not stop root.
    let obstacle = bed.directory().join("archive/.coordinatool/catalog");
    fs::write(&obstacle, "").unwrap();
    let rules = "catalog_interval: 1s\nrules: [{name: archive, action: archive, quiet: 0s, every: 1s}]";
    let engine = Engine::start(&bed, rules);
    bed.wait("the status has the error", || engine.status()["catalogs"][0]["error"].is_string());
    FileSet::create(&bed, 1..2).wait_archived();

    fs::remove_file(obstacle).unwrap();
    engine.wait_for_catalogs();
}
