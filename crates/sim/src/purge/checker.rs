//! Checks each removal against the truth. It shares no code with the engine's decisions.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::ports::{Creation, Privilege};
use coordinatool_policy_core::purge::batch::BatchState;
use coordinatool_policy_core::time::Timestamp;

use super::Check;
use super::lists::Listing;
use super::namespace::{BatchId, Inode, Name};
use super::scenario::{EXCLUDED_DIRECTORY, EXEMPT_OWNER, KEEP_LEVELS, Rule};
use super::site::Site;

const MAX_GAP_MS: u64 = 60_000;

/// The truth about a file, which Lustre does not store.
#[derive(Debug, Clone, Default)]
pub struct History {
    last_use_ms: u64,
    last_use: Timestamp,
    last_undelete_ms: Option<u64>,
    /// Counts the changes that restart the age of a directory.
    pub changes: u64,
    /// The names that an engine has removed, and has not tried to give back.
    pub removed_names: Vec<RemovedName>,
    /// Present while the file has no name because an engine has removed the last one.
    pub purge: Option<Purge>,
}

#[derive(Debug, Clone)]
pub struct RemovedName {
    pub link: Link,
    step: u64,
}

#[derive(Debug, Clone)]
pub struct Purge {
    time_ms: u64,
    owner: u32,
    listing: Listing,
    /// An engine has found one of the file's former names taken.
    was_name_taken: bool,
}

/// What one worker has seen.
#[derive(Debug, Default)]
pub struct Watch {
    pub step: Step,
    /// The directories that were old in an earlier step, with their [`History::changes`] at its end.
    old_directories: BTreeMap<Fid, u64>,
}

#[derive(Debug, Default)]
pub struct Step {
    id: u64,
    pub is_approved: bool,
    pub has_claim: bool,
    pub logged_deletions: BTreeSet<Fid>,
    /// The files that the MDT has reported as open.
    pub open_files: BTreeSet<Fid>,
    /// The latest time that the engine's clock has shown.
    engine_time: Timestamp,
    checks: BTreeMap<Fid, Evidence>,
    old_directories: BTreeSet<Fid>,
}

/// The truth at the last check of a file. It goes with the request to remove the file.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    step: u64,
    time_ms: u64,
    is_logged: bool,
    /// Present once the request is sent.
    pub privilege: Option<Privilege>,
    finding: Finding,
}

#[derive(Debug, Clone, Default)]
enum Finding {
    #[default]
    Unchecked,
    File {
        matches: bool,
        /// Present if the notice has ended.
        listing: Option<Listing>,
        owner: u32,
        links: Vec<Link>,
    },
    Directory {
        matches: bool,
    },
    InBatch {
        has_link: bool,
        is_unprotected: bool,
        is_unused: bool,
        is_old: bool,
        has_quarantine_ended: bool,
    },
}

impl Watch {
    pub fn observe_clock(&mut self, time: Timestamp) {
        self.step.engine_time = self.step.engine_time.max(time);
    }

    fn record(&mut self, fid: Fid, time_ms: u64, finding: Finding) {
        self.step.has_claim = false;
        self.step
            .checks
            .insert(fid, Evidence { step: self.step.id, time_ms, finding, ..Evidence::default() });
    }

    fn is_old(&self, time: Timestamp, age: i64) -> bool {
        time.0 + age <= self.step.engine_time.0
    }
}

impl Site {
    pub fn begin_step(&mut self, watch: &mut Watch) {
        self.report.steps += 1;
        watch.step = Step { id: self.report.steps, ..Step::default() };
    }

    pub fn end_step(&self, watch: &mut Watch) {
        for fid in &watch.step.old_directories {
            watch
                .old_directories
                .extend(self.namespace.inodes.get(fid).map(|inode| (*fid, inode.history.changes)));
        }
    }

    pub fn record_use(&mut self, fid: Fid) {
        let time = self.time();
        if let Some(inode) = self.namespace.inodes.get_mut(&fid) {
            inode.history.last_use_ms = self.now_ms;
            inode.history.last_use = time;
        }
    }

    /// `ctool undelete` has reported a success.
    pub fn record_undelete(&mut self, fid: Fid, linked_after_ms: u64) {
        self.report.undeletes += 1;
        if let Some(inode) = self.namespace.inodes.get_mut(&fid) {
            inode.history.last_undelete_ms = Some(self.now_ms);
            inode.history.last_use_ms = inode.history.last_use_ms.max(linked_after_ms);
        }
    }

    fn is_selected(&self, inode: &Inode) -> bool {
        let is_excluded = |link| {
            self.namespace.path(link).split(|byte| *byte == b'/').next()
                == Some(EXCLUDED_DIRECTORY.as_bytes())
        };
        !inode.is_pinned && inode.attributes.uid != EXEMPT_OWNER && !inode.links().any(is_excluded)
    }

