//! Decides whether the MDT of a queued ARCHIVE may have restarted since the request arrived.
//!
//! A restarted MDT has forgotten its ARCHIVEs and rejects their completion, so a mover would copy the file
//! for nothing. Nothing announces a restart, and the next keepalive can be a quarter of an hour away. One
//! keepalive before each ARCHIVE would be expensive, and is not needed: an MDT forgets all requests at once.
//! If it still knows one request, it also knows every request that arrived later.

use std::collections::BTreeMap;

use coordinatool_base::time::Mono;

use super::dispatch_checks::CHECK_LIFETIME;
use crate::table::Request;

/// The maximum number of entries in `RestartChecks::uptimes`, which has one entry per FID sequence. When the
/// map is full, its expired entries are dropped.
const MAX_SEQUENCES: usize = 1024;

/// A period during which an MDT did not restart.
#[derive(Debug, Clone, Copy)]
struct Uptime {
    /// The arrival time of the request that the MDT has confirmed.
    from: Mono,
    /// When the MDT was queried.
    until: Mono,
}

/// Evidence that the MDTs have not restarted.
#[derive(Debug, Default)]
pub(super) struct RestartChecks {
    /// For each FID sequence, a period during which its MDT did not restart. All files of one sequence are on
    /// the same MDT.
    uptimes: BTreeMap<u64, Uptime>,
    /// When an MDT last rejected the completion of a request as unknown.
    suspected_at: Option<Mono>,
}

impl RestartChecks {
    /// Returns whether there is evidence that the MDT has not restarted since the request arrived. The
    /// evidence may be up to [`CHECK_LIFETIME`] old.
    pub(super) fn is_confirmed(&self, request: &Request, now: Mono) -> bool {
        // The arrival of the request is itself evidence that the MDT knew it.
        if self.is_valid_evidence(request.queued, now) {
            return true;
        }
        let Some(uptime) = self.uptimes.get(&request.fid.seq) else { return false };
        uptime.from <= request.queued && self.is_valid_evidence(uptime.until, now)
    }

    /// Returns whether evidence from the time `at` is recent, and no restart has been suspected since.
    fn is_valid_evidence(&self, at: Mono, now: Mono) -> bool {
        at + CHECK_LIFETIME >= now && self.suspected_at.is_none_or(|suspected| at >= suspected)
    }

    /// Records that the MDT knew this ARCHIVE when it was queried at `asked`.
    pub(super) fn record_no_restart(&mut self, request: &Request, asked: Mono) {
        if self.is_confirmed(request, asked) {
            return;
        }
        if self.uptimes.len() >= MAX_SEQUENCES {
            self.uptimes.retain(|_, uptime| uptime.until + CHECK_LIFETIME >= asked);
        }
        if self.uptimes.len() < MAX_SEQUENCES {
            self.uptimes.insert(request.fid.seq, Uptime { from: request.queued, until: asked });
        }
    }

    /// Invalidates earlier confirmations, because an MDT may have restarted.
    pub(super) fn suspect_restart(&mut self, now: Mono) {
        self.suspected_at = Some(now);
    }
}
