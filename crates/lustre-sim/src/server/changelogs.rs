//! Serves the changelog devices, and logs the events that do not change a name.
//!
//! A device is an empty file in [`protocol::DEVICE_DIR`]. The offset of an open device is the index of its next
//! record, so an ordinary `lseek` selects a record as on Lustre.

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::OpenOptionsExt;

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_DIRTY, HS_RELEASED};
use rustix::fs::{SeekFrom, seek, tell};

use super::state::{State, errno};
use crate::changelog::{Changelog, Event, Kind, flags};
use crate::mdt::{Action, CopyEnd, Errno, ParamFile, lctl_get_param, mdt_index_of, param_matches};
use crate::protocol;

/// The offset of a reader that has reached the end. Lustre returns later records only after another `open`.
const END_OFFSET: u64 = 1 << 40;

fn mask_file(mdt: &str) -> ParamFile {
    ParamFile { path: format!("/sys/kernel/debug/lustre/mdd/{mdt}/changelog_mask"), writable: true }
}

fn current_mask_file(mdt: &str) -> ParamFile {
    ParamFile { path: format!("/sys/kernel/debug/lustre/mdd/{mdt}/changelog_current_mask"), writable: false }
}

fn users_file(mdt: &str) -> ParamFile {
    ParamFile { path: format!("/sys/kernel/debug/lustre/mdd/{mdt}/changelog_users"), writable: false }
}

impl State {
    pub fn create_changelog_devices(&self) -> io::Result<()> {
        std::fs::create_dir_all(self.tree.root().join(protocol::DEVICE_DIR))?;
        for mdt in self.fs.mdts() {
            let path = self.tree.root().join(protocol::changelog_device(&mdt.name()));
            File::options().append(true).create(true).mode(0o600).open(path)?;
        }
        Ok(())
    }

    pub fn changelog(&mut self, mdt: u32) -> Result<&mut Changelog, Errno> {
        self.changelogs.get_mut(mdt as usize).ok_or(Errno::NODEV)
    }

    pub fn changelog_of_device(&mut self, device: BorrowedFd<'_>) -> Result<&mut Changelog, Errno> {
        let path = self.tree.relative_path(device).ok_or(Errno::NODEV)?;
        let mdt = self.fs.mdts().iter().find(|mdt| protocol::changelog_device(&mdt.name()) == path);
        self.changelog(mdt.ok_or(Errno::NODEV)?.config().index)
    }

    /// Returns as many whole records as fit in `capacity` bytes, which can be none.
    pub fn read_changelog(&mut self, device: BorrowedFd<'_>, capacity: usize) -> Result<Vec<u8>, Errno> {
        let first = tell(device).map_err(|error| errno(error.into()))?;
        let mut next = END_OFFSET;
        let mut out = Vec::new();
        for record in self.changelog_of_device(device)?.records_from(first) {
            let bytes = record.to_bytes();
            if out.len() + bytes.len() > capacity {
                next = record.index;
                break;
            }
            out.extend(bytes);
        }
        seek(device, SeekFrom::Start(next)).map_err(|error| errno(error.into()))?;
        Ok(out)
    }

    /// Returns the files of the changelog parameters for each MDT.
    pub fn changelog_param_files(&self) -> Vec<ParamFile> {
        let names = self.fs.mdts().iter().map(|mdt| mdt.name());
        names.flat_map(|name| [current_mask_file(&name), mask_file(&name), users_file(&name)]).collect()
    }

    /// Returns the output of `lctl get_param PATTERN` for the changelog parameters.
    pub fn changelog_param(&mut self, pattern: &str) -> Result<String, Errno> {
        self.process_notices();
        let mut text = String::new();
        for (mdt, changelog) in self.fs.mdts().iter().zip(&self.changelogs) {
            for (file, value) in [
                (current_mask_file(&mdt.name()), changelog.current_mask().to_param()),
                (mask_file(&mdt.name()), changelog.server_mask().to_param()),
                (users_file(&mdt.name()), changelog.users_param(self.clock.since_epoch())),
            ] {
                if param_matches(pattern, &file.name()) {
                    text += &lctl_get_param(&file.name(), &value, self.fs.behaviour());
                }
            }
        }
        if text.is_empty() { Err(Errno::NOENT) } else { Ok(text) }
    }

    /// Fails with ENOENT if `pattern` matches no `changelog_mask`.
    pub fn set_changelog_mask(&mut self, pattern: &str, value: &str) -> Result<(), Errno> {
        self.process_notices();
        let mut result = Err(Errno::NOENT);
        for (mdt, changelog) in self.fs.mdts().iter().zip(&mut self.changelogs) {
            if param_matches(pattern, &mask_file(&mdt.name()).name()) {
                result = changelog.mask.change(value);
            }
        }
        result
    }

    /// Appends an event to the changelog of the MDT that stores `fid`.
    pub fn log(&mut self, fid: Fid, event: Event) {
        if let Some(changelog) = mdt_index_of(fid).and_then(|mdt| self.changelogs.get_mut(mdt as usize)) {
            changelog.append(self.clock.since_epoch(), event);
        }
    }

    /// Logs a change of a file, unless the file is volatile or deleted.
    pub fn log_change(&mut self, fid: Fid, kind: Kind, flags: u16) {
        if self.namespace.nodes.contains_key(&fid) {
            self.log(fid, Event { kind, flags, target: fid, link: None, source: None });
        }
    }

    /// Logs a record if the file's HSM state has changed. Releases and restores have their own records.
    pub fn log_hsm_state(&mut self, fid: Fid) {
        let Some(node) = self.namespace.nodes.get_mut(&fid) else { return };
        let Some(file) = self.fs.file(fid) else { return };
        let old = std::mem::replace(&mut node.hsm, file.hsm);
        if (old.flags ^ file.hsm.flags) & !HS_RELEASED != 0 || old.archive_id != file.hsm.archive_id {
            let dirty = if file.has(HS_DIRTY) { flags::HSM_DIRTY } else { 0 };
            self.log_change(fid, Kind::Hsm, flags::HSM_STATE | dirty);
        }
    }

    pub fn log_completion(&mut self, end: &CopyEnd) {
        let event = match end.action {
            Action::Archive => flags::HSM_ARCHIVE,
            Action::Remove => flags::HSM_REMOVE,
            Action::Restore | Action::Cancel => return,
        };
        self.log_hsm_state(end.fid);
        self.log_change(end.fid, Kind::Hsm, event | end.errval.min(flags::HSM_MAX_ERRNO));
    }

    /// Logs the changelog records of a release. As on Lustre 2.17, none of them is an HSM record.
    pub fn log_release(&mut self, fid: Fid) {
        self.log_change(fid, Kind::Truncate, 0);
        self.log_change(fid, Kind::Layout, 0);
        self.log_change(fid, Kind::Close, flags::OPENED_TO_WRITE);
    }

    /// On Lustre 2.17, a restore first logs two records that look like an archive and a release.
    pub fn log_restore(&mut self, fid: Fid) {
        for event in [flags::HSM_ARCHIVE, flags::HSM_RELEASE, flags::HSM_RESTORE] {
            self.log_change(fid, Kind::Hsm, event);
        }
    }
}
