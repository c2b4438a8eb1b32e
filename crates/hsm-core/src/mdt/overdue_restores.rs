//! Finds the restores that are older than the MDT's `active_request_timeout`. Keepalives stop the MDT from timing
//! them out, so only an alert tells anyone that their readers are still waiting.
//!
//! The sweep of the keepalives passes each request here, so a restore is found at most a quarter of the timeout
//! late.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use crate::context::Context;
use crate::ids::Handle;
use crate::table::State;

/// The number of files that the alert names.
const MAX_NAMED: usize = 3;

/// The restores that have taken longer than `timeout`, whether they are running or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverdueRestores {
    pub count: u64,
    /// The files of a few of them.
    pub files: Vec<Fid>,
    pub timeout: Duration,
}

#[derive(Debug, Default)]
pub(super) struct OverdueSet(BTreeSet<Handle>);

impl OverdueSet {
    /// A restore for which `awaits_recall` is true does not count. A recall is known to take hours.
    pub(super) fn visit(&mut self, cx: &Context, handle: Handle, awaits_recall: impl Fn(Handle) -> bool) {
        let request = cx.table.at(handle);
        if request.state == State::Free || request.kind != Kind::Restore {
            return;
        }

        if cx.now.mono.since(request.queued) > cx.request_timeout() && !awaits_recall(handle) {
            self.0.insert(handle);
        } else {
            self.forget(handle);
        }
    }

    pub(super) fn forget(&mut self, handle: Handle) {
        self.0.remove(&handle);
    }

    pub(super) fn summary(&self, cx: &Context) -> OverdueRestores {
        OverdueRestores {
            count: self.0.len() as u64,
            files: self.0.iter().take(MAX_NAMED).map(|handle| cx.table.at(*handle).fid).collect(),
            timeout: cx.request_timeout(),
        }
    }
}
