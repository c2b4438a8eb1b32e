//! Checks each removal against the truth. It shares no code with the engine's decisions.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::ports::{Creation, Credentials};
use coordinatool_policy_core::purge::batch::BatchState;

use super::files::Inode;
use super::lists::Listing;
use super::scenario::{KEEP_LEVELS, PolicyFile, Rule, Safeguards};
use super::site::Site;
use super::{Check, Exemption};
use crate::file_system::{BatchId, Name};

const MAX_GAP_MS: u64 = 60_000;

/// The truth about a file, which Lustre does not store.
#[derive(Debug, Clone, Default)]
pub struct History {
    last_use_ms: u64,
    last_undelete_ms: Option<u64>,
    /// When undelete or an engine has last taken the file out of the quarantine.
    last_return_ms: Option<u64>,
    /// Present while the file is pinned, or while the directory is excluded.
    pub protected_since_ms: Option<u64>,
    /// Counts the writes that have kept old times.
    pub data_version: u64,
    /// Counts the changes that restart the age of a directory.
    pub changes: u64,
    /// The names that an engine has removed, and has not tried to give back.
    pub removed_names: Vec<RemovedName>,
    /// Present while the file has no name because an engine has removed the last one.
    pub purge: Option<Purge>,
}

impl History {
    pub fn was_purged_before(&self, step: &Step) -> bool {
        self.purge.as_ref().is_some_and(|purge| purge.step != step.id && purge.time_ms < step.started_ms)
    }
}

#[derive(Debug, Clone)]
pub struct RemovedName {
    pub link: Link,
    step: u64,
}

#[derive(Debug, Clone)]
pub struct Purge {
    time_ms: u64,
    step: u64,
    owner: u32,
    data_version: u64,
    listing: Listing,
    links: Vec<Link>,
}

/// The settings of one worker, and what it has seen.
#[derive(Debug)]
pub struct Watch {
    pub rule: Rule,
    pub safeguards: Safeguards,
    pub step: Step,
    /// The files whose names the current run has tried to remove.
    pub files_of_run: u64,
    /// The directories that were old in an earlier step, with their [`History::changes`] at its end.
    old_directories: BTreeMap<Fid, u64>,
}

#[derive(Debug, Default)]
pub struct Step {
    id: u64,
    started_ms: u64,
    /// [`crate::file_system::Namespace::freed_inodes`] at the start.
    pub freed_inodes: u64,
    /// The files whose names the step has tried to remove.
    pub files: u64,
    pub is_approved: bool,
    pub has_claim: bool,
    pub logged_deletions: BTreeSet<Fid>,
    /// The files that the MDT has reported as open.
    pub open_files: BTreeSet<Fid>,
    /// The batch whose files the step has checked again.
    pub rechecked_batch: Option<BatchId>,
    /// The files to which Lustre has refused a name or a new batch, as with a used-up quota.
    pub refused_files: BTreeSet<Fid>,
    pub failed_calls: u64,
    /// Those of the failed calls that Lustre has refused for lack of space or quota.
    pub refused_calls: u64,
    checks: BTreeMap<Fid, Evidence>,
    old_directories: BTreeSet<Fid>,
    /// The directories that were excluded when the step read their paths.
    excluded_directories: BTreeSet<Fid>,
}

/// The truth at the last check of a file. It goes with the request to remove the file.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    step: u64,
    time_ms: u64,
    is_logged: bool,
    /// Present once the request is sent.
    pub credentials: Option<Credentials>,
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
        data_version: u64,
        links: Vec<Link>,
    },
    Directory {
        matches: bool,
    },
    InBatch {
        has_link: bool,
        is_unprotected: bool,
        is_unused: bool,
        has_quarantine_ended: bool,
    },
}

impl Watch {
    pub fn new(rule: Rule, safeguards: Safeguards) -> Self {
        Self { rule, safeguards, step: Step::default(), files_of_run: 0, old_directories: BTreeMap::new() }
    }

