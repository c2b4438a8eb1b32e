//! Copytools that are refused since another one has their id, as two on one host have without `COORDINATOOL_CLIENT_ID`.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::message::Ehlo;

use super::{Movers, MoversView};
use crate::context::Context;
use crate::event::ConnId;

/// For how long one is told of after it was refused last: the library tries again sooner.
const TOLD: Duration = Duration::from_secs(300);
/// Ids that are remembered.
const MOST: usize = 256;

/// A copytool that was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedMover {
    /// The id that it has in common with another one.
    pub id: String,
    /// `host:port` from where it came.
    pub peer: String,
    /// What it would serve; empty for all.
    pub archive_ids: Vec<u32>,
}

/// Those that were refused, by id, and when.
pub type Refused = BTreeMap<String, (RefusedMover, Mono)>;

impl Movers {
    pub(super) fn remember_refused(&mut self, cx: &Context, conn: ConnId, ehlo: &Ehlo) {
        let (Some(id), Some(&mover)) = (&ehlo.id, self.conns.get(&conn)) else { return };
        let now = cx.now.mono;
        self.refused.retain(|_, (_, at)| now.since(*at) < TOLD);
        let peer = self.entries.at(mover).id.to_string();
        if !self.refused.contains_key(id) {
            tracing::warn!(
                mover = %id, peer,
                "refused: another copytool has this id. Give each copytool of a host its own COORDINATOOL_CLIENT_ID"
            );
        }
        if self.refused.len() < MOST || self.refused.contains_key(id) {
            let refused = RefusedMover { id: id.clone(), peer, archive_ids: ehlo.archive_ids.clone() };
            self.refused.insert(id.clone(), (refused, now));
        }
    }
}

impl MoversView<'_> {
    pub fn refused_movers(&self, now: Now) -> Vec<RefusedMover> {
        let lately = self.movers.refused.values().filter(|(_, at)| now.mono.since(*at) < TOLD);
        lately.map(|(refused, _)| refused.clone()).collect()
    }
}
