//! The model's inputs (events and calls) and outputs (effects and replies).

use std::sync::Arc;

use lustreapi_sys::{Fid, abi};
use serde::Serialize;

use super::Errno;

/// Identifies a client mount. A mount is at most one agent, on all MDTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ClientId(pub u32);

/// An id that the caller chooses to match the reply to its call. It should not be reused while a reply is
/// outstanding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct CallId(pub u64);

/// Identifies one action list sent to one agent. It is unique over the MDT's lifetime, including restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct DeliveryId {
    pub mdt: u32,
    /// The sequence number of the delivery on that MDT.
    pub number: u64,
}

/// The credentials of a caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cred {
    pub uid: u32,
    pub gids: Vec<u32>,
    /// Whether the caller has `CAP_SYS_ADMIN`.
    pub admin: bool,
}

impl Cred {
    pub fn root() -> Self {
        Cred { uid: 0, gids: vec![0], admin: true }
    }

    /// Returns the credentials of an unprivileged user.
    pub fn user(uid: u32, gid: u32) -> Self {
        Cred { uid, gids: vec![gid], admin: false }
    }
}

/// The action that a copytool must perform (`HSMA_*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Action {
    /// Copy the file's data to the archive.
    Archive,
    /// Copy the data back into a volatile file, whose layout the MDT then swaps with the file's.
    Restore,
    /// Remove the copy in the archive.
    Remove,
    /// Stop the earlier request that has the same cookie.
    Cancel,
}

impl Action {
    /// Returns the `HSMA_*` number used in action lists.
    pub const fn hsma(self) -> u32 {
        match self {
            Action::Archive => abi::HSMA_ARCHIVE,
            Action::Restore => abi::HSMA_RESTORE,
            Action::Remove => abi::HSMA_REMOVE,
            Action::Cancel => abi::HSMA_CANCEL,
        }
    }

    /// Returns the `HUA_*` number used in user requests.
    pub const fn hua(self) -> u32 {
        match self {
            Action::Archive => abi::HUA_ARCHIVE,
            Action::Restore => abi::HUA_RESTORE,
            Action::Remove => abi::HUA_REMOVE,
            Action::Cancel => abi::HUA_CANCEL,
        }
    }

    /// Converts a `HUA_*` number to an action. `HUA_RELEASE` is not an action; see [`Call::Release`].
    pub const fn from_hua(hua: u32) -> Option<Self> {
        Some(match hua {
            abi::HUA_ARCHIVE => Action::Archive,
            abi::HUA_RESTORE => Action::Restore,
            abi::HUA_REMOVE => Action::Remove,
            abi::HUA_CANCEL => Action::Cancel,
            _ => return None,
        })
    }

    /// Returns the name that Lustre prints.
    pub const fn name(self) -> &'static str {
        match self {
            Action::Archive => "ARCHIVE",
            Action::Restore => "RESTORE",
            Action::Remove => "REMOVE",
            Action::Cancel => "CANCEL",
        }
    }
}

/// A byte range: offset and *length*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Extent {
    pub offset: u64,
    /// The length in bytes. `u64::MAX` means up to the end of the file.
    pub length: u64,
}

impl Extent {
    /// The whole file.
    pub const WHOLE: Extent = Extent { offset: 0, length: u64::MAX };
    /// The empty range, which a keepalive reports.
    pub const NONE: Extent = Extent { offset: 0, length: 0 };
}