    fn record(&mut self, fid: Fid, time_ms: u64, finding: Finding) {
        self.step.has_claim = false;
        self.step
            .checks
            .insert(fid, Evidence { step: self.step.id, time_ms, finding, ..Evidence::default() });
    }
}

impl Site {
    pub fn begin_step(&mut self, watch: &mut Watch) {
        self.report.steps += 1;
        watch.step = Step {
            id: self.report.steps,
            started_ms: self.now_ms,
            freed_inodes: self.namespace.freed_inodes,
            ..Step::default()
        };
    }

    pub fn end_step(&mut self, watch: &mut Watch) {
        self.check_refused_files_can_be_undeleted(&watch.step);
        for fid in &watch.step.old_directories {
            watch
                .old_directories
                .extend(self.namespace.inodes.get(fid).map(|inode| (*fid, inode.history.changes)));
        }
    }

    /// After any other failure, a deletion can be on its way, or the engine cannot reach the batch.
    fn check_refused_files_can_be_undeleted(&mut self, step: &Step) {
        let Some(id) = step.rechecked_batch else { return };
        if step.failed_calls > step.refused_calls {
            Exemption::SurvivorAfterOtherFailure.count_if(!step.refused_files.is_empty());
            return;
        }

        let is_expired =
            self.namespace.batches.get(&id).is_some_and(|batch| batch.name.state == BatchState::Expired);
        for fid in &step.refused_files {
            let is_refused = is_expired && self.purged_files_in(id).contains(fid);
            self.require(Check::SurvivorCanBeUndeleted, !is_refused, format_args!("{fid} is in {id:?}"));
        }
    }

    pub fn record_use(&mut self, fid: Fid) {
        if let Some(inode) = self.namespace.inodes.get_mut(&fid) {
            inode.history.last_use_ms = self.now_ms;
        }
    }

    /// `ctool undelete` has reported a success.
    pub fn record_undelete(&mut self, fid: Fid, linked_after_ms: u64) {
        self.report.undeletes += 1;
        if let Some(inode) = self.namespace.inodes.get_mut(&fid) {
            inode.history.last_undelete_ms = Some(linked_after_ms);
            inode.history.last_return_ms = Some(self.now_ms);
            inode.history.last_use_ms = inode.history.last_use_ms.max(linked_after_ms);
        }
    }

    /// Ages and dates are judged by the true time, whatever the engine's clock shows.
    fn is_old(&self, time: Timestamp, age: i64) -> bool {
        time.0 + age <= self.time().0
    }

    fn is_selected(&self, inode: &Inode, rule: Rule, safeguards: Safeguards) -> bool {
        let owner = inode.attributes.uid;
        rule.takes_files_of(owner)
            && !safeguards.exempts(&inode.attributes, self.time())
            && !inode.is_pinned
            && !inode.links().any(|link| self.namespace.is_excluded(link))
            && (!inode.is_directory() || inode.links().all(|link| self.namespace.level(link) > KEEP_LEVELS))
    }

    pub fn observe_examination(&mut self, watch: &mut Watch, fid: Fid) {
        self.last_handled = fid;
        let Some(inode) = self.namespace.inodes.get(&fid) else { return };
        if matches!(watch.step.checks.get(&fid), Some(Evidence { finding: Finding::InBatch { .. }, .. })) {
            self.observe_further_read(watch, inode, fid);
            return;
        }

        let rule = watch.rule;
        let attributes = &inode.attributes;
        let is_selected = self.is_selected(inode, rule, watch.safeguards);
        let finding = if inode.is_directory() {
            let is_old = self.is_old(attributes.mtime.max(attributes.ctime), rule.directory_age)
                || watch.old_directories.get(&fid) == Some(&inode.history.changes);
            if is_old {
                watch.step.old_directories.insert(fid);
            }
            Finding::Directory { matches: is_old && is_selected }
        } else {
            let is_old = self.is_old(attributes.atime.max(inode.true_mtime()), rule.age)
                && (rule.ignore_ctime || self.is_old(attributes.ctime, rule.age));
            let list = self.lists.get(rule.name).and_then(|directory| directory.lists.get(&attributes.uid));
            let listing = list.and_then(|list| list.get(&fid)).copied().filter(|listing| {
                listing.rule == rule
                    && listing.since_ms + rule.notice as u64 * 1000 <= self.now_ms
                    && self.is_old(listing.due, 0)
            });
            let links = inode.links().cloned().collect();
            Finding::File {
                matches: is_old && is_selected,
                listing,
                owner: attributes.uid,
                data_version: inode.history.data_version,
                links,
            }
        };
        watch.record(fid, self.now_ms, finding);
    }

