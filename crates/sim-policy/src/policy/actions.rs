//! The calls that change files. They reject only what Lustre and `lfs` would reject.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::{Actions, Error, Operation, Outcome, Request, Result};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NORELEASE, HS_RELEASED};

use super::site::Site;
use super::thread::Thread;

impl Actions for Thread<'_> {
    fn confirm_still_active(&self) -> Result<()> {
        self.call("confirm_claim", Error::Lustre, |site, watch| {
            watch.step.has_claim = site.claimant == self.process;
            if watch.step.has_claim { Ok(()) } else { Err(Error::Superseded) }
        })
    }

    fn submit(&self, requests: &[Request]) -> Vec<Result<()>> {
        let submit = |request: &Request| {
            let cookie = self.call("submit", Error::Lustre, |site, watch| {
                site.note(format_args!("{request:?}"));
                site.check_request(watch, request);
                site.file_error(request.fid)?;
                site.request(request.kind, request.fid, request.archive)
            })?;
            self.world.site().observe_submission(&mut self.watch.borrow_mut(), request.fid, cookie);
            Ok(())
        };
        requests.iter().map(submit).collect()
    }

    fn perform(&self, operations: &[(Fid, Operation)]) -> Vec<Result<Outcome>> {
        let perform = |(fid, operation): &(Fid, Operation)| {
            let outcome = self.call("perform", Error::Lustre, |site, watch| {
                site.note(format_args!("{operation:?} {fid}"));
                site.check_operation(watch, *fid, operation);
                site.file_error(*fid)?;

                // Sometimes let a user protect the file right now. Random events would seldom hit the short
                // time between the inspection of a file and its release.
                if *operation == Operation::Release && site.strikes(8) {
                    site.user_protects(*fid);
                }
                let outcome = site.perform(*fid, operation)?;
                if *operation == Operation::Release && outcome == Outcome::Done {
                    site.observe_released_file(*fid, self.process);
                }
                Ok(outcome)
            });
            if *operation == Operation::Release {
                self.watch.borrow_mut().observe_release(*fid, &outcome);
            }
            outcome
        };
        operations.iter().map(perform).collect()
    }

    fn restore(&self, fid: Fid) -> Result<()> {
        self.call("restore", Error::Lustre, |site, _| {
            site.file_error(fid)?;
            site.observe_restore_request(fid);
            if site.namespace.inodes.get(&fid).is_some_and(|inode| inode.has(HS_RELEASED)) {
                site.restore(fid);
            }
            Ok(())
        })
    }

    fn mark_dirty(&self, fid: Fid) -> Result<()> {
        self.call("mark_dirty", Error::Lustre, |site, watch| {
            site.check_permission(watch, fid);
            let inode = site.namespace.inodes.get(&fid);
            if !inode.is_some_and(|inode| inode.has(HS_EXISTS) && !inode.has(HS_RELEASED)) {
                return Err(Error::Lustre("invalid HSM flags".to_owned()));
            }
            site.report.marked_dirty += 1;
            site.update(fid, |inode| inode.attributes.hsm.flags |= HS_DIRTY);
            Ok(())
        })
    }
}

impl Site {
    fn perform(&mut self, fid: Fid, operation: &Operation) -> Result<Outcome> {
        let Some(mut inode) =
            self.namespace.inodes.get(&fid).filter(|inode| !inode.has(HS_RELEASED)).cloned()
        else {
            return Err(Error::Lustre("the file is deleted or released".to_owned()));
        };
        if inode.is_open {
            return Ok(Outcome::InUse);
        }
        let mut ost_in = |pool| self.rng.below(2) + if pool == Some("slow") { 2 } else { 0 };
        match operation {
            Operation::Release => {
                if !inode.has(HS_ARCHIVED)
                    || inode.has(HS_DIRTY | HS_LOST | HS_NORELEASE)
                    || inode.has_new_version
                {
                    return Ok(Outcome::NotPermitted);
                }
                self.report.releases += 1;
                inode.attributes.hsm.flags |= HS_RELEASED;
                inode.mirrors.clear();
            }
            Operation::AddMirror { pool } => {
                self.report.added_mirrors += 1;
                inode.add_mirror(ost_in(pool.as_deref()));
            }
            Operation::DropMirror(id) => {
                inode.mirrors.retain(|mirror| mirror.id != *id);
                if inode.mirrors.iter().all(|mirror| mirror.stale) {
                    return Err(Error::Lustre("cannot destroy the last non-stale mirror".to_owned()));
                }
                self.report.dropped_mirrors += 1;
            }
            Operation::Resync => {
                self.report.resyncs += 1;
                inode.mirrors.iter_mut().for_each(|mirror| mirror.stale = false);
            }
            Operation::Migrate { pool } => {
                self.report.migrations += 1;
                inode.mirrors.clear();
                inode.add_mirror(ost_in(Some(pool)));
            }
            Operation::Evacuate { destinations } => {
                let pools = inode.mirrors.first().map(|mirror| &mirror.pools);
                let Some(ost) = destinations.iter().find(|ost| Some(&ost.pools) == pools) else {
                    return Ok(Outcome::InUse);
                };
                self.report.evacuations += 1;
                inode.mirrors.clear();
                inode.add_mirror(ost.index.0.into());
            }
        }
        inode.has_new_version = match operation {
            Operation::Release => false,
            Operation::Migrate { .. } | Operation::Evacuate { .. }
                if self.scenario.lustre.behaviour().migration_keeps_releasable =>
            {
                inode.has_new_version
            }
            _ => true,
        };
        self.update(fid, |stored| *stored = inode);
        Ok(Outcome::Done)
    }
}