/// An input to one [`super::Mdt`].
#[derive(Debug, Clone)]
pub enum Event {
    /// A client has mounted.
    Connect {
        client: ClientId,
        /// The UUID that `agents` and `active_requests` show for the client.
        uuid: String,
    },
    /// A client has unmounted, died or been evicted. Its blocked calls fail, its open files are closed, and
    /// [`super::Behaviour::disconnect_deregisters`] decides whether its agent is unregistered.
    /// Its running requests stay STARTED until they time out or another client
    /// completes them.
    Disconnect { client: ClientId },
    /// A call from a client. [`Effect::Reply`] follows, immediately or later. While the MDT is down, calls
    /// are queued.
    Call {
        /// Returned in the reply.
        id: CallId,
        client: ClientId,
        cred: Cred,
        call: Call,
    },
    /// The outcome of an [`Effect::Deliver`]. As in Lustre, the coordinator does nothing else until it has
    /// the outcome. Unknown and outdated deliveries are ignored.
    Delivered { delivery: DeliveryId, outcome: Outcome },
    /// The MDT stops. In-memory state is lost, while the log and the files persist.
    Stop,
    /// The MDT starts its coordinator and replays the queued calls. Ignored if the MDT is already up.
    Start,
    /// Time has passed. Every other event also advances the time first.
    Tick,
}

/// The outcome of delivering an action list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The list was written to the copytool's pipe.
    Accepted,
    /// The client's reply was lost, so the MDT resends the list with the same delivery id. The model does not
    /// track whether the copytool also received the list the first time. That depends on the code that
    /// executes [`Effect::Deliver`].
    AnswerLost,
    /// The client has no reader for the list, or has disconnected. `EPIPE` unregisters the agent, and any
    /// other error is transient. The requests stay WAITING.
    Failed(Errno),
}

/// A call from a client. A [`super::FileSystem`] routes each call to the MDT of its FID, unless the variant
/// states otherwise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Call {
    /// Creates a file. A volatile file is also opened once. Returns [`Answer::Fid`].
    Create {
        /// The index of the MDT that holds the file.
        mdt: u32,
        file: NewFile,
    },
    /// Removes the file's name. The file is destroyed on its last close, which also logs a REMOVE if
    /// `remove_archive_on_last_unlink` is set.
    Unlink { fid: Fid },
    /// Opens a file for reading (no data is read yet).
    Open { fid: Fid },
    /// Opens a file for reading, and takes a lease on it. Fails with EBUSY if the file has a lease already.
    OpenWithLease { fid: Fid },
    /// Undoes one [`Call::Open`] or [`Call::OpenWithLease`] of a file. The lease ends when its client has closed
    /// the file completely. Closing a volatile file destroys it.
    Close { fid: Fid },
    /// Accesses the file's data. For a released file, this starts a restore and replies when it completes,
    /// with ENODATA if the restore failed or the policy is NonBlockingRestore. For other files it replies
    /// immediately.
    Access { fid: Fid },
    /// Records a change of the file's data: the data version changes, and the file becomes DIRTY if an
    /// archived copy exists. Fails with ENODATA on a released file, which needs [`Call::Access`] first.
    /// Returns [`Answer::DataVersion`].
    Write {
        fid: Fid,
        /// The new data version, or `None` for the next number.
        version: Option<u64>,
    },
    /// `chown` and `chmod`.
    SetPermissions {
        fid: Fid,
        uid: u32,
        gid: u32,
        /// Permission bits.
        mode: u32,
    },
    /// Returns [`Answer::DataVersion`] with the file's data version, which is 0 for a released file.
    DataVersion { fid: Fid },
    /// `lfs hsm_release`. Fails with EBUSY while the file has a lease, and with EPERM unless the file is
    /// archived, clean, and has neither NORELEASE nor LOST.
    Release { fid: Fid },
    /// `HSM_STATE_GET`. Returns [`Answer::State`].
    StateGet { fid: Fid },
    /// `HSM_STATE_SET`.
    StateSet { fid: Fid, set: StateSet },
    /// `HSM_IMPORT`: turns an empty file into a released file whose data is in the given archive.
    Import {
        fid: Fid,
        /// The archive that holds the data, or 0 to keep the file's archive id.
        archive_id: u32,
        /// The file's new owner.
        uid: u32,
        /// The file's new group.
        gid: u32,
    },
    /// `HSM_DATA_VERSION`: sets the data version recorded for the archived copy. Fails with EINVAL for
    /// version 0.
    SetArchivedVersion { fid: Fid, version: u64 },
    /// `HSM_ACTION`. Returns [`Answer::Action`].
    CurrentAction { fid: Fid },
    /// `HSM_REQUEST`, except for release. A [`super::FileSystem`] splits the request by FID, sends every part
    /// even if one MDT rejects its part, and returns the first error. Fails with E2BIG if the request takes
    /// 1706 bytes or more.
    Request(UserRequest),
    /// `HSM_PROGRESS`, and the report that `HSM_COPY_START` and `HSM_COPY_END` send to the MDT. The FID in
    /// the report selects the MDT.
    Progress(Progress),
    /// `HSM_COPY_START`: reads the data version of a file to be archived, and reports empty progress. Returns
    /// [`Answer::DataVersion`], which is 0 for other actions. Only a [`super::FileSystem`] accepts this call,
    /// not a single MDT, because Lustre implements the call on the client.
    CopyStart(CopyStart),
    /// `HSM_COPY_END`: compares the data versions and reports completion. Only a [`super::FileSystem`]
    /// accepts this call, not a single MDT.
    CopyEnd(CopyEnd),
    /// Registers the client as an agent for these archives, or for all archives if the list is empty or
    /// contains 0.
    ///
    /// A single MDT allows one agent per mount. It rejects a second registration with EEXIST and keeps the
    /// archive ids of the first registration.
    ///
    /// A [`super::FileSystem`] registers the client on all running MDTs or on none. It treats EEXIST as
    /// success (`mdc_iocontrol`), and fails with ENOTCONN if no MDT is up.
    Register {
        /// The id of the receiver of the action lists (`lk_uid`), by convention a process id.
        receiver: u32,
        /// Archive ids.
        archives: Vec<u32>,
    },
    /// Removes the mount's registration, regardless of which receiver made it. A [`super::FileSystem`] sends
    /// this call to all MDTs and always reports success.
    Unregister {
        /// The receiver to remove. The mount's other receivers remain, but the MDTs no longer send lists to
        /// the mount. The value 0 removes all receivers, and they all get [`Effect::Shutdown`]
        /// (`libcfs_kkuc_group_rem`).
        receiver: u32,
    },
    /// Reads `hsm/NAME` or `hsm_control`, including the file's newlines. Returns [`Answer::Text`].
    ParamGet {
        /// The MDT's index.
        mdt: u32,
        /// A name such as `max_requests`, `actions` or `hsm_control`.
        name: String,
    },
    /// Writes `hsm/NAME` or `hsm_control`.
    ParamSet {
        /// The MDT's index.
        mdt: u32,
        /// A name such as `max_requests` or `hsm_control`.
        name: String,
        /// The text that `lctl set_param` would write.
        value: String,
    },
}

