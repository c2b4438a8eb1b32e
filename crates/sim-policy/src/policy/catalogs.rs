//! Simulates the storage that holds the catalogs, and the calls with which the catalog writer reads file
//! details from Lustre.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::{self, CatalogEntry, CatalogId, Manifest, MemoryStore, SourceId};
use coordinatool_policy_core::indexer;
use coordinatool_policy_core::ports::{
    CatalogDestination, CatalogDetails, CatalogFile, CatalogStore, Error, Lookup, Result,
};
use coordinatool_sim_common::rng::Rng;

use super::site::Site;
use super::thread::Thread;

pub const DESTINATION: &str = "archive";
const FILE_SYSTEM_ID: u128 = 7;
const SHORT_SERIES: Duration = Duration::from_secs(60);
/// An interval between full catalogs that is longer than any run. After the first full catalog, only
/// incremental catalogs record the changes.
const ENDLESS_SERIES: Duration = Duration::from_secs(365 * 86_400);

#[derive(Debug, Default)]
pub struct Catalogs {
    pub is_enabled: bool,
    pub store: MemoryStore,
    full_interval: Duration,
    /// The series that have lost a file to a fault.
    pub damaged_series: BTreeSet<u32>,
    /// The call in which each row was last written or dropped.
    pub row_changed_at_call: BTreeMap<Fid, u64>,
    pub has_clock_been_wrong: bool,
}

/// The source of the simulated file system's catalogs.
pub fn own_source() -> SourceId {
    SourceId::new(FILE_SYSTEM_ID, "original")
}

impl Catalogs {
    /// A catalog needs many steps of several workers, so only some seeds have catalogs, and those run longer.
    pub fn generate(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "policy catalogs");
        let catalogs = Self {
            is_enabled: rng.one_in(8),
            full_interval: if rng.one_in(3) { ENDLESS_SERIES } else { SHORT_SERIES },
            ..Self::default()
        };

        // Add a catalog of a lost file system. An administrator has given the id of that file system to the
        // simulated file system, which replaces it.
        if catalogs.is_enabled {
            let id = CatalogId {
                source: SourceId::new(FILE_SYSTEM_ID, "lost"),
                series: 1,
                ..CatalogId::default()
            };
            let _ = Manifest { version: 1, id, ..Manifest::default() }.write(&catalogs.store);
        }
        catalogs
    }
}

impl Site {
    pub fn catalog_settings(&mut self, indexer: &indexer::Settings) -> catalog::Settings {
        catalog::Settings {
            destination: DESTINATION.to_owned(),
            fsname: "lustre".to_owned(),
            identity: indexer.file_system.clone(),
            mdts: indexer.mdts.clone(),
            interval: Duration::from_secs(self.rng.between(2, 20)),
            full_interval: self.catalogs.full_interval,
            keep: Duration::from_secs(1),
            first_nonce: self.rng.next_u64(),
        }
    }

    /// Returns the catalogs of the simulated file system, the oldest first.
    pub fn own_catalogs(&self) -> Vec<CatalogId> {
        let mut ids = catalog::list(&self.catalogs.store).unwrap_or_default();
        ids.retain(|id| id.source == own_source());
        ids
    }

    pub fn latest_catalog(&self) -> Option<CatalogId> {
        self.own_catalogs().pop()
    }

    /// Loses a manifest that later catalogs build on.
    pub fn lose_catalog_file(&mut self) {
        let catalogs = self.own_catalogs();
        let Some(id) = self.rng.pick(&catalogs) else { return };
        self.note(format_args!("the manifest of {id} is lost"));
        self.report.lost_catalogs += 1;
        self.catalogs.damaged_series.insert(id.series);
        self.catalogs.store.0.borrow_mut().remove(&id.manifest_file());
    }
}

impl CatalogStore for Thread<'_> {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.call("put_catalog_file", Error::Archive, |site, watch| {
            site.note(format_args!("storing {name}"));
            site.check_new_catalog_file(name);
            let listed_before = site.own_catalogs();
            site.catalogs.store.put(name, content)?;
            site.check_withdrawn_catalogs(&listed_before);
            if let Some(id) = site.own_catalogs().into_iter().find(|id| id.manifest_file() == name) {
                site.check_published_catalog(watch, self.process, id);
            }
            Ok(())
        })
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.call("get_catalog_file", Error::Archive, |site, _| site.catalogs.store.get(name))
    }

    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>> {
        self.call("list_catalog_files", Error::Archive, |site, _| site.catalogs.store.list(directory))
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.call("delete_catalog_file", Error::Archive, |site, _| {
            site.note(format_args!("deleting {name}"));
            site.check_catalog_deletion(name);
            site.catalogs.store.delete(name)
        })
    }
}

impl CatalogDestination for Thread<'_> {
    fn check_owner(&self) -> Result<u128> {
        self.call("check_owner", Error::Archive, |_, _| Ok(FILE_SYSTEM_ID))
    }
}

impl CatalogDetails for Thread<'_> {
    fn add_details(&self, entries: &[&CatalogEntry]) -> Vec<Result<Option<CatalogEntry>>> {
        let add_details = |entry: &&CatalogEntry| {
            self.call("add_details", Error::Lustre, |site, _| {
                site.file_error(entry.fid)?;
                let Lookup::Found(links) =
                    site.namespace.read(entry.fid, |inode, _| inode.links().cloned().collect())
                else {
                    return Ok(None);
                };

                let names = if entry.attributes.has_several_names() { links } else { entry.names.clone() };
                Ok(Some(CatalogEntry { names, ..(*entry).clone() }))
            })
        };
        entries.iter().map(add_details).collect()
    }
}
