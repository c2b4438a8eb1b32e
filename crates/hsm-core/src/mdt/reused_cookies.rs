//! Stops a request from using its cookie once the MDT has given that cookie to another request.
//!
//! A restarted MDT continues after the highest cookie in its log (Lustre `hsm_restore_cb`), so it repeats the
//! cookies of requests that were purged, have expired, or were not yet on its disk. The MDT finds a request
//! by the cookie alone. It assumes that the FID in a restore's first progress report names the file that
//! holds the restored data (`mdt_hsm_update_request_state`). If a RESTORE has the cookie, a keepalive of the
//! old request therefore succeeds, and its completion swaps the data of the two files.
//!
//! The MDT delivers that RESTORE to the coordinator, which then marks the old request's cookie as *taken*.
//! The coordinator never again sends that cookie for the old request.
//!
//! An outdated store can also return a request after another daemon has received the RESTORE. The first
//! keepalive of such a request therefore names a *decoy*: a FID on the same MDT that belongs to no file.
//!
//! | The cookie belongs to | Reply for the decoy | Reply for the file |
//! |---|---|---|
//! | an ARCHIVE | EINVAL | success, or EINVAL if it is for another file |
//! | a REMOVE | success | success |
//! | a RESTORE | success, and the restore is now bound to the decoy | EINVAL, also for a completion |

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};
use coordinatool_hsm_protocol::lustre_call::{LustreAnswer, LustreCall};
use lustreapi_sys::Fid;

use super::Mdt;
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::{EINVAL, SUCCESS};
use crate::ids::Handle;

/// Flipping this bit of an object id gives a FID that is on the same MDT but belongs to no file. An MDT gives
/// out at most 0x20000 object ids per sequence (`LUSTRE_METADATA_SEQ_MAX_WIDTH`), and the sequence alone
/// selects the MDT.
const DECOY_OBJECT_BIT: u32 = 1 << 31;
/// Flipping this bit gives a cookie that no request has. Cookies start at the time in seconds, and grow by
/// one for each request.
const DECOY_COOKIE_BIT: u64 = 1 << 63;

/// Why a request's cookie cannot be used as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Doubt {
    /// The request comes from a store that may be outdated.
    Unverified,
    Taken(TakenCookie),
}

/// Records that the MDT has given a request's cookie to another request, which is a RESTORE.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TakenCookie {
    /// The file of the RESTORE.
    pub restored_file: Fid,
    /// The coordinator has sent the request's mover a cancel, although no user or operator has cancelled the
    /// request.
    pub is_interrupted: bool,
}

/// The unanswered keepalives that were sent with the same decoy, a made-up FID or cookie.
#[derive(Debug)]
struct Unanswered {
    request: RequestKey,
    count: u32,
}

#[derive(Debug, Default)]
pub(super) struct ReusedCookies {
    doubts: BTreeMap<Handle, Doubt>,
    by_decoy: BTreeMap<RequestKey, Unanswered>,
}

impl ReusedCookies {
    pub(super) fn is_in_doubt(&self, handle: Handle) -> bool {
        self.doubts.contains_key(&handle)
    }

    pub(super) fn is_taken(&self, cx: &Context, key: RequestKey) -> bool {
        matches!(self.doubt_of(cx, key), Some(Doubt::Taken(_)))
    }

    pub(super) fn forget(&mut self, handle: Handle) {
        self.doubts.remove(&handle);
    }

    fn doubt_of(&self, cx: &Context, key: RequestKey) -> Option<Doubt> {
        // This shortcut avoids a search of the table for each keepalive.
        if self.doubts.is_empty() {
            return None;
        }
        self.doubts.get(&cx.table.find(key)?).copied()
    }

    /// Returns the call for a keepalive of the request with this key.
    pub(super) fn keepalive(&mut self, cx: &Context, key: RequestKey, number: u64) -> LustreCall {
        let mut decoy = key;
        match self.doubt_of(cx, key) {
            None => return LustreCall::KeepAlive { key, number },
            Some(Doubt::Unverified) => decoy.fid.oid ^= DECOY_OBJECT_BIT,
            // Send a cookie that no request has. The MDT then gives the same reply as for a forgotten
            // request.
            Some(Doubt::Taken(_)) => decoy.cookie ^= DECOY_COOKIE_BIT,
        }

        self.by_decoy.entry(decoy).or_insert(Unanswered { request: key, count: 0 }).count += 1;
        LustreCall::KeepAlive { key: decoy, number }
    }

