//! Calls that the coordinator makes to the MDTs on its own initiative, and their results.
//!
//! These queries and submissions are safe to repeat. Completions are reported separately, with
//! `coordinatool_hsm_core::Effect::EndAtLustre`.

use lustreapi_sys::Fid;

use super::action::{Action, ActionItem, RequestKey};

/// A call to Lustre. It blocks while its MDT is unavailable, so the daemon runs it on a worker thread.
///
/// Each call has an increasing sequence `number`, which its result repeats. A result can arrive after a newer
/// call for the same request was issued, and is only as recent as its own call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LustreCall {
    /// `HSM_PROGRESS` with zero bytes and the file's own FID. The MDT restarts the request's timeout and
    /// reports whether it still has the request. The result is [`LustreAnswer::KeptAlive`].
    KeepAlive { key: RequestKey, number: u64 },
    /// `HSM_STATE_GET`: reads the file's HSM state. The result is [`LustreAnswer::State`].
    State { key: RequestKey, number: u64 },
    /// `HSM_ACTION`: checks whether the MDT's action log has a pending action for the file. The MDT scans its
    /// whole log for this (Lustre `mdt_hsm_get_action`), so use it rarely. The result is
    /// [`LustreAnswer::Logged`].
    Logged { key: RequestKey, number: u64 },
    /// `HSM_STATE_GET` and `FID2PATH`: checks whether a file is released, and finds its path. The result is
    /// [`LustreAnswer::Released`].
    Released { key: RequestKey, number: u64 },
    /// `HSM_REQUEST` for one file: the MDT creates a request with a new cookie and delivers it as usual. The
    /// result is [`LustreAnswer::Requested`].
    Request {
        /// Supplies the action, FID, extent, archive id, flags and user data. The cookie identifies the old
        /// request.
        item: Box<ActionItem>,
        number: u64,
    },
}

/// The result of a [`LustreCall`], with the request key and the sequence `number` of that call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LustreAnswer {
    /// Result of [`LustreCall::KeepAlive`].
    KeptAlive {
        key: RequestKey,
        number: u64,
        /// 0 if the MDT has the request, ECANCELED if a user cancelled it, ENOENT if the MDT no longer has
        /// it, EAGAIN if the MDT's coordinator is not running, or another positive errno (Lustre
        /// `mdt_hsm_update_request_state`).
        errno: i32,
    },
    /// Result of [`LustreCall::State`].
    State {
        key: RequestKey,
        number: u64,
        /// The error is ENOENT if the file no longer exists, or another positive errno.
        state: Result<FileState, i32>,
    },
    /// Result of [`LustreCall::Logged`].
    Logged {
        key: RequestKey,
        number: u64,
        /// The action that is waiting or running for the file, if any. The error is a positive errno.
        logged: Result<Option<Action>, i32>,
    },
    /// Result of [`LustreCall::Released`].
    Released {
        key: RequestKey,
        number: u64,
        /// For a released file, its path relative to the mount point (empty if the lookup failed); `None` if
        /// the file is not released. The error is ENOENT if the file no longer exists, or another positive
        /// errno.
        released: Result<Option<String>, i32>,
    },
    /// Result of [`LustreCall::Request`].
    Requested {
        /// Key of the old request that was resubmitted.
        key: RequestKey,
        number: u64,
        /// 0 if the MDT accepted the new request, otherwise a positive errno.
        errno: i32,
    },
}

/// The HSM state of a file, as stored on the MDT.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileState {
    /// `HS_*` bits.
    pub states: u32,
    /// Id of the archive that holds the file's copy; 0 if there is none.
    pub archive_id: u32,
}

impl FileState {
    /// Returns whether the file's data exists only in the archive.
    pub fn is_released(self) -> bool {
        self.states & lustreapi_sys::abi::HS_RELEASED != 0
    }
}

impl LustreCall {
    /// Builds the result for this call from an errno alone.
    pub fn answer(&self, errno: i32) -> LustreAnswer {
        match self {
            Self::KeepAlive { key, number } => LustreAnswer::KeptAlive { key: *key, number: *number, errno },
            Self::State { key, number } => {
                LustreAnswer::State { key: *key, number: *number, state: Err(errno) }
            }
            Self::Logged { key, number } => {
                let logged = if errno == 0 { Ok(None) } else { Err(errno) };
                LustreAnswer::Logged { key: *key, number: *number, logged }
            }
            Self::Released { key, number } => {
                let released = if errno == 0 { Ok(None) } else { Err(errno) };
                LustreAnswer::Released { key: *key, number: *number, released }
            }
            Self::Request { item, number } => {
                LustreAnswer::Requested { key: item.key(), number: *number, errno }
            }
        }
    }

    /// Returns the file's own FID, which determines the MDT that receives the call.
    pub fn fid(&self) -> Fid {
        match self {
            Self::KeepAlive { key, .. }
            | Self::State { key, .. }
            | Self::Logged { key, .. }
            | Self::Released { key, .. } => key.fid,
            Self::Request { item, .. } => item.fid,
        }
    }
}
