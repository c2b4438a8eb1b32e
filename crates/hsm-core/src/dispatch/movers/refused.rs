//! Remembers copytools that were refused because their id was in use. This happens when two copytools run on
//! one host without `COORDINATOOL_CLIENT_ID`.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::message::Ehlo;

use super::{Movers, MoversView};
use crate::context::Context;
use crate::event::ConnId;

/// How long a copytool is reported after its last refusal. This is longer than the library's reconnect
/// interval.
const REPORT_DURATION: Duration = Duration::from_secs(300);
/// The maximum number of ids that are remembered.
const MAX_REFUSED_IDS: usize = 256;

/// A copytool that was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedMover {
    /// The id that another copytool is already using.
    pub id: String,
    /// The address from which it connected, as `host:port`.
    pub peer: String,
    /// The archive ids that it would serve; empty for all.
    pub archive_ids: Vec<u32>,
}

/// Refused copytools by id, each with the time of its last refusal.
pub(crate) type Refused = BTreeMap<String, (RefusedMover, Mono)>;

impl Movers {
    pub(super) fn remember_refused(&mut self, cx: &Context, conn: ConnId, ehlo: &Ehlo) {
        let (Some(id), Some(&mover)) = (&ehlo.id, self.conns.get(&conn)) else { return };
        let now = cx.now.mono;
        self.refused.retain(|_, (_, at)| now.since(*at) < REPORT_DURATION);
        let peer = self.entries.at(mover).id.to_string();
        if !self.refused.contains_key(id) {
            tracing::warn!(
                mover = %id, peer,
                "refusing a copytool because another copytool uses the same id; kill the old copytool and \
                 its children, or give each copytool on a host its own COORDINATOOL_CLIENT_ID"
            );
        }
        if self.refused.len() < MAX_REFUSED_IDS || self.refused.contains_key(id) {
            let refused = RefusedMover { id: id.clone(), peer, archive_ids: ehlo.archive_ids.clone() };
            self.refused.insert(id.clone(), (refused, now));
        }
    }
}

impl MoversView<'_> {
    pub(crate) fn refused_movers(&self, now: Now) -> Vec<RefusedMover> {
        let recent = self.movers.refused.values().filter(|(_, at)| now.mono.since(*at) < REPORT_DURATION);
        recent.map(|(refused, _)| refused.clone()).collect()
    }
}
