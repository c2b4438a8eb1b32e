//! The rules for each action on a file.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::policy::Action;
use coordinatool_policy_core::ports::{Operation, Request, RequestKind};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED};

use super::runs::usage_percent;
use super::{Intent, Watch};
use crate::file_system::Inode;
use crate::policy::scenario::{PINNED_PROJECT, Placement};
use crate::policy::site::{ProcessId, Site};
use crate::policy::{Check, Exemption};

/// The true state of a file at the moment when a rule inspected it.
#[derive(Debug)]
pub struct Inspection {
    pub(super) inode: Inode,
    objection: Option<&'static str>,
    /// By the true time, the file was used too recently.
    is_truly_recent: bool,
}

impl Site {
    fn is_protected_name(&self, link: &Link) -> bool {
        self.is_excluded(link) || link.name.starts_with(b".")
    }

    fn lacks_needed_paths(&self, inode: &Inode) -> bool {
        inode.hides_paths && self.rules.excludes_directory
    }

    /// Returns why a file must not be archived.
    pub(super) fn archive_objection(&self, inode: &Inode) -> Option<&'static str> {
        if self.lacks_needed_paths(inode)
            || (!inode.hides_paths && inode.links().all(|link| self.is_protected_name(link)))
        {
            Some("all its names are excluded or unknown")
        } else if inode.attributes.size == 0 || inode.has(HS_NOARCHIVE | HS_RELEASED) {
            Some("it cannot be archived")
        } else {
            (inode.has(HS_ARCHIVED) && !inode.has(HS_DIRTY | HS_LOST)).then_some("it is archived")
        }
    }

    /// Returns why a file's layout must not be changed.
    pub(super) fn layout_objection(&self, inode: &Inode) -> Option<&'static str> {
        if self.lacks_needed_paths(inode) {
            Some("its names are unknown")
        } else if !inode.hides_paths && inode.links().any(|link| self.is_protected_name(link)) {
            Some("one of its names is excluded")
        } else if inode.has(HS_RELEASED) {
            Some("it has no data in Lustre")
        } else if inode.attributes.size == 0 && !matches!(self.rules.placement, Placement::Evacuate) {
            // An empty file must leave an evacuated OST too, because it has an object there.
            Some("it is empty")
        } else {
            None
        }
    }

    /// Returns why a file must not be released.
    pub(super) fn release_objection(&self, inode: &Inode) -> Option<&'static str> {
        if inode.is_pinned || inode.attributes.project == Some(PINNED_PROJECT) || inode.has(HS_NORELEASE) {
            Some("it is pinned")
        } else if inode.hides_project || inode.attributes.project.is_none() {
            Some("its project is unknown")
        } else if !inode.has(HS_ARCHIVED) || inode.has(HS_DIRTY | HS_LOST) {
            Some("it is not archived")
        } else if inode.attributes.size == 0 {
            Some("it is empty")
        } else {
            self.layout_objection(inode)
        }
    }

    /// Returns why a rule must not act on a file, apart from the file's age.
    fn objection(&self, intent: &Intent, inode: &Inode) -> Option<&'static str> {
        match intent.action {
            Action::Archive { .. } => self.archive_objection(inode),
            Action::Release { .. } => self.release_objection(inode),
            _ => self.layout_objection(inode),
        }
    }

    pub fn observe_inspection(&mut self, watch: &mut Watch, fid: Fid) {
        self.ledger.last_handled = fid;
        if !self.is_protected_by_user(fid) {
            self.ledger.protected_releases.remove(&fid);
        }

        let (Some(intent), Some(inode)) = (&watch.intent, self.namespace.inodes.get(&fid)) else { return };
        let file = &inode.attributes;
        let (since, wait) = match intent.action {
            Action::Release { .. } => (file.atime.max(file.mtime), intent.rules.release_age),
            _ => (file.ctime, intent.rules.quiet),
        };
        let is_recent = watch.step.engine_time.0 - since.0 < wait as i64;
        let is_truly_recent = self.time().0 - since.0 < wait as i64;
        let objection = self.objection(intent, inode);
        let objection = objection.or(is_recent.then_some("it was used too recently"));
        watch.step.inspected.insert(fid, Inspection { inode: inode.clone(), objection, is_truly_recent });
    }

    /// Checks the rules for all actions on living files, and returns the file as it was inspected.
    fn check_living(&mut self, watch: &mut Watch, intent: &Intent, fid: Fid) -> Inode {
        let inspection = watch.step.inspected.get(&fid);
        let objection = inspection.map_or(Some("it was not inspected just before"), |seen| seen.objection);
        self.require(
            Check::FileQualifies,
            objection.is_none(),
            format_args!("the {} rule acts on {fid}, but {}", intent.rule, objection.unwrap_or_default()),
        );

        let present = self.namespace.inodes.get(&fid);
        Exemption::ChangeAfterInspection
            .count_if(present.is_some_and(|inode| self.objection(intent, inode).is_some()));
        Exemption::AgeByWrongClock.count_if(inspection.is_some_and(|seen| seen.is_truly_recent));

        let inode = inspection.map(|seen| seen.inode.clone()).unwrap_or_default();
        self.check_caps(&mut watch.run, &intent.rules.limits, inode.attributes.size);
        inode
    }

    pub fn check_request(&mut self, watch: &mut Watch, request: &Request) {
        let Some(intent) = watch.intent.clone() else { return };
        let fid = request.fid;
        self.check_permission(watch, fid);
        self.check_back_pressure(watch, fid, &intent.rules.limits);
        match request.kind {
            RequestKind::Remove => self.check_remove(watch, &intent, fid),
            RequestKind::Archive => {
                self.report.archives += 1;
                self.check_living(watch, &intent, fid);
                let archive = self.archive_for(fid, request.archive);
                let is_open =
                    watch.step.load.as_ref().is_some_and(|load| !load.paused_archives.contains(&archive));
                self.require(
                    Check::ArchiveIsNotPaused,
                    is_open,
                    format_args!("{fid} is submitted to a paused archive"),
                );
            }
        }
    }

    fn check_remove(&mut self, watch: &mut Watch, intent: &Intent, fid: Fid) {
        self.report.removes += 1;
        self.report.early_removes += u64::from(self.has_faults);
        self.ledger.removed.insert(fid);
        let is_gone = !self.namespace.inodes.contains_key(&fid);
        self.require(
            Check::RemovedFileIsGone,
            is_gone,
            format_args!("the copy of the living or open file {fid} is removed"),
        );
        self.require(
            Check::RemovedFileHasNotMoved,
            !self.has_successor(fid),
            format_args!("the copy of {fid} is removed, but the file only moved to another MDT"),
        );
        let age_ms = self.ledger.deleted_at_ms.get(&fid).map_or(0, |deleted| self.now_ms - deleted);
        self.require(
            Check::GracePeriodIsOver,
            age_ms >= intent.rules.grace * 1000,
            format_args!("the copy of {fid} is removed within its grace period, after {age_ms} ms"),
        );
        self.require(
            Check::RemovalHasNoOpenGap,
            !self.has_open_gap(watch),
            format_args!("the copy of {fid} is removed after a changelog gap"),
        );
        self.require(
            Check::RemovalHasNoUndelete,
            !self.ledger.rebound.contains_key(&fid),
            format_args!("the copy of {fid} is removed during its undelete"),
        );

        // The removal must also agree with the engine's own record of the file, even if the file's true path
        // would allow it.
        let record = self.database.deleted.get(&fid);
        let size = record.map_or(0, |record| self.knowable_size(record));
        self.require(
            Check::RecordAllowsRemoval,
            record.is_some_and(|record| !self.record_forbids_removal(record)),
            format_args!("the copy of {fid} is removed although its last known path is excluded or unknown"),
        );
        self.check_last_path_is_not_excluded(fid);

        self.check_caps(&mut watch.run, &intent.rules.limits, size);
    }

    pub fn check_operation(&mut self, watch: &mut Watch, fid: Fid, operation: &Operation) {
        let Some(intent) = watch.intent.clone() else { return };
        self.check_permission(watch, fid);
        let inode = self.check_living(watch, &intent, fid);
        if let Action::Mirror { watermark: Some(_), .. } = intent.action {
            self.check_watermark_drop(watch, fid, &inode, operation);
        }

        match operation {
            Operation::Evacuate { destinations } => self.check_evacuation(watch, fid, &inode, destinations),
            Operation::Release => self.check_release(watch, &intent, fid, &inode),
            Operation::DropMirror(id) => {
                let mut others = inode.mirrors.iter().filter(|mirror| mirror.id != *id && !mirror.stale);
                let has_other = others.any(|mirror| watch.step.healthy_osts[mirror.osts[0].0 as usize]);
                self.require(
                    Check::GoodMirrorRemains,
                    has_other,
                    format_args!("the last good mirror of {fid} is dropped"),
                );
            }
            Operation::Migrate { .. } => {
                self.require(
                    Check::MigrationKeepsMirrors,
                    inode.mirrors.len() == 1,
                    format_args!("a migration drops the mirrors of {fid}"),
                );
            }
            Operation::AddMirror { .. } | Operation::Resync => {}
        }
    }

    fn check_release(&mut self, watch: &mut Watch, intent: &Intent, fid: Fid, inode: &Inode) {
        let step = &mut watch.step;
        if !Exemption::ReleaseWithoutCopyCheck.count_if(!self.scenario.can_check_copies) {
            self.require(
                Check::ReleaseHasGoodCopy,
                step.with_good_copy.contains(&fid),
                format_args!("{fid} is released without a good copy"),
            );
        }
        self.require(
            Check::ReleaseHasNoRemoveRequest,
            step.without_remove.contains(&fid),
            format_args!("{fid} is released despite a pending or doubtful remove request"),
        );
        let archive = inode.attributes.hsm.archive;
        let is_open = step.load.as_ref().is_some_and(|load| !load.paused_archives.contains(&archive));
        self.require(
            Check::ReleaseHasOpenArchive,
            is_open,
            format_args!("{fid} is released into a paused archive"),
        );
        if let Some(watermark) = &intent.rules.watermark {
            self.report.watermark_releases += 1;
            let used_bytes = *step.used_bytes_before_batch.get_or_insert(watch.used_bytes);
            let is_useful = inode.mirrors.iter().map(|mirror| mirror.osts[0].0 as usize).any(|ost| {
                self.ledger.were_full[ost]
                    && usage_percent(watermark, used_bytes, ost) > watermark.low_percent
            });
            self.require(
                Check::ReleaseFreesFullOst,
                is_useful,
                format_args!("{fid} is released although its OSTs have enough space"),
            );
        }
    }

    /// Returns whether a user has protected a file in a way that Lustre does not enforce.
    pub(super) fn is_protected_by_user(&self, fid: Fid) -> bool {
        self.namespace.inodes.get(&fid).is_some_and(|inode| {
            inode.is_pinned || (!inode.hides_paths && inode.links().any(|link| self.is_protected_name(link)))
        })
    }

    pub fn observe_released_file(&mut self, fid: Fid, engine: ProcessId) {
        if !self.is_protected_by_user(fid) {
            return;
        }

        // An engine checks a file a second time after it has released the file. Require this only of the
        // current engine. If this engine has been replaced, its successor may have made the second check
        // before the release. If this engine then also crashes, no engine knows of the release.
        if engine == self.claimant {
            self.report.raced_releases += 1;
            self.ledger.protected_releases.insert(fid);
        } else {
            Exemption::ReleaseByReplacedEngine.count();
        }
    }

    pub fn observe_restore_request(&mut self, fid: Fid) {
        self.report.restores += 1;
        self.ledger.protected_releases.remove(&fid);
    }
}
