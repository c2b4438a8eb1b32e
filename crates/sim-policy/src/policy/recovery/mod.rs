//! Simulates the loss of the file system at the end of a run, and its recovery from one of the catalogs that
//! the engine has written.
//!
//! The recovery is killed and repeated several times. Meanwhile another user, the intruder, creates
//! directories and symbolic links at paths that the recovery needs. This module has its own random stream,
//! and changes nothing in the site.

mod checker;
mod target;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::{
    Catalog, CatalogEntry, CatalogError, CatalogId, LayerWriter, Manifest, MemoryStore, Tree,
};
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::ports::{OldCopies, OldCopy, Result};
use coordinatool_policy_core::recover::{self, Driver, Finding, Options, Ports, Preference, Source};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Violation;

use self::checker::Outcome;
use self::target::{Disk, NewFileSystem};
use super::Check;
use super::archives::ArchiveCopy;
use super::site::Site;

const MAX_KILLED_RUNS: u64 = 8;

/// The copies that the lost file system has left.
struct OldArchive(BTreeMap<Fid, ArchiveCopy>);

fn origin_of(fid: Fid, content: u32) -> Vec<u8> {
    format!("{fid} {content}").into_bytes()
}

impl OldCopies for OldArchive {
    fn is_intact(&self, _: Fid, _: &Attributes, _: &OldCopy) -> Result<bool> {
        Ok(true)
    }

    fn latest(&self, fid: Fid, _: &Attributes) -> Result<Vec<OldCopy>> {
        Ok(Vec::from_iter(self.0.get(&fid).map(|copy| OldCopy {
            is_of_unknown_file_system: false,
            holds_only_zeros: false,
            has_unexplained_change: false,
            stored: copy.stored,
            origin: origin_of(fid, copy.content),
            has_squashed_owner: false,
        })))
    }

    /// Returns the file's only copy if it matches the file. The simulated archive has no trash to search.
    fn restorable(&self, fid: Fid, file: &Attributes) -> Result<Option<OldCopy>> {
        let is_accepted = self.0.get(&fid).is_some_and(|copy| match file.reference {
            Some(reference) => reference.checksum == copy.reference().checksum,
            None => file.size == copy.stored.size,
        });
        if is_accepted { Ok(self.latest(fid, file)?.pop()) } else { Ok(None) }
    }

    fn attach(&self, _: &OldCopy, _: Fid) -> Result<()> {
        Ok(())
    }
}

/// One `ctool recover`.
struct Process<'a> {
    target: &'a NewFileSystem,
    copies: &'a OldArchive,
    findings: Vec<Finding>,
}

impl Driver for Process<'_> {
    fn map<T: Sync, R: Send>(&self, items: &[T], work: impl Fn(Ports<'_>, &T) -> R + Sync) -> Vec<R> {
        items.iter().map(|item| work(Ports { target: self.target, copies: self.copies }, item)).collect()
    }

    fn report(&mut self, findings: Vec<Finding>) -> Result<()> {
        self.findings.extend(findings);
        self.target.step().map(drop)
    }
}

