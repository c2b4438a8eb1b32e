//! The HSM state of a file, and the actions that each state allows.

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{
    HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED, HSM_FORCE_ACTION,
};

use super::{Action, ClientId, Cred, HsmState};

/// The MDT's record of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    pub uid: u32,
    pub gid: u32,
    /// Permission bits.
    pub mode: u32,
    /// Flags and archive id.
    pub hsm: HsmState,
    /// The data version of the archived copy (`mh_arch_ver`). A release compares it with `data_version`.
    pub archived_version: u64,
    /// The version of the data stored in Lustre, or 0 while the file is released.
    pub data_version: u64,
    /// Whether the file has a name.
    pub linked: bool,
    /// Whether the file was created without a name.
    pub volatile: bool,
    /// The clients that have the file open, with one entry per open.
    pub opens: Vec<ClientId>,
    /// The client that has a lease on the file.
    pub lease: Option<ClientId>,
}

impl File {
    /// Returns whether any of `flags` is set.
    pub fn has(&self, flags: u32) -> bool {
        self.hsm.flags & flags != 0
    }

    /// Returns whether the data is only in the archive.
    pub fn released(&self) -> bool {
        self.has(HS_RELEASED)
    }

    /// Returns whether a user may open the file for writing.
    pub(super) fn is_writable_by(&self, cred: &Cred) -> bool {
        let write_bit = if cred.uid == self.uid {
            libc::S_IWUSR
        } else if cred.gids.contains(&self.gid) {
            libc::S_IWGRP
        } else {
            libc::S_IWOTH
        };
        cred.admin || self.mode & write_bit != 0
    }

    /// Returns whether the file is archived, clean, and has neither NORELEASE nor LOST (mdt_open.c,
    /// `mdt_hsm_release_allow`).
    pub(super) fn may_release(&self) -> bool {
        self.has(HS_ARCHIVED) && !self.has(HS_DIRTY | HS_NORELEASE | HS_LOST)
    }

    /// Returns whether an action would change anything (mdt_hsm_cdt_client.c, `hsm_action_is_needed`).
    pub(super) fn needs(&self, action: Action, request_flags: u64) -> bool {
        if request_flags & HSM_FORCE_ACTION != 0 {
            return true;
        }
        match action {
            Action::Archive => self.has(HS_DIRTY) || !self.has(HS_ARCHIVED),
            // The restore of a dirty file counts as needed. It is therefore not skipped, and `allows` rejects
            // it with an error.
            Action::Restore => self.has(HS_RELEASED | HS_DIRTY),
            Action::Remove => self.has(HS_ARCHIVED | HS_EXISTS),
            Action::Cancel => true,
        }
    }

    /// Returns whether the file's state permits an action (mdt_coordinator.c, `mdt_hsm_is_action_compat`).
    pub(super) fn allows(&self, action: Action, archive_id: u32) -> bool {
        match action {
            Action::Archive => {
                let other = self.has(HS_EXISTS) && archive_id != 0 && archive_id != self.hsm.archive_id;
                !self.has(HS_NOARCHIVE) && (self.has(HS_DIRTY) || !self.has(HS_ARCHIVED)) && !other
            }
            Action::Restore => {
                self.has(HS_RELEASED) && self.has(HS_ARCHIVED) && !self.has(HS_DIRTY | HS_LOST)
            }
            Action::Remove => !self.has(HS_RELEASED) && self.has(HS_ARCHIVED | HS_EXISTS),
            Action::Cancel => true,
        }
    }

    /// Ends the lease if its client no longer has the file open.
    pub(super) fn end_closed_lease(&mut self) {
        self.lease.take_if(|holder| !self.opens.contains(holder));
    }

    /// Marks an existing archived copy as outdated after a write (`mdt_add_dirty_flag`).
    pub(super) fn mark_dirty(&mut self) {
        if self.has(HS_EXISTS) && !self.has(HS_DIRTY | HS_RELEASED) {
            self.hsm.flags |= HS_DIRTY;
        }
    }
}

/// Allocates the FIDs of one MDT. As in Lustre, each client has its own sequence.
#[derive(Debug, Clone, Default)]
pub(super) struct FidAllocator {
    sequences: std::collections::BTreeMap<ClientId, (u64, u32)>,
    given: u64,
}

impl FidAllocator {
    /// Returns the next FID for a client on the MDT whose sequences start at `base`.
    pub fn next(&mut self, base: u64, client: ClientId) -> Fid {
        /// The number of objects in one sequence (`LUSTRE_DATA_SEQ_MAX_WIDTH`).
        const OBJECTS_PER_SEQUENCE: u32 = 0x20000;
        let given = &mut self.given;
        let mut fresh = || {
            *given += 1;
            // The first client gets the sequence `base + 2`, because two sequences are reserved for the
            // servers.
            (base + 1 + *given, 0)
        };
        let place = self.sequences.entry(client).or_insert_with(&mut fresh);
        if place.1 == OBJECTS_PER_SEQUENCE {
            *place = fresh();
        }
        place.1 += 1;
        Fid::new(place.0, place.1, 0)
    }
}
