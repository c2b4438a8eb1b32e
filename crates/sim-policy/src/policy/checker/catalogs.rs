//! The rules for catalogs. They use the shipped reader, which has tests of its own.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::{Catalog, CatalogEntry, CatalogError, CatalogId, Manifest, Tree};
use coordinatool_policy_core::file::{Attributes, Entry};
use coordinatool_policy_core::ports::{Queue, Transaction};
use coordinatool_sim_common::violation::Violation;

use super::Watch;
use crate::policy::catalogs::own_source;
use crate::policy::site::{ProcessId, Site};
use crate::policy::{Check, Exemption};

impl Site {
    pub fn observe_changed_rows(&mut self, transaction: &Transaction) {
        let is_new =
            |entry: &&Entry| self.database.rows.get(&entry.fid).is_none_or(|row| row.entry != **entry);
        let written =
            transaction.put_rows.iter().map(|row| &row.entry).filter(is_new).map(|entry| &entry.fid);
        for fid in written.chain(&transaction.drop_rows) {
            self.catalogs.row_changed_at_call.insert(*fid, self.report.calls);
        }
    }

    pub fn check_new_catalog_file(&mut self, name: &str) {
        let is_new = !self.catalogs.store.0.borrow().contains_key(name);
        self.require(Check::CatalogFileIsNew, is_new, format_args!("{name} is overwritten"));
        self.check_source_of(name);
    }

    fn check_source_of(&mut self, name: &str) {
        let is_own = name.contains(&own_source().to_string());
        self.require(Check::OtherCatalogsAreKept, is_own, format_args!("{name} is of another file system"));
    }

    /// Checks the catalog `id`, whose manifest a worker has just stored. `watch` holds the checker's
    /// observations of that worker.
    pub fn check_published_catalog(&mut self, watch: &Watch, process: ProcessId, id: CatalogId) {
        self.report.catalogs += 1;
        self.report.incremental_catalogs += u64::from(!id.is_full());
        self.report.early_catalogs += u64::from(self.has_faults);

        if self.catalogs.damaged_series.contains(&id.series) {
            Exemption::CatalogOfDamagedSeries.count();
            return;
        }

        let entries = self.catalog_entries(id);
        self.require(
            Check::CatalogIsReadable,
            entries.is_ok(),
            format_args!("{id} is published: {entries:?}"),
        );

        // Skip the comparison if this engine has been replaced, because the index and its queue have changed
        // since.
        if process != self.claimant {
            Exemption::CatalogOfReplacedEngine.count();
            return;
        }

        let entries = entries.unwrap_or_default();
        self.check_catalog_matches_index(watch, id, &entries);
        self.check_catalog_time(id);

        for fid in entries.values().filter(|entry| entry.is_partial).map(|entry| entry.fid) {
            let batches = self.database.batches.iter().filter(|(queue, _)| *queue == Queue::Catalog);
            let is_queued = batches.flat_map(|(_, batch)| &batch.changes).any(|change| change.fid() == fid);
            self.require(
                Check::PartialEntryIsRetried,
                is_queued,
                format_args!("{fid} stays partial in {id}"),
            );
        }
    }

    /// Checks that the entries of a catalog match the rows of the index. Skips the rows that have changed
    /// since the worker last read the queue.
    fn check_catalog_matches_index(
        &mut self,
        watch: &Watch,
        id: CatalogId,
        entries: &BTreeMap<Fid, CatalogEntry>,
    ) {
        let changes = self.catalogs.row_changed_at_call.iter();
        let mut settled =
            changes.filter(|(_, call)| **call < watch.read_catalog_queue_at_call).map(|(fid, _)| *fid);
        let differing = settled.find(|fid| match (self.database.rows.get(fid), entries.get(fid)) {
            (Some(row), Some(entry)) => {
                let expected = CatalogEntry::from(row.entry.clone());
                let has_same_names = entry.attributes.has_several_names() || entry.names == expected.names;
                entry.attributes != expected.attributes || !has_same_names
            }
            (row, entry) => row.is_some() != entry.is_some(),
        });

        self.require(
            Check::CatalogMatchesIndex,
            differing.is_none(),
            format_args!("{id} differs from the index in {differing:?}"),
        );
    }

