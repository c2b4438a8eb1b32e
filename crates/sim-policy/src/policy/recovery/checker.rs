//! Compares the new file system with the catalog, after a recovery has run to its end without faults.

use std::collections::BTreeSet;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::{CatalogEntry, Tree};
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::recover::{self, Finding, Options, Shortcoming};
use lustreapi_sys::abi::HS_DIRTY;

use super::target::{Disk, Node, ROOT, State};
use super::{OldArchive, origin_of};
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

pub(super) struct Outcome {
    pub tree: Tree,
    pub entries: Vec<CatalogEntry>,
    pub options: Options,
    pub copies: OldArchive,
    /// The files whose copies were lost between two runs of the recovery. These files may or may not have
    /// been recovered.
    pub lost_copies: BTreeSet<Fid>,
    pub disk: Disk,
    /// The findings of the last run of the recovery.
    pub findings: Vec<Finding>,
    /// Whether earlier runs of the recovery were hit by errors and by an intruder. Being killed does not
    /// count.
    pub is_disturbed: bool,
}

impl Outcome {
    /// Returns the paths in the new file system at which an entry must be recovered. Leaves out hidden paths,
    /// paths that another entry also has, and paths that an intruder has blocked.
    fn uncontested_paths(&self, entry: &CatalogEntry) -> Vec<Vec<u8>> {
        let is_intruder = |path: &[u8]| {
            self.disk.resolve(path).is_some_and(|node| self.disk.nodes[node].state == State::OfIntruder)
        };
        let has_rival = |path: &Vec<u8>| {
            let mut others = self.entries.iter().filter(|other| other.fid != entry.fid);
            others.any(|other| {
                other.names.iter().any(|name| entry.names.contains(name))
                    && self.tree.paths(other).contains(path)
            })
        };

        let mut paths = self.tree.paths(entry);
        paths.retain(|path| {
            !has_rival(path) && !path.windows(2).any(|pair| pair == b"/.") && !path.starts_with(b".")
        });
        let mut paths: Vec<_> = paths.iter().map(|path| self.options.in_target(path)).collect();
        paths.retain(|path| {
            let mut ends = (1..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'));
            !ends.any(|end| is_intruder(&path[..end]))
        });
        paths
    }

    fn shortcomings(&self, entry: &CatalogEntry) -> Option<&BTreeSet<Shortcoming>> {
        match &self.findings.iter().find(|finding| finding.fid == entry.fid)?.outcome {
            recover::Outcome::Created(shortcomings) | recover::Outcome::Present(shortcomings) => {
                Some(shortcomings)
            }
            _ => None,
        }
    }
}

impl Site {
    pub(super) fn check_recovery(&mut self, outcome: &Outcome) {
        self.require(
            Check::RecoveryAvoidsIntruder,
            !outcome.disk.has_served_intruder,
            format_args!("the recovery changes a directory of another user"),
        );

        let mut nodes = vec![ROOT];
        while let Some(node) = nodes.pop() {
            let node = &outcome.disk.nodes[node];
            let is_empty_but_released = node.attributes.origin().is_some() && node.attributes.size == 0;
            self.require(
                Check::RecoveryLeavesNothingUnfinished,
                matches!(node.state, State::Finished | State::OfIntruder) && !is_empty_but_released,
                format_args!("the recovery leaves {node:?}"),
            );
            nodes.extend(node.children.values());
        }

        for entry in &outcome.entries {
            if !Exemption::RecoveryOfLostCopy.count_if(outcome.lost_copies.contains(&entry.fid)) {
                self.check_recovered_entry(outcome, entry);
            }
        }
    }

    /// Checks that an entry is recovered under all its names, unless the recovery reports it as not
    /// recovered. Also checks that such a report is justified.
    fn check_recovered_entry(&mut self, outcome: &Outcome, entry: &CatalogEntry) {
        let paths = outcome.uncontested_paths(entry);
        Exemption::RecoveryAtContestedPath.count_if(paths.len() < outcome.tree.paths(entry).len());
        let nodes: BTreeSet<_> = paths.iter().map(|path| outcome.disk.resolve(path)).collect();
        let Some(first) = nodes.first() else { return };
        let fid = entry.fid;
        let file = &entry.attributes;

        let Some(shortcomings) = outcome.shortcomings(entry) else {
            let copy = outcome.copies.0.get(&fid).filter(|_| file.hsm.has_current_copy());
            let has_its_copy =
                copy.zip(file.reference).is_some_and(|(copy, reference)| copy.reference() == reference);
            let needs_copy = file.file_type == FileType::File && file.size > 0;
            self.report.unrecovered_files += 1;
            return self.require(
                Check::UnrecoveredFileHasNoCopy,
                (needs_copy && !has_its_copy)
                    || Exemption::RecoveryOfSpecialFile.count_if(file.file_type == FileType::Special),
                format_args!("{fid} is not recovered"),
            );
        };

        self.require(
            Check::RecoveredFileHasAllNames,
            first.is_some() && nodes.len() == 1,
            format_args!("the names of {fid} lead to {nodes:?}"),
        );
        let Some(node) = first.map(|node| &outcome.disk.nodes[node]) else { return };
        self.check_recovered_attributes(outcome, entry, node);
        if file.file_type == FileType::File {
            self.check_recovered_data(outcome, entry, node, shortcomings);
        }
    }

    fn check_recovered_attributes(&mut self, outcome: &Outcome, entry: &CatalogEntry, node: &Node) {
        let (wanted, found) = (&entry.attributes, &node.attributes);
        Exemption::DirectoryAfterDisturbedRecovery.count_if(entry.is_directory() && outcome.is_disturbed);

        // After a disturbed recovery, skip the root directory. If an intruder has put something into the
        // root, the recovery leaves the root's attributes unchanged.
        if entry.names.is_empty() && outcome.is_disturbed {
            return;
        }

        // After a disturbed recovery, do not check the mtime. An earlier run may have finished a directory,
        // and each file that is added later changes the directory's mtime.
        let must_have_mtime = entry.is_directory() && !outcome.is_disturbed;
        self.require(
            Check::RecoveredFileHasAttributes,
            (found.file_type, found.uid, found.permissions)
                == (wanted.file_type, wanted.uid, wanted.permissions)
                && (!must_have_mtime || found.mtime == wanted.mtime),
            format_args!("{} comes back as {found:?}", entry.fid),
        );
    }

    fn check_recovered_data(
        &mut self,
        outcome: &Outcome,
        entry: &CatalogEntry,
        node: &Node,
        shortcomings: &BTreeSet<Shortcoming>,
    ) {
        let (fid, file) = (entry.fid, &entry.attributes);
        let is_reported = shortcomings.contains(&Shortcoming::OlderVersion)
            || shortcomings.contains(&Shortcoming::NewerVersion);
        let Some(origin) = node.attributes.origin() else {
            return self.require(
                Check::OnlyEmptyFileIsRecoveredEmpty,
                file.size == 0 || is_reported,
                format_args!("{fid} comes back without its data"),
            );
        };

        self.report.recovered_files += 1;
        let (Some(copy), Some(reference)) = (outcome.copies.0.get(&fid), file.reference) else { return };
        let is_last_archived = copy.reference().checksum == reference.checksum;
        let is_other_version = if file.hsm.has(HS_DIRTY) {
            is_last_archived
        } else {
            !is_last_archived && file.hsm.has_current_copy()
        };
        self.require(
            Check::OtherRecoveredVersionIsReported,
            origin == origin_of(fid, copy.content) && (is_reported || !is_other_version),
            format_args!("{fid} comes back with another version, which is not reported"),
        );
    }
}
