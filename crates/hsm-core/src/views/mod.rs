//! What operators and users are shown. It reads the other parts, and decides nothing.
//!
//! Its face:
//! - what happens: `admitted`, `started`, `stopped`, `set_outcome`, `set_unknown_at_mdt`, `ended`, `request_changed`,
//!   `mover_changed`
//! - who takes it: `watch`, `take_happened`, `record_ends`, `unrecorded`
//! - reporting files: `report`, `due`, `report_slice`
//! - answers to `status`: `start_status`, `resume_status`, `suspend_status`
//!
//! Questions are put to an `Inspector`.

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

use feed::Feed;
use history::History;
pub(super) use reporting::Line;
use reporting::Reports;
pub use requests::{Ended, Explanation, Find, HistoryQuery, Position};
use status_runs::StatusRuns;
pub use top::TopWalk;

pub use super::outcome::{Attempt, Outcome};
pub use super::selection::{RequestState, RequestView, Select};
use crate::context::Context;
use crate::dispatch::{Dispatch, QueuesView};
use crate::mdt::MdtView;
use crate::movers::{Movers, MoversView};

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
    pub roster: MoversView<'a>,
    pub dispatch: &'a Dispatch,
    pub queues: QueuesView<'a>,
    pub mdt: MdtView<'a>,
    pub views: &'a Views,
    /// How many requests the store handed over so far, while it is being read.
    pub read_so_far: Option<u64>,
}

impl Inspector<'_> {
    /// What the requests of a batch have in common.
    fn label(&self, tag: u32) -> &[u8] {
        &self.cx.table.data(self.queues.tags.at(tag).key.label).bytes
    }
}