    fn check_catalog_time(&mut self, id: CatalogId) {
        let Ok(manifest) = Manifest::read(&self.catalogs.store, id) else { return };
        if self.catalogs.has_clock_been_wrong || self.scenario.scan_only {
            Exemption::CatalogTimeWithoutProof.count();
            return;
        }

        let intact_logs = self
            .logs
            .iter()
            .filter(|log| !Exemption::CatalogTimeWithDisturbedLog.count_if(log.was_disturbed));
        let mut unread = intact_logs.flat_map(|log| &log.records).filter(|logged| !logged.was_read);
        let is_true =
            unread.all(|logged| Timestamp::from(logged.record.position.time) >= manifest.current_until);
        self.require(Check::CatalogTimeIsTrue, is_true, format_args!("{id} claims a change that is unread"));
    }

    /// Checks each catalog that is in `listed_before` but is no longer listed now. A catalog may disappear
    /// only if two later series exist. A series is a full catalog with its incremental catalogs.
    pub fn check_withdrawn_catalogs(&mut self, listed_before: &[CatalogId]) {
        let listed = self.own_catalogs();
        for id in listed_before.iter().filter(|id| !listed.contains(id)) {
            self.check_has_later_series(*id, &listed);
        }
    }

    fn check_has_later_series(&mut self, lost: CatalogId, catalogs: &[CatalogId]) {
        let mut later: BTreeSet<u32> = catalogs.iter().map(|id| id.series).collect();
        later.extend(&self.catalogs.damaged_series);
        later.retain(|series| *series > lost.series);
        self.require(
            Check::EarlierCatalogsAreKept,
            later.len() >= 2,
            format_args!("{lost} expires before it has two later series"),
        );
    }

    /// Checks that the catalog file `name` may be deleted. Call this before the file is deleted.
    pub fn check_catalog_deletion(&mut self, name: &str) {
        self.report.deleted_catalog_files += 1;
        self.check_source_of(name);

        let catalogs = self.own_catalogs();
        if let Some(deleted) = catalogs.iter().find(|id| id.manifest_file() == name) {
            self.check_has_later_series(*deleted, &catalogs);
        }

        // Check the state after the deletion.
        let Some(content) = self.catalogs.store.0.borrow_mut().remove(name) else { return };
        let lacks_file = |id: CatalogId| {
            let Ok(catalog) = Catalog::open(&self.catalogs.store, id) else { return true };
            catalog.layers().iter().flatten().any(|part| part.file == name)
        };
        let broken: Vec<_> = catalogs.into_iter().filter(|id| lacks_file(*id)).collect();
        self.catalogs.store.0.borrow_mut().insert(name.to_owned(), content);
        for id in broken {
            let is_expected = id.manifest_file() == name
                || Exemption::CatalogOfDamagedSeries
                    .count_if(self.catalogs.damaged_series.contains(&id.series));
            self.require(Check::CatalogStaysReadable, is_expected, format_args!("{id} needs {name}"));
        }
    }

    /// Fails unless the latest catalog has exactly the paths and attributes of the file system.
    pub(super) fn check_latest_catalog(&self) -> Result<(), Violation> {
        if !self.catalogs.is_enabled {
            return Ok(());
        }

        Check::CatalogConverges.reached();
        let id =
            self.latest_catalog().ok_or_else(|| Check::CatalogConverges.violated("no catalog is written"))?;
        let store = &self.catalogs.store;
        let unreadable =
            |error| Check::CatalogConverges.violated(format!("the latest catalog stays unreadable: {error}"));
        let tree =
            Catalog::open(store, id).and_then(|catalog| Tree::read(&catalog, store)).map_err(unreadable)?;
        let mut entries = self.catalog_entries(id).map_err(unreadable)?;

        for (fid, inode) in self.namespace.named() {
            let entry = entries
                .remove(&fid)
                .ok_or_else(|| Check::CatalogConverges.violated(format!("the catalog lacks {fid}")))?;
            let paths: BTreeSet<_> = inode.links().map(|link| self.namespace.path(link)).collect();
            // Ignore the atime, because reads leave no changelog record.
            let attributes =
                Attributes { atime: entry.attributes.atime, restored: None, ..inode.visible_attributes() };
            if entry.is_partial
                || entry.attributes != attributes
                || BTreeSet::from_iter(tree.paths(&entry)) != paths
            {
                return Err(
                    Check::CatalogConverges.violated(format!("the catalog's entry of {fid} stays outdated"))
                );
            }
        }
        entries.keys().next().map_or(Ok(()), |fid| {
            Err(Check::CatalogConverges.violated(format!("the deleted file {fid} stays in the catalog")))
        })
    }

    fn catalog_entries(&self, id: CatalogId) -> Result<BTreeMap<Fid, CatalogEntry>, CatalogError> {
        let store = &self.catalogs.store;
        Catalog::open(store, id)?.entries(store).map(|entry| entry.map(|entry| (entry.fid, entry))).collect()
    }
}
