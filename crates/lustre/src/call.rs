//! A single blocking call to an MDT, executed on a worker thread.

use std::io;

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::{FileState, LustreAnswer, LustreCall};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{
    HP_FLAG_COMPLETED, HSM_FORCE_ACTION, HSM_GHOST_COPY, HUA_ARCHIVE, HUA_CANCEL, HUA_REMOVE, HUA_RESTORE,
    hsm_action_item, hsm_copy, hsm_extent, hsm_progress,
};
use lustreapi_sys::request::UserRequest;

use super::link::FromLustre;
use super::mount::Mount;
use super::sys;

/// Flags that user space may set. `HSM_REQ_BLOCKING` is reserved for the kernel, which sets it when a reader
/// is blocked on the restore.
const USER_FLAGS: u64 = HSM_FORCE_ACTION | HSM_GHOST_COPY;

#[derive(Debug)]
pub(super) enum Call {
    /// Completes a request with a positive errno.
    Complete(Box<ActionItem>, i32),
    /// Any other call.
    Other(LustreCall),
}

/// The scheduling class of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The completion of a request. Completions are rare, and they free request slots on the MDT.
    Complete,
    /// A keepalive. Thousands of keepalives can be due at once, and they tolerate some delay.
    KeepAlive,
    /// A state query or a new request. These calls open files and take locks on the MDT.
    Query,
}

impl Call {
    pub(super) fn kind(&self) -> Kind {
        match self {
            Self::Complete(..) => Kind::Complete,
            Self::Other(LustreCall::KeepAlive { .. }) => Kind::KeepAlive,
            Self::Other(_) => Kind::Query,
        }
    }

    /// Returns the file's own FID, which determines the MDT that receives the call.
    pub(super) fn fid(&self) -> Fid {
        match self {
            Self::Complete(item, _) => item.fid,
            Self::Other(call) => call.fid(),
        }
    }

    /// Returns the result to report if the call could not be made at all.
    pub(super) fn failed(&self, errno: i32) -> FromLustre {
        match self {
            Self::Complete(item, _) => FromLustre::Ended { key: item.key(), errno },
            Self::Other(call) => FromLustre::Answered(call.answer(errno)),
        }
    }

    /// Executes the call and returns its result. Blocks while the MDT is unavailable.
    pub(super) fn execute(&self, mount: &Mount) -> FromLustre {
        match self {
            Self::Complete(item, status) => {
                let key = item.key();
                tracing::debug!(%key, errno = status, "reporting the request's completion to the MDT");
                let errno = errno_of(sys::copy_end(mount.root(), &mut end_of(item, *status)));
                if errno != 0 {
                    let error = io::Error::from_raw_os_error(errno);
                    tracing::info!(%key, "hsm_action_end failed: {error}");
                }
                FromLustre::Ended { key, errno }
            }
            Self::Other(call) => FromLustre::Answered(query(call, mount)),
        }
    }
}

fn query(call: &LustreCall, mount: &Mount) -> LustreAnswer {
    let errno = |error| errno_of(Err(error));
    match *call {
        LustreCall::KeepAlive { key, .. } => {
            call.answer(errno_of(sys::progress(mount.root(), &mut keepalive_of(key))))
        }
        LustreCall::State { key, number } => {
            LustreAnswer::State { key, number, state: state_of(key.fid, mount).map_err(errno) }
        }
        LustreCall::Logged { key, number } => {
            let logged = mount.action_of(key.fid).map(|found| found.map(|(action, _)| action));
            LustreAnswer::Logged { key, number, logged: logged.map_err(errno) }
        }
        LustreCall::Released { key, number } => {
            LustreAnswer::Released { key, number, released: released(key.fid, mount).map_err(errno) }
        }
        LustreCall::Request { ref item, .. } => call.answer(match request_of(item) {
            Some(mut request) => errno_of(sys::request(mount.root(), &mut request)),
            None => libc::E2BIG,
        }),
    }
}

/// Returns 0 or a positive errno.
pub fn errno_of(result: io::Result<()>) -> i32 {
    match result {
        Ok(()) => 0,
        Err(error) => error.raw_os_error().filter(|errno| *errno > 0).unwrap_or(libc::EIO),
    }
}

/// Returns the error number to report to an MDT.
///
/// The number must fit in a changelog record. If the number is too high, an MDT of Lustre 2.15 or earlier
/// completes the request but returns EINVAL, as if it had rejected the completion (mdt_coordinator.c
/// `hsm_cdt_request_completed`).
fn reported_errno(errno: i32) -> u16 {
    const CLF_HSM_MAXERROR: u16 = 126;
    u16::try_from(errno).ok().filter(|errno| *errno <= CLF_HSM_MAXERROR).unwrap_or(libc::EIO as u16)
}