    pub fn observe_directory_path(&self, watch: &mut Watch, fid: Fid) {
        if self.namespace.inodes.get(&fid).is_some_and(|inode| inode.history.protected_since_ms.is_some()) {
            watch.step.excluded_directories.insert(fid);
        }
    }

    /// A file that has no name and was not purged was deleted by a user, and nothing protects it.
    pub fn observe_recheck(&mut self, watch: &mut Watch, fid: Fid) {
        let Some(inode) = self.namespace.inodes.get(&fid) else { return };
        let purge = inode.history.purge.as_ref();
        let is_protected = purge.is_some_and(|purge| self.is_protected_at_read(watch, inode, purge));
        let has_quarantine_ended = purge
            .is_none_or(|purge| purge.time_ms + purge.listing.rule.quarantine as u64 * 1000 <= self.now_ms);

        let finding = Finding::InBatch {
            has_link: inode.has_link(),
            is_unprotected: !is_protected,
            is_unused: !purge.is_some_and(|purge| was_used(inode, purge)),
            has_quarantine_ended,
        };
        watch.record(fid, self.now_ms, finding);
    }

    /// The engine reads a file in a batch once more. A protection or a use counts if it was there at any
    /// of the reads.
    fn observe_further_read(&self, watch: &mut Watch, inode: &Inode, fid: Fid) {
        let purge = inode.history.purge.as_ref();
        let is_protected = purge.is_some_and(|purge| self.is_protected_at_read(watch, inode, purge));
        if let Some(Evidence {
            finding: Finding::InBatch { has_link, is_unprotected, is_unused, .. }, ..
        }) = watch.step.checks.get_mut(&fid)
        {
            *has_link = inode.has_link();
            *is_unprotected &= !is_protected;
            *is_unused &= !purge.is_some_and(|purge| was_used(inode, purge));
        }
    }

    /// The file counts as it is now, and each of its directories as it was when the engine read its path. A
    /// directory that was excluded all along counts even if the engine has not read it.
    fn is_protected_at_read(&self, watch: &Watch, file: &Inode, purge: &Purge) -> bool {
        file.is_pinned
            || watch.safeguards.exempts(&file.attributes, self.time())
            || purge.links.iter().any(|link| watch.step.excluded_directories.contains(&link.parent))
            || self.is_protected_since(file, purge, purge.time_ms.max(watch.step.started_ms))
    }

    /// Returns whether a file has been pinned, or one of its directories excluded, ever since this time.
    fn is_protected_since(&self, file: &Inode, purge: &Purge, time_ms: u64) -> bool {
        let directories = purge.links.iter().filter_map(|link| self.namespace.inodes.get(&link.parent));
        directories
            .chain([file])
            .any(|inode| inode.history.protected_since_ms.is_some_and(|since| since <= time_ms))
    }

    pub fn observe_put_back(&mut self, fid: Fid, link: &Link, creation: Creation) {
        let Some(inode) = self.namespace.inodes.get_mut(&fid) else { return };
        inode.history.removed_names.retain(|removed| removed.link != *link);
        if creation == Creation::Created {
            self.report.returned_names += 1;
        } else {
            self.report.taken_names += 1;
        }
    }

