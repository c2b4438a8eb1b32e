//! What an MDT or a file system is made with.

use super::Params;

/// One MDT.
#[derive(Debug, Clone)]
pub struct MdtConfig {
    /// Name of the file system, at most 8 characters.
    pub fsname: String,
    /// Index of the MDT. Its FIDs' sequences begin at 0x200000400 + index * 0x40000000.
    pub index: u32,
    /// Parameters at start.
    pub params: Params,
    /// Which Lustre it behaves like.
    pub behaviour: Behaviour,
}

impl Default for MdtConfig {
    fn default() -> Self {
        Self {
            fsname: "testfs0".to_owned(),
            index: 0,
            params: Params::default(),
            behaviour: Behaviour::default(),
        }
    }
}

/// A file system of several MDTs.
#[derive(Debug, Clone)]
pub struct FsConfig {
    /// Name of the file system, at most 8 characters.
    pub fsname: String,
    /// How many MDTs, at least 1.
    pub mdts: u32,
    /// Parameters of all of them at start.
    pub params: Params,
    /// Which Lustre it behaves like.
    pub behaviour: Behaviour,
}

impl Default for FsConfig {
    fn default() -> Self {
        Self {
            fsname: "testfs0".to_owned(),
            mdts: 2,
            params: Params::default(),
            behaviour: Behaviour::default(),
        }
    }
}

/// Where versions of Lustre differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behaviour {
    /// A CANCEL of a request that never started marks its record CANCELED when it is sent (up to 2.16). Since 2.17 only the
    /// CANCEL itself is sent.
    pub cancel_marks_waiting: bool,
    /// A reader's restore carries `HSM_REQ_BLOCKING` (since 2.17).
    pub blocking_flag: bool,
    /// A list carries the flags of its last item (since 2.17), otherwise of its first.
    pub list_flags_of_last: bool,
    /// An ARCHIVE that fails marks a file DIRTY that is archived and clean (since 2.17).
    pub failed_archive_dirties: bool,
    /// Closing a mount root through which a copytool registered ends all registrations of that mount (llite/file.c,
    /// `ll_hsm_agent_deregister`; LU-18238, after 2.17.0). Before, the MDTs learn of a dead copytool from a broken pipe.
    pub close_deregisters: bool,
}

impl Behaviour {
    /// What is to become 2.18: the 2.17.57 that the model was held against.
    pub const NEXT: Behaviour = Behaviour { close_deregisters: true, ..Behaviour::V2_17 };
    /// Lustre 2.17.
    pub const V2_17: Behaviour = Behaviour {
        cancel_marks_waiting: false,
        blocking_flag: true,
        list_flags_of_last: true,
        failed_archive_dirties: true,
        close_deregisters: false,
    };
    /// Lustre 2.12 to 2.16, as far as it differs here.
    pub const V2_16: Behaviour = Behaviour {
        cancel_marks_waiting: true,
        blocking_flag: false,
        list_flags_of_last: false,
        failed_archive_dirties: false,
        close_deregisters: false,
    };
}

impl Default for Behaviour {
    fn default() -> Self {
        Behaviour::NEXT
    }
}
