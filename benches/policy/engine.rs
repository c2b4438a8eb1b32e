//! The engine's workers on a new index.

use std::fs::File;

use coordinatool_base::time::Now;
use coordinatool_policy_core::Step;
use coordinatool_policy_core::config::IndexLocation;
use coordinatool_policy_core::documents::{self, IndexerState};
use coordinatool_policy_core::indexer::{Indexer, Ports, ScanXattrs, Settings};
use coordinatool_policy_core::ports::{Clock, FileSystem};
use coordinatool_policy_index::Database;
use harness::Postgres;
use rustix::fs::{Advice, fadvise};
use tempfile::TempDir;

use crate::measure::{measure, print_size};

pub struct Engine {
    pub index: Database,
    pub server: Option<Postgres>,
    clock: coordinatool_system::clock::Clock,
    directory: TempDir,
}

impl Engine {
    pub fn new(postgresql: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let server = postgresql.then(|| Postgres::start(&["shared_buffers=1GB", "max_wal_size=4GB"]));
        let location = match &server {
            Some(server) => IndexLocation::Postgres { url_file: server.url_file() },
            None => IndexLocation::Sqlite(directory.path().join("index.sqlite")),
        };
        let index = Database::activate(&location).unwrap().unwrap();
        Self { index, server, clock: Default::default(), directory }
    }

    /// Measures the first scan, and returns the number of entries below the root.
    pub fn scan(&self, name: &str, file_system: &dyn FileSystem) -> u64 {
        let entries = || self.state().completed_scan.unwrap().entries;
        measure(name, "entries", || {
            self.index_while(file_system, |step| step == Step::Busy);
            entries()
        });
        print_size(self.index.size_bytes().unwrap(), entries());
        entries()
    }

    /// Runs the indexer, and returns the number of files that it has refreshed.
    pub fn index_while(&self, file_system: &dyn FileSystem, mut proceed: impl FnMut(Step) -> bool) -> u64 {
        let before = self.state().refreshed;
        let ports = Ports { index: &self.index, file_system, clock: self };
        let settings = Settings {
            file_system: "bench".to_owned(),
            mdts: Vec::new(),
            scan_interval: None,
            scan_xattrs: ScanXattrs::ForReports,
        };
        let mut indexer = Indexer::new(settings, ports).unwrap();
        while proceed(indexer.step(ports).unwrap()) {}
        assert_eq!(self.state().last_error, None);
        self.state().refreshed - before
    }

    /// Drops SQLite's database file from the page cache.
    pub fn evict(&self) {
        fadvise(self.database_file(), 0, None, Advice::DontNeed).unwrap();
    }

    /// Loads SQLite's database file into the page cache.
    pub fn preload(&self) {
        std::io::copy(&mut self.database_file(), &mut std::io::sink()).unwrap();
    }

    fn database_file(&self) -> File {
        File::open(self.directory.path().join("index.sqlite")).unwrap()
    }

    fn state(&self) -> IndexerState {
        documents::load(&self.index, IndexerState::KEY).unwrap()
    }
}

impl Clock for Engine {
    fn now(&self) -> Now {
        self.clock.now()
    }
}