/// The result of a successful call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Done,
    /// The FID of a new file.
    Fid(Fid),
    DataVersion(u64),
    /// The result of `HSM_STATE_GET`.
    State(HsmState),
    /// The result of `HSM_ACTION`.
    Action(CurrentAction),
    /// The value of a parameter.
    Text(String),
}

/// An output of the model. Effects must be executed in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// The reply to a call.
    Reply { id: CallId, client: ClientId, result: Result<Answer, Errno> },
    /// Write the whole frame to the pipe of each of the client's receivers, then report the outcome with
    /// [`Event::Delivered`]. The MDT waits for that event.
    Deliver {
        /// The id to pass to [`Event::Delivered`].
        delivery: DeliveryId,
        /// The agent.
        client: ClientId,
        /// A KUC frame: header and action list.
        frame: Arc<[u8]>,
    },
    /// Write the frame to the pipes of all the client's receivers and close the pipes, because the client has
    /// unmounted or removed all registrations. No reply is needed. Only a [`super::FileSystem`] produces this
    /// effect, not a single MDT.
    Shutdown {
        /// The agent.
        client: ClientId,
        /// A KUC frame of the type `KUC_MSG_SHUTDOWN`, which has only a header.
        frame: Arc<[u8]>,
    },
    /// A restore has completed: `fid` now has the data and size of `volatile`, and `volatile` is empty.
    SwapLayouts {
        fid: Fid,
        /// The copytool's volatile file.
        volatile: Fid,
    },
    /// A crash has undone a restore, so the volatile file `to` has the data of `from` again.
    CopyData { from: Fid, to: Fid },
    /// The file was released: its data is removed from Lustre, but it keeps its size.
    DropData { fid: Fid },
    /// The file was destroyed.
    Destroyed { fid: Fid },
}

