//! The path of an HSM request: the MDT's queue, the HSM daemon and the movers.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::ArchiveId;
use coordinatool_policy_core::ports::{
    Completion, Coordinator, Error, FileRequests, HistoryId, Load, RequestKind, RequestResult, Result,
};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_RELEASED};

use super::site::Site;
use super::thread::Thread;
use crate::file_system::mdt_of;

#[derive(Debug, Clone, Copy)]
pub struct Pending {
    pub cookie: u64,
    pub kind: RequestKind,
    pub fid: Fid,
    archive: ArchiveId,
    pub submitted_ms: u64,
    /// The daemon has received the request from the MDT.
    pub is_delivered: bool,
}

#[derive(Debug, Default)]
pub struct Daemon {
    pub pending: Vec<Pending>,
    pub history: BTreeMap<Fid, Completion>,
    /// When the daemon last started.
    pub started_ms: u64,
    pub is_locked: bool,
    pub paused_archive: Option<ArchiveId>,
    pub has_broken_movers: bool,
    copies_in_doubt: BTreeSet<Fid>,
    last_cookie: u64,
}

impl Site {
    /// Returns the archive that a request for `requested` goes to.
    pub fn archive_for(&self, fid: Fid, requested: ArchiveId) -> ArchiveId {
        if requested != ArchiveId::UNSPECIFIED {
            return requested;
        }
        let inode = self.namespace.inodes.get(&fid).filter(|inode| inode.has(HS_EXISTS));
        inode.map_or(ArchiveId(1), |inode| inode.attributes.hsm.archive)
    }

    /// Returns the cookie, or `None` if the MDT drops the request as unnecessary. Follows
    /// `hsm_action_is_needed` and `mdt_hsm_is_action_compat`.
    pub fn request(&mut self, kind: RequestKind, fid: Fid, archive: ArchiveId) -> Result<Option<u64>> {
        let archive = self.archive_for(fid, archive);
        let (is_needed, is_permitted) = match (kind, self.namespace.inodes.get(&fid)) {
            (_, None) => (true, kind == RequestKind::Remove),
            (RequestKind::Remove, Some(inode)) => (inode.has(HS_EXISTS), !inode.has(HS_RELEASED)),
            (RequestKind::Archive, Some(inode)) => (
                inode.has(HS_DIRTY) || !inode.has(HS_ARCHIVED),
                !inode.has(HS_NOARCHIVE)
                    && (!inode.has(HS_EXISTS) || inode.attributes.hsm.archive == archive),
            ),
        };
        if !is_needed || self.daemon.pending.iter().any(|other| other.fid == fid && other.kind == kind) {
            return Ok(None);
        }
        if !is_permitted {
            return Err(Error::Lustre("operation not permitted".to_owned()));
        }
        self.daemon.last_cookie += 1;
        let cookie = self.daemon.last_cookie;
        let is_delivered = self.rng.one_in(2);
        self.daemon.pending.push(Pending {
            cookie,
            kind,
            fid,
            archive,
            submitted_ms: self.now_ms,
            is_delivered,
        });
        Ok(Some(cookie))
    }

    pub fn movers_work(&mut self) {
        for mut request in std::mem::take(&mut self.daemon.pending) {
            let is_held = self.daemon.is_locked || self.daemon.paused_archive == Some(request.archive);
            request.is_delivered |= !self.strikes(4);
            if !request.is_delivered || is_held || self.strikes(3) {
                self.daemon.pending.push(request);
                continue;
            }
            let error = self.execute(request).err().map(str::to_owned);
            self.note(format_args!("completed {request:?}, error: {error:?}"));
            let result = error.map_or(RequestResult::Succeeded, RequestResult::Failed);
            self.ledger.completed_at_call.insert(request.fid, self.report.calls);
            self.daemon
                .history
                .insert(request.fid, Completion { kind: request.kind, cookie: request.cookie, result });
        }
    }

    fn execute(&mut self, request: Pending) -> std::result::Result<(), &'static str> {
        let Pending { fid, archive, .. } = request;
        if self.daemon.has_broken_movers || self.strikes(20) {
            self.report.mover_failures += 1;
            let is_archived = self
                .namespace
                .inodes
                .get(&fid)
                .is_some_and(|inode| inode.has(HS_ARCHIVED) && !inode.has(HS_RELEASED));
            if request.kind == RequestKind::Archive
                && is_archived
                && self.scenario.lustre.behaviour().failed_archive_dirties
            {
                self.update(fid, |inode| inode.attributes.hsm.flags |= HS_DIRTY);
            }
            return Err("the mover failed");
        }
        match (request.kind, self.namespace.inodes.get(&fid)) {
            (_, Some(inode)) if inode.has(HS_RELEASED) => return Err("the file is released"),
            (RequestKind::Archive, None) => return Err("no such file"),
            (RequestKind::Archive, Some(_)) => {
                self.store_copy(fid, archive);
                self.daemon.copies_in_doubt.remove(&fid);
            }
            (RequestKind::Remove, _) => {
                if self.copies.get(&fid).is_some_and(|copy| copy.stored.archive == archive) {
                    self.lose_copy(fid);
                }
                if self.strikes(4) {
                    self.daemon.copies_in_doubt.insert(fid);
                    return Err("the MDT rejected the completion");
                }
                self.update(fid, |inode| {
                    inode.attributes.hsm.flags &= !(HS_EXISTS | HS_ARCHIVED | HS_DIRTY | HS_LOST);
                    inode.archived_as = None;
                });
            }
        }
        Ok(())
    }
}

impl Coordinator for Thread<'_> {
    fn query_load(&self) -> Result<Load> {
        self.call("load", Error::Coordinator, |site, watch| {
            let daemon = &site.daemon;
            site.report.paused_loads += u64::from(daemon.paused_archive.is_some());
            let load = Load {
                dispatching: !daemon.is_locked,
                paused_archives: daemon.paused_archive.into_iter().collect(),
                archives_awaiting_trial: Vec::new(),
                background_requests: daemon.pending.iter().filter(|request| request.is_delivered).count()
                    as u64,
                mdt_limit: site.scenario.mdt_limit,
            };
            watch.step.load = Some(load.clone());
            watch.step.occupied_slots.clear();
            for request in daemon.pending.iter().filter(|request| request.is_delivered) {
                *watch.step.occupied_slots.entry(mdt_of(request.fid)).or_default() += 1;
            }
            Ok(load)
        })
    }

    fn requests(&self, fids: &[Fid]) -> Result<Vec<FileRequests>> {
        self.call("requests", Error::Coordinator, |site, watch| {
            let daemon = &site.daemon;
            let requests_of = |fid: &Fid| {
                let has = |kind| {
                    daemon
                        .pending
                        .iter()
                        .any(|other| other.is_delivered && other.fid == *fid && other.kind == kind)
                };
                let requests = FileRequests {
                    has_pending_archive: has(RequestKind::Archive),
                    has_pending_remove: has(RequestKind::Remove),
                    copy_may_be_removed: daemon.copies_in_doubt.contains(fid),
                    last: daemon.history.get(fid).cloned(),
                    history: HistoryId(daemon.started_ms.cast_signed()),
                };
                if !requests.has_pending_remove && !requests.copy_may_be_removed {
                    watch.step.without_remove.push(*fid);
                }
                requests
            };
            Ok(fids.iter().map(requests_of).collect())
        })
    }
}
