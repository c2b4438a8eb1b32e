//! The indexes, journals, catalogs and quarantines that the policy engines of released versions have written.

use std::collections::BTreeSet;
use std::fs;

use coordinatool_policy_core::catalog::{self, Catalog, MemoryStore, Tree};
use coordinatool_policy_core::deleted::CopyState;
use coordinatool_policy_core::documents::{self, IndexerState};
use coordinatool_policy_core::purge::batch::{QuarantineBatch, decode_record};
use coordinatool_policy_index::journal::Writer;
use harness::ReleasedSample;

use crate::support::{activate, all_deleted, all_rows, sqlite};

/// Returns a field of each file that still existed when the sample was taken.
fn of_living_files(sample: &ReleasedSample, field: &str) -> BTreeSet<String> {
    let living = sample.files("files").into_iter().filter(|file| file["path"] != "deleted");
    living.map(|file| file[field].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_index_has_all_files_and_the_journal_fills_a_new_one() {
    for sample in ReleasedSample::all() {
        let own = activate(&sqlite(&sample.path("policy")));
        let fids = all_rows(&own).iter().map(|row| row.entry.fid.to_string()).collect();
        assert!(of_living_files(&sample, "fid").is_subset(&fids), "{}: {fids:?}", sample.commit);

        let identity = documents::load::<IndexerState>(&own, IndexerState::KEY).unwrap().file_system;
        for index in [own, activate(&sqlite(&sample.path("new")))] {
            Writer::recover(index.clone(), &sample.path("coordinatool-policy"), &identity).unwrap();
            let kept = all_deleted(&index).into_iter().filter(|file| file.copy == CopyState::Kept);
            let paths: Vec<_> = kept.map(|file| file.path).collect();
            assert_eq!(paths, [Some(b"deleted".to_vec())], "{}", sample.commit);
        }
    }
}

#[test]
fn the_catalogs_and_the_quarantine_are_read() {
    let mut samples = ReleasedSample::all();
    samples.retain(|sample| sample.commit != "6455f6e7");
    assert!(!samples.is_empty());

    for sample in samples {
        for directory in ["archive/.coordinatool/catalog", "bucket/hsm/lustre/catalog"] {
            let store = MemoryStore::default();
            crate::catalog_format::load(&store, &sample.path(directory), "");
            let catalog = Catalog::open(&store, *catalog::list(&store).unwrap().last().unwrap()).unwrap();
            let tree = Tree::read(&catalog, &store).unwrap();
            let paths = catalog.entries(&store).flat_map(|entry| tree.paths(&entry.unwrap()));
            let paths = paths.map(|path| String::from_utf8(path).unwrap()).collect();
            assert!(of_living_files(&sample, "path").is_subset(&paths), "{directory}: {paths:?}");
        }

        let batch =
            sample.path("coordinatool-policy/quarantine").read_dir().unwrap().next().unwrap().unwrap();
        assert_eq!(QuarantineBatch::parse(batch.file_name().to_str().unwrap()).unwrap().amount().files, 1);
        let record = fs::read_link(batch.path().join("record.0")).unwrap();
        assert_eq!(decode_record(record.to_str().unwrap()).unwrap()[0].names[0].path, b"unused");
    }
}
