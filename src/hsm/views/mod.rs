//! What operators and users are shown. It reads the other parts, and decides nothing.

mod explain;
pub mod feed;
mod history;
pub mod listing;
pub mod mover_views;
pub mod overview;
pub mod reason;
mod reporting;
mod request_log;
mod requests;
mod select;
mod status;
mod status_runs;
pub(super) mod top;

use crate::hsm::context::Context;
use crate::hsm::dispatch::Dispatch;
use crate::hsm::mdt::Mdt;
use crate::hsm::movers::Movers;
use feed::Feed;
use history::History;
use reporting::Reports;
use status_runs::StatusRuns;

pub use super::outcome::{Attempt, Outcome};
pub use super::selection::{RequestState, RequestView, Select};
pub use requests::{Ended, Explanation, Find, HistoryQuery, Position};
pub use top::TopWalk;

/// What is remembered only to be shown.
#[derive(Debug, Default)]
pub(super) struct Views {
    history: History,
    feed: Feed,
    reports: Reports,
    status: StatusRuns,
}

/// All parts, lent for reading.
pub(super) struct Inspector<'a> {
    pub cx: &'a Context,
    pub movers: &'a Movers,
    pub dispatch: &'a Dispatch,
    pub mdt: &'a Mdt,
    pub views: &'a Views,
    /// How many requests the store handed over so far, while it is being read.
    pub read_so_far: Option<u64>,
}

impl Inspector<'_> {
    /// What the requests of a batch have in common.
    fn label(&self, tag: u32) -> &[u8] {
        &self.cx.table.data(self.dispatch.tags().at(tag).key.label).bytes
    }
}