pub(super) fn end_of(item: &ActionItem, errno: i32) -> hsm_copy {
    hsm_copy {
        hc_data_version: 0,
        hc_flags: HP_FLAG_COMPLETED,
        hc_errval: reported_errno(errno),
        padding: 0,
        hc_hai: hsm_action_item {
            hai_len: size_of::<hsm_action_item>() as u32,
            hai_action: item.action.hsma(),
            hai_fid: item.fid.into(),
            hai_dfid: item.dfid.into(),
            hai_extent: hsm_extent { offset: item.extent_offset, length: item.extent_length },
            hai_cookie: item.cookie,
            hai_gid: item.gid,
        },
    }
}

/// Builds a keepalive, which is an empty progress report.
///
/// The report has the file's own FID, which selects the right MDT. With any other FID, the MDT could record
/// that FID as the data FID of a restore. The report's length is zero, which preserves the progress that the
/// mover reported (Lustre mdt_coordinator.c, `mdt_hsm_update_request_state`).
pub(super) fn keepalive_of(key: RequestKey) -> hsm_progress {
    hsm_progress {
        hp_fid: key.fid.into(),
        hp_cookie: key.cookie,
        hp_extent: hsm_extent { offset: 0, length: 0 },
        hp_flags: 0,
        hp_errval: 0,
        padding: 0,
    }
}

fn state_of(fid: Fid, mount: &Mount) -> io::Result<FileState> {
    super::attributes::state(mount.open_file(fid)?)
}

fn released(fid: Fid, mount: &Mount) -> io::Result<Option<String>> {
    if !state_of(fid, mount)?.is_released() {
        return Ok(None);
    }
    let path = sys::path_of(mount.root(), fid).unwrap_or_else(|error| {
        tracing::warn!(%fid, "cannot find the path of a released file: {error}");
        Default::default()
    });
    Ok(Some(path.to_string_lossy().into_owned()))
}

/// Encodes the `HSM_REQUEST` argument. Returns `None` if it exceeds Lustre's size limit.
fn request_of(item: &ActionItem) -> Option<Vec<u8>> {
    let action = match item.action {
        Action::Archive => HUA_ARCHIVE,
        Action::Restore => HUA_RESTORE,
        Action::Remove => HUA_REMOVE,
        Action::Cancel => HUA_CANCEL,
    };
    let files = [(item.fid, item.extent_offset, item.extent_length)];
    let flags = item.flags & USER_FLAGS;
    UserRequest { action, archive_id: item.archive_id, flags, files: &files, data: &item.data }.bytes()
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::abi::HSM_REQ_BLOCKING;
    use lustreapi_sys::request::MAX_LEN;

    use super::*;

    fn item(data: &[u8]) -> ActionItem {
        let fid = Fid::new(0x2_0000_0401, 1, 0);
        ActionItem {
            dfid: Fid { oid: 2, ..fid },
            flags: HSM_FORCE_ACTION | HSM_REQ_BLOCKING,
            data: data.into(),
            ..ActionItem::new(Action::Remove, fid, 5, 3)
        }
    }

    #[test]
    fn a_keepalive_neither_binds_a_restore_nor_reports_anything() {
        let progress = keepalive_of(item(b"").key());
        assert_eq!(Fid::from(progress.hp_fid), Fid::new(0x2_0000_0401, 1, 0));
        assert_eq!((progress.hp_cookie, progress.hp_flags, progress.hp_errval), (5, 0, 0));
        let extent = progress.hp_extent;
        assert_eq!(extent, hsm_extent { offset: 0, length: 0 });
    }

    #[test]
    fn a_request_keeps_everything_except_kernel_only_flags() {
        let bytes = request_of(&item(b"tag=a")).unwrap();
        assert_eq!(bytes[0..4], HUA_REMOVE.to_ne_bytes());
        assert_eq!(bytes[4..8], 3u32.to_ne_bytes());
        assert_eq!(bytes[8..16], HSM_FORCE_ACTION.to_ne_bytes());
        assert!(bytes.ends_with(b"tag=a"));
        assert_eq!(request_of(&item(&[0; MAX_LEN])), None);
    }

    #[test]
    fn errors_that_do_not_fit_become_eio() {
        assert_eq!({ end_of(&item(b""), libc::ECANCELED).hc_errval }, libc::ECANCELED as u16);
        assert_eq!({ end_of(&item(b""), libc::ENOKEY).hc_errval }, libc::ENOKEY as u16);
        assert_eq!({ end_of(&item(b""), libc::EKEYEXPIRED).hc_errval }, libc::EIO as u16);
        assert_eq!({ end_of(&item(b""), 70_000).hc_errval }, libc::EIO as u16);
        assert_eq!(errno_of(Err(io::ErrorKind::Other.into())), libc::EIO);
    }
}