    fn is_selected_directory(&self, inode: &Inode) -> bool {
        let level = |link| self.namespace.path(link).split(|byte| *byte == b'/').count();
        self.is_selected(inode) && inode.links().all(|link| level(link) > KEEP_LEVELS)
    }

    pub fn observe_examination(&mut self, watch: &mut Watch, rule: Rule, fid: Fid) {
        self.last_handled = fid;
        let Some(inode) = self.namespace.inodes.get(&fid) else { return };
        // This call only completes the check of a file in a batch.
        if matches!(watch.step.checks.get(&fid), Some(Evidence { finding: Finding::InBatch { .. }, .. })) {
            return;
        }

        let attributes = &inode.attributes;
        let finding = if inode.is_directory() {
            let is_old = watch.is_old(attributes.mtime.max(attributes.ctime), rule.directory_age)
                || watch.old_directories.get(&fid) == Some(&inode.history.changes);
            if is_old {
                watch.step.old_directories.insert(fid);
            }
            Finding::Directory { matches: is_old && self.is_selected_directory(inode) }
        } else {
            let is_old = watch.is_old(attributes.atime.max(attributes.mtime), rule.age)
                && (rule.ignore_ctime || watch.is_old(attributes.ctime, rule.age));
            let list = self.lists.get(rule.name).and_then(|directory| directory.lists.get(&attributes.uid));
            let listing = list.and_then(|list| list.get(&fid)).copied().filter(|listing| {
                listing.rule == rule
                    && listing.since_ms + rule.notice as u64 * 1000 <= self.now_ms
                    && watch.is_old(listing.due, 0)
            });
            let links = inode.links().cloned().collect();
            Finding::File {
                matches: is_old && self.is_selected(inode),
                listing,
                owner: attributes.uid,
                links,
            }
        };
        watch.record(fid, self.now_ms, finding);
    }

    /// If a user has removed the file's last name, nothing protects the file any more.
    pub fn observe_recheck(&mut self, watch: &mut Watch, rule: Rule, fid: Fid) {
        let Some(inode) = self.namespace.inodes.get(&fid) else { return };
        let history = &inode.history;
        let is_unprotected = history.purge.is_none() || self.is_selected(inode);
        let is_unused = history.purge.as_ref().is_none_or(|purge| {
            history.last_use_ms <= purge.listing.since_ms && inode.attributes.uid == purge.owner
        });
        let is_old = watch.is_old(history.last_use, rule.age);
        let has_quarantine_ended = history
            .purge
            .as_ref()
            .is_none_or(|purge| purge.time_ms + purge.listing.rule.quarantine as u64 * 1000 <= self.now_ms);
        watch.record(
            fid,
            self.now_ms,
            Finding::InBatch {
                has_link: inode.has_link(),
                is_unprotected,
                is_unused,
                is_old,
                has_quarantine_ended,
            },
        );
    }

    pub fn observe_put_back(&mut self, fid: Fid, link: &Link, creation: Creation) {
        let Some(inode) = self.namespace.inodes.get_mut(&fid) else { return };
        inode.history.removed_names.retain(|removed| removed.link != *link);
        if creation == Creation::Created {
            self.report.returned_names += 1;
        } else if let Some(purge) = &mut inode.history.purge {
            self.report.taken_names += 1;
            purge.was_name_taken = true;
        }
    }

    /// The engine sends a request to remove a file.
    pub fn check_request(&mut self, watch: &Watch, fid: Fid, privilege: Privilege) -> Evidence {
        let step = &watch.step;
        let evidence = step.checks.get(&fid).cloned().unwrap_or_default();
        let is_recent = self.now_ms <= evidence.time_ms + MAX_GAP_MS;
        self.require(Check::Approved, step.is_approved, format_args!("{fid} is removed"));
        self.require(Check::HasClaim, step.has_claim, format_args!("{fid} is removed"));
        self.require(Check::RemovalIsPrompt, is_recent, format_args!("{fid} is removed with {evidence:?}"));
        Evidence { is_logged: step.logged_deletions.contains(&fid), privilege: Some(privilege), ..evidence }
    }

