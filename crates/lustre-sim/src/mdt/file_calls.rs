//! The MDT's handlers for file operations: create, open, close, unlink, read, write, release and HSM state
//! changes.

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{
    HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_PCCRO, HS_PCCRW, HS_RELEASED,
    HSM_REQ_BLOCKING,
};

use super::fs::{SEQUENCES_PER_MDT, first_sequence};
use super::machine::Blocked;
use super::request::is_directory;
use super::{
    Action, Answer, CallId, ClientId, Cred, Effect, Errno, Extent, File, HsmState, LogIndex, Mdt, NewFile,
    Record, RecordStatus, StateSet, Time, UserRequest,
};

/// Flags that a file's owner may set and clear.
const USER_FLAGS: u32 = HS_NORELEASE | HS_NOARCHIVE | HS_DIRTY;
/// Permission bits of a new file.
const NEW_FILE_MODE: u32 = 0o644;
/// All valid HSM flags.
const ALL_FLAGS: u32 = USER_FLAGS | HS_EXISTS | HS_LOST | HS_RELEASED | HS_ARCHIVED | HS_PCCRW | HS_PCCRO;

impl Mdt {
    /// Creates a file. Fails with EEXIST if the requested FID is in use, and with EINVAL if that FID belongs
    /// to another MDT.
    pub(super) fn create(&mut self, client: ClientId, new: &NewFile) -> Result<Fid, Errno> {
        let base = first_sequence(self.config.index);
        let fid = match new.fid {
            Some(fid) if !(base..base + SEQUENCES_PER_MDT).contains(&fid.seq) || fid.oid == 0 => {
                return Err(Errno::INVAL);
            }
            Some(fid) if self.files.contains_key(&fid) => return Err(Errno::EXIST),
            Some(fid) => fid,
            None => loop {
                let fid = self.fids.next(base, client);
                if !self.files.contains_key(&fid) {
                    break fid;
                }
            },
        };
        self.version += 1;
        let file = File {
            uid: new.uid,
            gid: new.gid,
            mode: NEW_FILE_MODE,
            hsm: HsmState::default(),
            archived_version: 0,
            data_version: self.version,
            linked: !new.volatile,
            volatile: new.volatile,
            opens: if new.volatile { vec![client] } else { Vec::new() },
            lease: None,
        };
        self.files.insert(fid, file);
        Ok(fid)
    }

    pub(super) fn open(&mut self, client: ClientId, fid: Fid) -> Result<(), Errno> {
        self.find_mut(fid)?.opens.push(client);
        Ok(())
    }

    /// The MDT grants no second lease until the first is closed, even if it is broken (`mdt_object_open_lock`).
    pub(super) fn open_with_lease(&mut self, client: ClientId, fid: Fid) -> Result<(), Errno> {
        let file = self.find_mut(fid)?;
        if file.lease.is_some() {
            return Err(Errno::BUSY);
        }
        file.lease = Some(client);
        file.opens.push(client);
        Ok(())
    }

