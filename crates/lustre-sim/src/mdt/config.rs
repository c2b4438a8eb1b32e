//! The configuration of a simulated MDT or file system.

use super::Params;

/// The configuration of one MDT.
#[derive(Debug, Clone)]
pub struct MdtConfig {
    /// Name of the file system, at most 8 characters.
    pub fsname: String,
    /// Index of the MDT. Its FID sequences start at 0x200000400 + index * 0x40000000.
    pub index: u32,
    /// The parameters with which the MDT starts.
    pub params: Params,
    /// The Lustre version to imitate. The default is [`Behaviour::NEXT`], because the tests use sessions that
    /// were recorded on a real Lustre of that version.
    pub behaviour: Behaviour,
}

impl Default for MdtConfig {
    fn default() -> Self {
        Self { fsname: "testfs0".to_owned(), index: 0, params: Params::default(), behaviour: Behaviour::NEXT }
    }
}

/// The configuration of a file system with one or more MDTs.
#[derive(Debug, Clone)]
pub struct FsConfig {
    /// Name of the file system, at most 8 characters.
    pub fsname: String,
    /// The number of MDTs, at least 1.
    pub mdts: u32,
    /// The parameters with which every MDT starts.
    pub params: Params,
    /// The Lustre version to imitate. The default is [`Behaviour::NEXT`], because the tests use sessions that
    /// were recorded on a real Lustre of that version.
    pub behaviour: Behaviour,
}

impl Default for FsConfig {
    fn default() -> Self {
        Self { fsname: "testfs0".to_owned(), mdts: 2, params: Params::default(), behaviour: Behaviour::NEXT }
    }
}

/// The behaviors that differ between Lustre versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behaviour {
    /// Sending a CANCEL for a request that never started marks the request's record CANCELED (up to 2.16). Every
    /// CANCEL of a restore unlocks the file and fails its readers (LU-15145, since 2.15). Since 2.17, only the CANCEL
    /// is sent.
    pub cancel_marks_waiting: bool,
    /// A list with an invalid request is not sent, but its other requests become STARTED (LU-16188, up to 2.15).
    pub invalid_request_drops_list: bool,
    /// A restore triggered by a read carries `HSM_REQ_BLOCKING` (since 2.17).
    pub blocking_flag: bool,
    /// An action list carries the flags of its last item (since 2.17) instead of its first item.
    pub list_flags_of_last: bool,
    /// A failed ARCHIVE marks an archived, clean file DIRTY (LU-19829, since 2.17.51).
    pub failed_archive_dirties: bool,
    /// Closing the mount root through which a copytool registered removes all registrations of that mount
    /// (llite/file.c, `ll_hsm_agent_deregister`; LU-18238, after 2.17.0). Earlier MDTs detect a dead copytool
    /// only by a broken pipe.
    pub close_deregisters: bool,
    /// An eviction or unmount removes the client's agent (mdt_handler.c, `mdt_export_cleanup`; LU-18238, after 2.17.0).
    /// Earlier MDTs list the agent until they next try to send it a list (`mdt_hsm_agent_send`).
    pub disconnect_deregisters: bool,
    /// `lctl get_param` prints `NAME=` even for an empty parameter (since 2.17). It also prints a long value
    /// on the same line as the name (since 2.16). See `read_param` in utils/lustre_cfg.c of 2.15.
    pub prints_every_name: bool,
    /// A migration also updates the data version in the file's HSM state. An archived file can therefore
    /// still be released after a migration (since 2.16; `swap_hsm_update_version` in mdd/mdd_object.c).
    pub migration_keeps_releasable: bool,
    /// A Data-on-MDT file uses its inode version as its data version (before LU-12031).
    pub inode_version_is_data_version: bool,
    /// `lfs` has the messages and columns of 2.15, and accepts the name of a pool that does not exist.
    pub lfs_of_2_15: bool,
}

impl Behaviour {
    /// Lustre 2.17.57, the development version of 2.18, against which the model was validated.
    pub const NEXT: Behaviour = Behaviour {
        failed_archive_dirties: true,
        close_deregisters: true,
        disconnect_deregisters: true,
        ..Behaviour::V2_17
    };
    /// Lustre 2.17.
    pub const V2_17: Behaviour = Behaviour {
        cancel_marks_waiting: false,
        invalid_request_drops_list: false,
        blocking_flag: true,
        list_flags_of_last: true,
        failed_archive_dirties: false,
        prints_every_name: true,
        migration_keeps_releasable: true,
        inode_version_is_data_version: false,
        lfs_of_2_15: false,
        close_deregisters: false,
        disconnect_deregisters: false,
    };
    /// Lustre 2.15, the long-term release. The HSM coordinators of 2.12 and 2.16 are much the same.
    pub const V2_15: Behaviour = Behaviour {
        cancel_marks_waiting: true,
        invalid_request_drops_list: true,
        blocking_flag: false,
        list_flags_of_last: false,
        failed_archive_dirties: false,
        prints_every_name: false,
        migration_keeps_releasable: false,
        inode_version_is_data_version: true,
        lfs_of_2_15: true,
        close_deregisters: false,
        disconnect_deregisters: false,
    };
}