impl Site {
    /// Simulates the loss of the file system and its recovery. Does nothing if the engine has written no
    /// catalog.
    pub fn lose_and_recover(&mut self) -> std::result::Result<(), Violation> {
        let mut rng = Rng::stream(self.report.fingerprint, "policy recovery");
        let read = self
            .read_some_catalog(&mut rng)
            .map_err(|error| Check::RecoverySucceeds.violated(format!("cannot recover: {error}")))?;
        let Some((tree, entries)) = read else { return Ok(()) };
        let options = choose_options(&mut rng);
        self.note(format_args!("recovering with {options:?}"));

        let mut copies = OldArchive(self.copies.clone());
        let target = NewFileSystem(RefCell::new(Disk::new(rng.clone())));
        let is_disturbed = rng.one_in(2);
        if is_disturbed {
            let paths = entries.iter().flat_map(|entry| tree.paths(entry)).filter(|path| !path.is_empty());
            let disk = &mut *target.0.borrow_mut();
            disk.intruder_paths = paths.map(|path| options.in_target(&path)).collect();
            disk.has_errors = true;
        }

        let run = |options: &Options, copies: &OldArchive, kill_odds| {
            target.0.borrow_mut().kill_odds = kill_odds;
            target.0.borrow_mut().is_killed = false;
            let mut process = Process { target: &target, copies, findings: Vec::new() };
            let result = recover::run(&mut process, options, &tree, entries.iter().cloned().map(Ok));
            result.map(|()| process.findings)
        };

        // An administrator can bring back an urgent subtree first. That changes the mtimes of its ancestors.
        let subtree = rng.pick(&entries).filter(|entry| is_disturbed && entry.is_directory());
        if let Some(subtree) = subtree.and_then(|entry| tree.paths(entry).pop()) {
            let _ = run(&Options { subtree, ..options.clone() }, &copies, None);
        }

        let mut lost_copies = BTreeSet::new();
        for _ in 0..rng.below(MAX_KILLED_RUNS) {
            let kill_odds = 2 + rng.below(8 * entries.len() as u64);
            self.report.killed_recoveries += u64::from(run(&options, &copies, Some(kill_odds)).is_err());

            // Lose a copy between two runs. A placeholder that the last run has left can then belong to a
            // file without a copy.
            let with_data = copies.0.iter().filter(|(_, copy)| copy.stored.size > 0);
            let fids: Vec<Fid> = with_data.map(|(fid, _)| *fid).collect();
            if let Some(fid) = rng.pick(&fids) {
                copies.0.remove(fid);
                lost_copies.insert(*fid);
            }
        }

        Check::RecoverySucceeds.reached();
        let findings = run(&options, &copies, None)
            .map_err(|error| Check::RecoverySucceeds.violated(format!("the recovery fails: {error}")))?;
        self.report.recoveries += 1;
        let disk = target.0.into_inner();
        self.check_recovery(&Outcome {
            tree,
            entries,
            options,
            copies,
            lost_copies,
            disk,
            findings,
            is_disturbed,
        });
        self.violation.clone().map_or(Ok(()), Err)
    }

    fn read_some_catalog(
        &self,
        rng: &mut Rng,
    ) -> std::result::Result<Option<(Tree, Vec<CatalogEntry>)>, CatalogError> {
        let store = &self.catalogs.store;
        let mut ids = self.own_catalogs();
        ids.retain(|id| !self.catalogs.damaged_series.contains(&id.series));
        let Some(&id) = rng.pick(&ids) else { return Ok(None) };

        let catalog = Catalog::open(store, id)?;
        let mut entries: Vec<_> = catalog.entries(store).collect::<std::result::Result<_, _>>()?;

        // The simulated site has no owners. Give the directories some, because a repeated recovery accepts
        // an existing directory only if it has the right owner.
        for entry in entries.iter_mut().filter(|entry| entry.is_directory()) {
            entry.attributes.uid = entry.fid.oid % 3;
        }
        Ok(Some((tree_of(&entries)?, entries)))
    }
}

fn tree_of(entries: &[CatalogEntry]) -> std::result::Result<Tree, CatalogError> {
    let store = MemoryStore::default();
    let id = CatalogId::default();
    let mut layer = LayerWriter::new(id, 0);
    for entry in entries {
        layer.add(entry.clone().into(), &store)?;
    }
    Manifest { version: 1, id, layers: vec![layer.finish(&store)?], ..Manifest::default() }.write(&store)?;
    Tree::read(&Catalog::open(&store, id)?, &store)
}

fn choose_options(rng: &mut Rng) -> Options {
    Options {
        target: if rng.one_in(2) { Vec::new() } else { b"spare".to_vec() },
        subtree: Vec::new(),
        preference: if rng.one_in(2) { Preference::Latest } else { Preference::OfCatalog },
        source: Source::CatalogOfOtherFileSystem,
        dry_run: false,
    }
}