    /// Closes a file once; the client may have opened it several times. Fails with EINVAL if the client does
    /// not have the file open.
    pub(super) fn close(
        &mut self,
        now: Time,
        client: ClientId,
        fid: Fid,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Errno> {
        let file = self.find_mut(fid)?;
        let at = file.opens.iter().position(|opener| *opener == client).ok_or(Errno::INVAL)?;
        file.opens.swap_remove(at);
        file.end_closed_lease();
        self.destroy_if_unused(now, fid, effects);
        Ok(())
    }

    /// Closes all files that a client has open.
    pub(super) fn close_all(&mut self, now: Time, client: ClientId, effects: &mut Vec<Effect>) {
        let opened: Vec<Fid> =
            self.files.iter().filter(|(_, file)| file.opens.contains(&client)).map(|(fid, _)| *fid).collect();
        for fid in opened {
            if let Some(file) = self.files.get_mut(&fid) {
                file.opens.retain(|opener| *opener != client);
                file.end_closed_lease();
            }
            self.destroy_if_unused(now, fid, effects);
        }
    }

    pub(super) fn unlink(&mut self, now: Time, fid: Fid, effects: &mut Vec<Effect>) -> Result<(), Errno> {
        self.find_mut(fid)?.linked = false;
        self.destroy_if_unused(now, fid, effects);
        Ok(())
    }

    /// Destroys a file that has no name and is not open (`mdt_handle_last_unlink`). With
    /// `remove_archive_on_last_unlink` it also logs a REMOVE, even while the coordinator is stopped. The next
    /// housekeeping pass finds that record.
    fn destroy_if_unused(&mut self, now: Time, fid: Fid, effects: &mut Vec<Effect>) {
        let Some(file) = self.files.get(&fid).filter(|file| !file.linked && file.opens.is_empty()) else {
            return;
        };
        if self.params.remove_archive_on_last_unlink && !file.volatile && file.has(HS_EXISTS) {
            let archive_id = self.archive_of(file);
            self.record_add(
                now,
                Record {
                    index: LogIndex::default(),
                    entry: 0,
                    action: Action::Remove,
                    fid,
                    dfid: Fid::default(),
                    cookie: 0,
                    archive_id,
                    flags: 0,
                    extent: Extent::WHOLE,
                    data: [].into(),
                    status: RecordStatus::Waiting,
                    changed: now.wall,
                },
            );
        }
        self.files.remove(&fid);
        effects.push(Effect::Destroyed { fid });
        // Fail the reads that wait for this file. A reader that did not open the file would otherwise block
        // forever.
        self.answer_blocked(fid, Err(Errno::NOENT), effects);
    }

    /// Handles a data access. Returns `None` if the caller must wait for a restore (`ll_layout_restore`).
    pub(super) fn access(
        &mut self,
        now: Time,
        id: CallId,
        client: ClientId,
        cred: Cred,
        fid: Fid,
    ) -> Option<Result<Answer, Errno>> {
        match self.find(fid) {
            Err(errno) => return Some(Err(errno)),
            Ok(file) if !file.released() => return Some(Ok(Answer::Done)),
            Ok(_) => {}
        }
        let flags = if self.config.behaviour.blocking_flag { HSM_REQ_BLOCKING } else { 0 };
        let request = UserRequest { flags, ..UserRequest::new(Action::Restore, [fid], &[]) };
        if let Err(errno) = self.request(now, &cred, request) {
            return Some(Err(errno));
        }
        if !self.restores.contains(&fid) {
            return Some(Err(Errno::NODATA));
        }
        self.blocked.push(Blocked { id, client, cred, fid });
        None
    }

    pub(super) fn write(&mut self, fid: Fid, version: Option<u64>) -> Result<u64, Errno> {
        self.version += 1;
        let next = version.unwrap_or(self.version);
        self.version = self.version.max(next);
        let file = self.find_mut(fid)?;
        if file.released() {
            return Err(Errno::NODATA);
        }
        file.data_version = next;
        file.mark_dirty();
        Ok(next)
    }

    /// Releases a file (`ll_hsm_release`, `mdt_hsm_release`). Fails with EACCES without write permission,
    /// EBUSY while the file has a lease, and EPERM if the state forbids it or the data differs from the archived
    /// version. Running requests are not checked. Since Lustre 2.15, neither are readers (LU-13668).
    pub(super) fn release(&mut self, cred: &Cred, fid: Fid, effects: &mut Vec<Effect>) -> Result<(), Errno> {
        if is_directory(fid) {
            return Err(Errno::PERM);
        }
        let file = self.find_mut(fid)?;
        if !file.is_writable_by(cred) {
            return Err(Errno::ACCES);
        }
        if file.lease.is_some() {
            return Err(Errno::BUSY);
        }
        if !file.may_release() {
            return Err(Errno::PERM);
        }
        if file.released() {
            return Ok(());
        }
        if file.data_version != file.archived_version {
            return Err(Errno::PERM);
        }
        file.hsm.flags |= HS_RELEASED;
        file.data_version = 0;
        effects.push(Effect::DropData { fid });
        Ok(())
    }

    /// Changes a file's HSM state (`mdt_hsm_state_set`). Fails with EINVAL for unknown or contradictory
    /// flags, and with EPERM if an unprivileged caller changes flags outside `USER_FLAGS`.
    pub(super) fn state_set(&mut self, cred: &Cred, fid: Fid, change: StateSet) -> Result<(), Errno> {
        let file = self.find_mut(fid)?;
        let mask = change.set | change.clear;
        if mask & !u64::from(ALL_FLAGS) != 0 {
            return Err(Errno::INVAL);
        }
        if mask & !u64::from(USER_FLAGS) != 0 && !cred.admin {
            return Err(Errno::PERM);
        }
        // The casts are lossless, because the masks were checked against `ALL_FLAGS`.
        let mut hsm = file.hsm;
        hsm.flags = (hsm.flags | change.set as u32) & !(change.clear as u32);
        let has = |flag: u32| hsm.flags & flag != 0;
        if let Some(archive_id) = change.archive_id {
            if !has(HS_EXISTS) {
                // If the file would get an archive id without EXISTS, Lustre changes nothing and reports
                // success.
                return Ok(());
            }
            hsm.archive_id = archive_id;
        }
        let contradiction = has(HS_DIRTY) && !has(HS_EXISTS)
            || has(HS_RELEASED) && (has(HS_DIRTY) || !has(HS_ARCHIVED))
            || has(HS_LOST) && !has(HS_ARCHIVED);
        if contradiction {
            return Err(Errno::INVAL);
        }
        if !cred.admin && cred.uid != file.uid {
            return Err(Errno::PERM);
        }
        file.hsm = hsm;
        Ok(())
    }

    /// `ll_hsm_import`: sets the flags, then the attributes.
    pub(super) fn import(
        &mut self,
        cred: &Cred,
        fid: Fid,
        archive_id: u32,
        (uid, gid): (u32, u32),
        effects: &mut Vec<Effect>,
    ) -> Result<(), Errno> {
        let set = u64::from(HS_ARCHIVED | HS_EXISTS | HS_RELEASED);
        self.state_set(cred, fid, StateSet { set, clear: 0, archive_id: Some(archive_id) })?;
        let file = self.find_mut(fid)?;
        file.uid = uid;
        file.gid = gid;
        file.data_version = 0;
        effects.push(Effect::DropData { fid });
        Ok(())
    }

    pub(super) fn set_permissions(&mut self, fid: Fid, uid: u32, gid: u32, mode: u32) -> Result<(), Errno> {
        let file = self.find_mut(fid)?;
        file.uid = uid;
        file.gid = gid;
        file.mode = mode;
        Ok(())
    }

    pub(super) fn set_archived_version(&mut self, fid: Fid, version: u64) -> Result<(), Errno> {
        let file = self.find_mut(fid)?;
        if version == 0 {
            return Err(Errno::INVAL);
        }
        file.archived_version = version;
        Ok(())
    }
}