    /// Counts one keepalive with the key `decoy` as answered. Returns the key of the real request, or `None`
    /// if no keepalive has used this key as a decoy.
    fn take_decoy(&mut self, decoy: RequestKey) -> Option<RequestKey> {
        let unanswered = self.by_decoy.get_mut(&decoy)?;
        let request = unanswered.request;

        unanswered.count -= 1;
        if unanswered.count == 0 {
            self.by_decoy.remove(&decoy);
        }
        Some(request)
    }
}

impl Mdt {
    /// Marks the cookie of a request as unverified, because the request comes from a store that may be
    /// outdated.
    ///
    /// A RESTORE is not marked, because its keepalive can safely name the real file instead of a decoy (a FID
    /// that belongs to no file). If its cookie now belongs to another restore, the keepalive binds that other
    /// restore to this request's file. The MDT then rejects the FID of the volatile file.
    pub(crate) fn distrust_cookie(&mut self, cx: &Context, handle: Handle) {
        if cx.config.ask_lustre && cx.table.at(handle).kind != Kind::Restore {
            self.reused_cookies.doubts.insert(handle, Doubt::Unverified);
        }
    }

    pub(crate) fn taken_cookie(&self, handle: Handle) -> Option<TakenCookie> {
        match self.reused_cookies.doubts.get(&handle) {
            Some(Doubt::Taken(taken)) => Some(*taken),
            Some(Doubt::Unverified) | None => None,
        }
    }

    pub(crate) fn set_taken_cookie(&mut self, handle: Handle, taken: TakenCookie) {
        self.reused_cookies.doubts.insert(handle, Doubt::Taken(taken));
    }

    /// Changes the reply to a keepalive to ENOENT if a restarted MDT has given the keepalive's cookie to
    /// another request. Every reply from an MDT must pass through this function first. Replies to other calls
    /// are returned unchanged.
    ///
    /// A keepalive for a doubtful cookie names a decoy instead of the request's file, and the MDT's reply
    /// reveals the action that has the cookie now. Returns `None` if that action is the same as the request's
    /// action. The keepalive is then sent again for the real file.
    pub(crate) fn verify_cookie(
        &mut self,
        cx: &Context,
        answer: LustreAnswer,
        effects: &mut Effects,
    ) -> Option<LustreAnswer> {
        let LustreAnswer::KeptAlive { key: sent_key, number, errno } = answer else { return Some(answer) };
        let key = self.reused_cookies.take_decoy(sent_key).unwrap_or(sent_key);
        let reply = |errno| Some(LustreAnswer::KeptAlive { key, number, errno });

        // A restore has been delivered with this cookie, so any reply is about that restore.
        if self.reused_cookies.is_taken(cx, key) {
            return reply(ENOENT);
        }

        // The keepalive named the real file. EINVAL then means that the cookie belongs to a request for
        // another file.
        if key == sent_key {
            return reply(if errno == EINVAL { ENOENT } else { errno });
        }

        // The MDT rejects a decoy with EINVAL if an ARCHIVE has the cookie, and accepts it for the other
        // actions.
        let request = cx.table.find(key).map(|handle| (handle, cx.table.at(handle).kind));
        match (request, errno) {
            (Some((handle, Kind::Archive)), EINVAL) | (Some((handle, Kind::Remove)), SUCCESS | ECANCELED) => {
                // The cookie belongs to a request of the expected kind, so keepalives can use the real FID
                // again.
                self.reused_cookies.forget(handle);
                effects.call_mdt(LustreCall::KeepAlive { key, number });
                None
            }
            (_, SUCCESS | ECANCELED | EINVAL) => {
                tracing::info!(
                    %key,
                    "the MDT has given the cookie of a recovered request to another request"
                );
                reply(ENOENT)
            }
            (_, errno) => reply(errno),
        }
    }
}