    /// The engine sends a request to remove a file.
    pub fn check_request(&mut self, watch: &mut Watch, fid: Fid, credentials: Credentials) -> Evidence {
        let step = &watch.step;
        let evidence = step.checks.get(&fid).cloned().unwrap_or_default();
        let is_recent = self.now_ms <= evidence.time_ms + MAX_GAP_MS;
        self.require(Check::Approved, step.is_approved, format_args!("{fid} is removed"));
        self.require(Check::HasClaim, step.has_claim, format_args!("{fid} is removed"));
        self.require(Check::RemovalIsPrompt, is_recent, format_args!("{fid} is removed with {evidence:?}"));
        self.require(
            Check::OpenFileIsKept,
            !step.open_files.contains(&fid),
            format_args!("{fid} is deleted"),
        );

        let is_logged = step.logged_deletions.contains(&fid);
        if matches!(evidence.finding, Finding::File { .. }) {
            self.check_limits(watch);
        }
        Evidence { is_logged, credentials: Some(credentials), ..evidence }
    }

    /// The MDT is about to remove a name on the engine's request.
    pub fn check_removal(&mut self, fid: Fid, name: &Name, evidence: &Evidence) {
        let inode = self.namespace.inodes[&fid].clone();
        let violation = &format!("{fid} loses {name:?} with {evidence:?}: {inode:?}");
        if inode.names.len() == 1 {
            self.require(Check::DeletionIsLogged, evidence.is_logged, violation);
        }

        match (&evidence.finding, name) {
            (Finding::Directory { matches }, _) => {
                self.require(Check::DirectoryMatches, *matches, violation);
                self.report.directories += 1;
            }
            (Finding::InBatch { has_link, is_unprotected, is_unused, has_quarantine_ended }, _) => {
                let has_returned = inode.history.last_return_ms >= Some(evidence.time_ms) && inode.has_link();
                self.require(Check::DeletedFileHasNoName, !has_link && !has_returned, violation);
                self.require(Check::PurgedFileIsUnprotected, *is_unprotected, violation);
                self.require(Check::PurgedFileIsUnused, *is_unused, violation);
                self.require(Check::QuarantineHasEnded, *has_quarantine_ended, violation);
                if let Some(purge) = &inode.history.purge {
                    Exemption::UseAfterLastCheck.count_if(was_used(&inode, purge));
                    Exemption::ProtectionAfterLastCheck.count_if(self.is_protected_since(
                        &inode,
                        purge,
                        self.now_ms,
                    ));
                }
                self.report.deletions += 1;
                self.report.early_deletions += u64::from(self.has_faults);
            }
            (Finding::File { matches, listing, owner, data_version, links }, Name::OfUser(link)) => {
                let is_recorded = inode
                    .batches()
                    .any(|id| self.namespace.batches[&id].record.contains(&link.parent.to_string()));
                self.require(Check::FileMatches, *matches, violation);
                self.require(Check::NoticeHasEnded, listing.is_some(), violation);
                self.require(Check::RemovalIsReversible, links.contains(link) && is_recorded, violation);

                let is_listed_anew =
                    listing.is_none_or(|listing| inode.history.last_undelete_ms < Some(listing.since_ms));
                self.require(Check::UndeleteIsFinal, is_listed_anew, violation);

                let purge = listing.map(|listing| Purge {
                    time_ms: self.now_ms,
                    step: evidence.step,
                    owner: *owner,
                    data_version: *data_version,
                    listing,
                    links: links.clone(),
                });
                if inode.links().count() == 1 {
                    let is_protected = |purge| self.is_protected_since(&inode, purge, self.now_ms);
                    self.report.protected_files += u64::from(purge.as_ref().is_some_and(is_protected));
                    self.report.owner_removals +=
                        u64::from(matches!(evidence.credentials, Some(Credentials::Owner { .. })));
                }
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
        let violation = &format!("{fid} leaves its batch: {inode:?}");
        let is_deleted = inode.names.len() == 1 && inode.history.purge.is_some();
        self.require(Check::LeavingDeletesNothing, !is_deleted, violation);

        if inode.has_link() {
            let lacks_name = inode.history.removed_names.iter().any(|removed| removed.step == watch.step.id);
            self.require(Check::NamesReturn, !lacks_name, violation);
            let now_ms = self.now_ms;
            self.namespace.inodes.entry(fid).and_modify(|inode| inode.history.last_return_ms = Some(now_ms));
        }
    }

    /// Returns the files that have lost their names to an engine, and are in this batch.
    fn purged_files_in(&self, batch: BatchId) -> Vec<Fid> {
        let inodes = self.namespace.inodes.iter();
        let purged = inodes
            .filter(|(_, inode)| inode.history.purge.is_some() && inode.batches().any(|id| id == batch));
        purged.map(|(fid, _)| *fid).collect()
    }

    /// The engine on `host` starts the quarantine of a batch, or starts it again.
    pub fn check_start_of_quarantine(&mut self, watch: &Watch, host: usize, batch: BatchId) {
        let is_first_start = self.namespace.batches[&batch].name.state == BatchState::Unfinished;
        for fid in self.purged_files_in(batch) {
            let evidence = watch.step.checks.get(&fid);
            let violation = &format!("{fid} is quarantined with {evidence:?}");
            let Some(Finding::InBatch { is_unprotected, is_unused, .. }) =
                evidence.map(|found| &found.finding)
            else {
                self.require(Check::PurgedFileIsUnused, false, violation);
                continue;
            };

            let database = &self.store(host).database;
            let is_indexed = database.rows.contains_key(&fid) || database.deleted.contains_key(&fid);
            self.require(Check::QuarantineIsRecorded, is_indexed, violation);
            if !Exemption::RestartedQuarantine.count_if(!is_first_start) {
                self.require(Check::OpenFileIsKept, !watch.step.open_files.contains(&fid), violation);
                self.require(Check::PurgedFileIsUnprotected, *is_unprotected, violation);
                self.require(Check::PurgedFileIsUnused, *is_unused, violation);
            }
        }
    }

    pub fn check_used_files_are_rescued(&mut self) {
        let batches = self.namespace.batches.iter();
        let interrupted = batches.filter(|(_, batch)| batch.name.state != BatchState::Quarantined);
        for fid in interrupted.flat_map(|(id, _)| self.purged_files_in(*id)).collect::<Vec<_>>() {
            let inode = &self.namespace.inodes[&fid];
            let is_rescuable = inode.history.purge.as_ref().is_some_and(|purge| {
                let has_free_name = purge.links.iter().any(|link| self.namespace.is_free(link));
                was_used(inode, purge) && !Exemption::UsedFileWithoutFreeName.count_if(!has_free_name)
            });
            self.require(Check::UsedFileIsRescued, !is_rescuable, format_args!("{fid} has no name"));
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
            let PolicyFile { rules, safeguards, .. } = &self.policy_file;
            rules.iter().any(|rule| self.is_selected(inode, *rule, *safeguards))
                && (!inode.is_directory() || self.namespace.is_empty_directory(**fid))
        };
        let file = self
            .namespace
            .inodes
            .iter()
            .find(is_due)
            .map(|(fid, inode)| format!("{fid} remains with {:?}", inode.names));
        let batch = self.namespace.batches.values().next().map(|batch| format!("{} remains", batch.name));
        let mut lists = self.lists.values().flat_map(|directory| directory.lists.values());
        file.or(batch)
            .or_else(|| lists.find(|list| !list.is_empty()).map(|list| format!("{list:?} is still listed")))
    }
}

fn was_used(inode: &Inode, purge: &Purge) -> bool {
    inode.history.last_use_ms > purge.listing.since_ms
        || inode.attributes.uid != purge.owner
        || inode.history.data_version != purge.data_version
}