/// Properties of a new file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewFile {
    pub uid: u32,
    pub gid: u32,
    /// Whether the file has no name and is destroyed on close. A copytool restores into such a file.
    pub volatile: bool,
    /// The FID to use, or `None` for the next FID in the client's sequence on that MDT.
    pub fid: Option<Fid>,
}

/// HSM state of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct HsmState {
    /// `HS_*` flags.
    pub flags: u32,
    /// The archive that holds the copy, or 0 if the file never had one. A REMOVE does not reset it.
    pub archive_id: u32,
}

/// `struct hsm_state_set`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StateSet {
    /// Flags to set.
    pub set: u64,
    /// Flags to clear.
    pub clear: u64,
    /// The new archive id; ignored if the file then has no EXISTS flag.
    pub archive_id: Option<u32>,
}

/// `struct hsm_current_action`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CurrentAction {
    /// The waiting or running action, if any. Cancels are not reported.
    pub action: Option<Action>,
    /// Whether the action was sent to an agent.
    pub running: bool,
    /// The action's byte range. Once the action runs, the length is the number of bytes copied so far.
    pub location: Extent,
}

/// `struct hsm_user_request`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserRequest {
    /// The action for all items.
    pub action: Action,
    /// The archive id, or 0 for the file's archive or the default archive.
    pub archive_id: u32,
    /// Request flags, such as `HSM_FORCE_ACTION`.
    pub flags: u64,
    pub items: Vec<(Fid, Extent)>,
    /// Opaque data that the copytool receives with every item.
    pub data: Vec<u8>,
}

impl UserRequest {
    /// Creates a request for whole files.
    pub fn new(action: Action, files: impl IntoIterator<Item = Fid>, data: &[u8]) -> Self {
        let items = files.into_iter().map(|fid| (fid, Extent::WHOLE)).collect();
        UserRequest { action, archive_id: 0, flags: 0, items, data: data.to_vec() }
    }
}

/// `struct hsm_progress_kernel`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The file, or the volatile file of a restore.
    pub fid: Fid,
    /// The id of the request.
    pub cookie: u64,
    /// The range copied since the last report. Empty for a keepalive.
    pub extent: Extent,
    /// `HP_FLAG_COMPLETED`, `HP_FLAG_RETRY`.
    pub flags: u16,
    /// A positive errno, 0 for none.
    pub errval: u16,
    /// The data version of the copy, set when an archive or restore completes.
    pub data_version: u64,
}

impl Progress {
    /// Creates an empty report. It resets the request's timeout, and its result shows whether the MDT still
    /// has the request.
    pub fn keepalive(fid: Fid, cookie: u64) -> Self {
        Progress { fid, cookie, extent: Extent::NONE, flags: 0, errval: 0, data_version: 0 }
    }
}

/// `struct hsm_copy` as `llapi_hsm_action_begin` fills it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyStart {
    /// `hai_action`.
    pub action: Action,
    /// `hai_fid`. liblustreapi puts the volatile file's FID only into `hai_dfid`.
    pub fid: Fid,
    /// `hai_cookie`.
    pub cookie: u64,
    /// `hai_extent`.
    pub extent: Extent,
}

/// `struct hsm_copy` as `llapi_hsm_action_end` fills it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyEnd {
    /// `hai_action`.
    pub action: Action,
    /// `hai_fid`: the volatile file for a restore.
    pub fid: Fid,
    /// `hai_cookie`.
    pub cookie: u64,
    /// `hai_extent`: the range that was copied.
    pub extent: Extent,
    /// `hc_flags`.
    pub flags: u16,
    /// `hc_errval`.
    pub errval: u16,
    /// `hc_data_version`: the version that [`CopyStart`] returned.
    pub data_version: u64,
}
