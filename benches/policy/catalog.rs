//! Writes a full catalog of the index to a directory, and reads it.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use coordinatool_policy_core::Step;
use coordinatool_policy_core::catalog::{
    self, Catalog, CatalogEntry, CatalogState, DirectoryLayout, Ports, Settings, Tree, Writer,
};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::ports::{
    CatalogDestination, CatalogDetails, CatalogFile, CatalogStore, Result,
};
use tempfile::TempDir;

use crate::engine::Engine;
use crate::measure::measure;

const DESTINATION: &str = "bench";

pub fn write_and_read(engine: &Engine, rows: u64) {
    let destination = Directory(tempfile::tempdir().unwrap());
    let ports = Ports {
        index: &engine.index,
        destination: &destination,
        details: &NoDetails,
        confirm_still_active: &|| Ok(()),
        clock: engine,
    };
    let settings = Settings {
        destination: DESTINATION.to_owned(),
        fsname: "bench".to_owned(),
        identity: "bench".to_owned(),
        mdts: Vec::new(),
        interval: Duration::from_secs(3600),
        full_interval: catalog::FULL_INTERVAL,
        keep: catalog::FULL_INTERVAL,
        first_nonce: 0,
    };

    measure("catalog: write a full one", "entries", || {
        let mut writer = Writer::new(settings, ports).unwrap();
        while writer.step(ports).unwrap() == Step::Busy {}
        rows
    });
    let state: CatalogState = documents::load(&engine.index, &CatalogState::key(DESTINATION)).unwrap();
    assert_eq!(state.error, None);
    let written = state.last.unwrap();
    println!("{:<42} {:>8} bytes per entry", "  size of the catalog", written.bytes / rows);

    measure("catalog: check it and list all paths", "entries", || {
        let catalog = Catalog::open(&destination, written.id).unwrap();
        let tree = Tree::read(&catalog, &destination).unwrap();
        catalog.entries(&destination).map(|entry| tree.paths(&entry.unwrap()).len() as u64).sum()
    });
}

/// A store for catalogs that keeps all files in one directory. Their names have `+` in place of each slash.
struct Directory(TempDir);

impl CatalogStore for Directory {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let mut file = File::create(self.0.path().join(name.replace('/', "+"))).unwrap();
        file.write_all(content).unwrap();
        file.sync_all().unwrap();
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        Ok(fs::read(self.0.path().join(name.replace('/', "+"))).ok())
    }

    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>> {
        let files = fs::read_dir(self.0.path()).unwrap().map(|entry| {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap().replace('+', "/");
            CatalogFile { name, bytes: entry.metadata().unwrap().len() }
        });
        Ok(files.filter(|file| file.name.starts_with(directory)).collect())
    }

    fn delete(&self, _: &str) -> Result<()> {
        unreachable!("no catalog expires")
    }
}

impl CatalogDestination for Directory {
    fn check_owner(&self) -> Result<u128> {
        Ok(1)
    }
}

/// The synthetic files have one name each, and their directories have no layout.
struct NoDetails;

impl CatalogDetails for NoDetails {
    fn add_details(&self, entries: &[&CatalogEntry]) -> Vec<Result<Option<CatalogEntry>>> {
        let with_layout = |entry: &&CatalogEntry| CatalogEntry {
            directory: Some(DirectoryLayout::default()),
            ..(*entry).clone()
        };
        entries.iter().map(|entry| Ok(Some(with_layout(entry)))).collect()
    }
}