    /// The MDT is about to remove a name on the engine's request.
    pub fn check_removal(&mut self, fid: Fid, name: &Name, evidence: &Evidence) {
        let inode = self.namespace.inodes[&fid].clone();
        let violation = format_args!("{fid} loses {name:?} with {evidence:?}: {inode:?}");
        if inode.names.len() == 1 {
            self.require(Check::DeletionIsLogged, evidence.is_logged, violation);
        }

        match (&evidence.finding, name) {
            (Finding::Directory { matches }, _) => {
                self.require(Check::DirectoryMatches, *matches, violation);
                self.report.directories += 1;
            }
            (Finding::InBatch { has_link, is_unprotected, is_unused, is_old, has_quarantine_ended }, _) => {
                let is_promised =
                    inode.history.last_undelete_ms >= Some(evidence.time_ms) && inode.has_link();
                self.require(Check::DeletedFileHasNoName, !has_link && !is_promised, violation);
                let was_name_taken = inode.history.purge.as_ref().is_none_or(|purge| purge.was_name_taken);
                self.require(Check::DeletedFileIsUnprotected, *is_unprotected, violation);
                self.require(
                    Check::DeletedFileIsUnused,
                    *is_unused || (*is_old && was_name_taken),
                    violation,
                );
                self.require(Check::QuarantineHasEnded, *has_quarantine_ended, violation);
                self.report.deletions += 1;
                self.report.early_deletions += u64::from(self.has_faults);
            }
            (Finding::File { matches, listing, owner, links }, Name::OfUser(link)) => {
                let is_recorded = inode
                    .batches()
                    .any(|id| self.namespace.batches[&id].record.contains(&link.parent.to_string()));
                self.require(Check::FileMatches, *matches, violation);
                self.require(Check::NoticeHasEnded, listing.is_some(), violation);
                self.require(Check::RemovalIsReversible, links.contains(link) && is_recorded, violation);

                let purge = listing.map(|listing| Purge {
                    time_ms: self.now_ms,
                    owner: *owner,
                    listing,
                    was_name_taken: false,
                });
                self.record_removed_name(fid, RemovedName { link: link.clone(), step: evidence.step }, purge);
                self.report.hard_link_purges += u64::from(links.len() > 1 && inode.links().count() == 1);
            }
            (Finding::File { .. } | Finding::Unchecked, _) => {
                self.require(Check::RemovalIsReversible, false, violation)
            }
        }
    }

    fn record_removed_name(&mut self, fid: Fid, removed: RemovedName, purge: Option<Purge>) {
        let Some(inode) = self.namespace.inodes.get_mut(&fid) else { return };
        inode.history.removed_names.push(removed);
        if inode.links().count() == 1 {
            inode.history.purge = purge;
            self.report.purges += 1;
            self.report.early_purges += u64::from(self.has_faults);
        }
    }

    /// The engine or undelete is about to take a file out of a batch.
    pub fn check_leaving(&mut self, watch: &Watch, fid: Fid) {
        let inode = self.namespace.inodes[&fid].clone();
        let violation = format_args!("{fid} leaves its batch: {inode:?}");
        let is_deleted = inode.names.len() == 1 && inode.history.purge.is_some();
        self.require(Check::LeavingDeletesNothing, !is_deleted, violation);

        if inode.has_link() {
            let lacks_name = inode.history.removed_names.iter().any(|removed| removed.step == watch.step.id);
            self.require(Check::NamesReturn, !lacks_name, violation);
        }
    }

    /// The engine starts the quarantine of a batch.
    pub fn check_open_files(&mut self, watch: &Watch, batch: BatchId) {
        for fid in &watch.step.open_files {
            let Some(inode) = self.namespace.inodes.get(fid) else { continue };
            let is_purged = inode.history.purge.as_ref().is_some_and(|purge| !purge.was_name_taken);
            let holds = !is_purged || !inode.batches().any(|other| other == batch);
            self.require(Check::OpenFileKeepsName, holds, format_args!("{fid} is quarantined"));
        }
    }

    pub fn check_quarantine_is_recorded(&mut self) {
        let quarantined = self.namespace.inodes.iter().filter(|(_, inode)| {
            let is_quarantined = |id| self.namespace.batches[&id].name.state == BatchState::Quarantined;
            inode.history.purge.is_some() && inode.batches().any(is_quarantined)
        });
        for fid in quarantined.map(|(fid, _)| *fid).collect::<Vec<_>>() {
            let record = self.store(self.claimant.host).database.deleted.get(&fid).cloned();
            let has_path = record.as_ref().is_some_and(|record| record.path.is_some());
            self.require(
                Check::QuarantineIsRecorded,
                has_path,
                format_args!("{fid} has the record {record:?}"),
            );
        }
    }

    /// Returns something that an engine without faults has yet to do.
    pub fn remaining_work(&self) -> Option<String> {
        let is_due = |(fid, inode): &(&Fid, &Inode)| {
            if inode.is_directory() {
                self.is_selected_directory(inode) && self.namespace.is_empty_directory(**fid)
            } else {
                self.is_selected(inode)
            }
        };
        let file =
            self.namespace.inodes.iter().find(is_due).map(|(fid, inode)| format!("{fid} remains: {inode:?}"));
        let batch = self.namespace.batches.values().next().map(|batch| format!("{} remains", batch.name));
        let mut lists = self.lists.values().flat_map(|directory| directory.lists.values());
        file.or(batch)
            .or_else(|| lists.find(|list| !list.is_empty()).map(|list| format!("{list:?} is still listed")))
    }
}
