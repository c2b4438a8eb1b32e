//! Detects that the cookie of a recovered request now belongs to another request.
//!
//! An outdated store can return a request that completed long ago, and a restarted MDT can have given its cookie to
//! a RESTORE of another file. The MDT finds a request by its cookie alone, and takes the FID of a restore's first
//! progress report for the file that holds the restored data (Lustre `mdt_hsm_update_request_state`). A keepalive of
//! the old request would therefore succeed, and its completion would swap the data of the two files.
//!
//! The first keepalive of such a request therefore names a *decoy*: a FID on the same MDT that belongs to no file.
//!
//! | The cookie belongs to | Reply for the decoy | Reply for the file |
//! |---|---|---|
//! | an ARCHIVE | EINVAL | success, or EINVAL if it is for another file |
//! | a REMOVE | success | success |
//! | a RESTORE | success, and the restore is now bound to the decoy | EINVAL, also for a completion |

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};
use coordinatool_hsm_protocol::lustre_call::{LustreAnswer, LustreCall};

use super::Mdt;
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::EINVAL;
use crate::ids::Handle;

/// An MDT gives out at most 0x20000 object ids per sequence (`LUSTRE_METADATA_SEQ_MAX_WIDTH`), and the sequence alone
/// selects the MDT.
const DECOY_BIT: u32 = 1 << 31;

/// Converts the key of a request to that of its decoy, and back.
fn toggle_decoy(mut key: RequestKey) -> RequestKey {
    key.fid.oid ^= DECOY_BIT;
    key
}

#[derive(Debug, Default)]
pub(super) struct ReusedCookies {
    /// The requests whose next keepalive must name the decoy.
    unverified: BTreeSet<Handle>,
    /// The number of unanswered keepalives, by the key of their decoy.
    unanswered: BTreeMap<RequestKey, u32>,
}

impl ReusedCookies {
    pub(super) fn is_unverified(&self, handle: Handle) -> bool {
        self.unverified.contains(&handle)
    }

    pub(super) fn forget(&mut self, handle: Handle) {
        self.unverified.remove(&handle);
    }

    /// Returns the call for a keepalive of the request with this key.
    pub(super) fn keepalive(&mut self, cx: &Context, key: RequestKey, number: u64) -> LustreCall {
        if self.unverified.is_empty() || !cx.table.find(key).is_some_and(|handle| self.is_unverified(handle))
        {
            return LustreCall::KeepAlive { key, number };
        }
        let decoy = toggle_decoy(key);
        *self.unanswered.entry(decoy).or_default() += 1;
        LustreCall::KeepAlive { key: decoy, number }
    }

    /// Closes a keepalive. Returns the key of its request if it named a decoy.
    fn take_decoy(&mut self, decoy: RequestKey) -> Option<RequestKey> {
        let count = self.unanswered.get_mut(&decoy)?;
        *count -= 1;
        if *count == 0 {
            self.unanswered.remove(&decoy);
        }
        Some(toggle_decoy(decoy))
    }
}

impl Mdt {
    /// Marks a request from a store that may be outdated. A RESTORE needs no decoy: if its cookie belongs to another
    /// restore, the MDT rejects the FID of its volatile file.
    pub fn distrust_cookie(&mut self, cx: &Context, handle: Handle) {
        if cx.config.ask_lustre && cx.table.at(handle).kind != Kind::Restore {
            self.reused_cookies.unverified.insert(handle);
        }
    }

    /// Converts a reply for a cookie that belongs to another request into ENOENT. Returns `None` if the reply was for
    /// a decoy, and the keepalive for the file follows.
    pub fn verify_cookie(
        &mut self,
        cx: &Context,
        answer: LustreAnswer,
        effects: &mut Effects,
    ) -> Option<LustreAnswer> {
        let LustreAnswer::KeptAlive { key, number, errno } = answer else { return Some(answer) };
        let Some(key) = self.reused_cookies.take_decoy(key) else {
            let errno = if errno == EINVAL { ENOENT } else { errno };
            return Some(LustreAnswer::KeptAlive { key, number, errno });
        };

        let errno = match (cx.table.find(key).map(|handle| (handle, cx.table.at(handle).kind)), errno) {
            (Some((handle, Kind::Archive)), EINVAL) | (Some((handle, Kind::Remove)), 0 | ECANCELED) => {
                self.reused_cookies.forget(handle);
                effects.ask(LustreCall::KeepAlive { key, number });
                return None;
            }
            (_, 0 | ECANCELED | EINVAL) => {
                tracing::info!(%key, "the MDT has given the cookie of a recovered request to another request");
                ENOENT
            }
            (_, errno) => errno,
        };
        Some(LustreAnswer::KeptAlive { key, number, errno })
    }
}
