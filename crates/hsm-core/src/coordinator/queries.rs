//! What the shell may ask between two events. Nothing here changes what is handed out.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::message::StatusCursor;

use super::Coordinator;
use super::timers::CoordinatorTimer;
use crate::counters::Counters;
use crate::dispatch::NoEligibleMover;
use crate::dispatch::movers::{PausedArchive, RefusedMover};
use crate::mdt::{FailedRequest, MissingCopies};
use crate::selection::Select;
use crate::views::feed::Happening;
use crate::views::listing::{BySequence, ListCursor, ListPart};
use crate::views::mover_views::Flow;
use crate::views::overview::Overview;
use crate::views::{Ended, Explanation, Find, HistoryQuery, Inspector, TopWalk};

impl Coordinator {
    /// Why these requests are where they are; empty when there are none. Costs the number of movers, not of requests.
    pub fn explain(&self, find: &Find) -> Vec<Explanation> {
        self.inspect().explain(find)
    }

    /// The next part of all requests that are selected: at most `most` of them.
    pub fn list_requests(&self, from: ListCursor, select: &Select, most: usize) -> ListPart {
        self.inspect().list_requests(from, select, most)
    }

    /// Adds the next part of all requests to these counts. Returns where the part after it begins.
    pub fn count_by_sequence(&self, from: ListCursor, counts: &mut BySequence) -> Option<ListCursor> {
        self.inspect().count_by_sequence(from, counts)
    }

    /// Goes on with a walk. Returns whether it is over.
    pub fn top_step(&self, walk: &mut TopWalk, now: Now) -> bool {
        self.inspect().top_step(walk, now)
    }

    /// Copytools that were refused lately.
    pub fn refused_movers(&self, now: Now) -> Vec<RefusedMover> {
        self.dispatch.movers.view().refused_movers(now)
    }

    /// Names of drained movers.
    pub fn drained(&self) -> Vec<String> {
        let drained = self.dispatch.movers.view().policies.after(None).filter(|(_, policy)| policy.drained);
        drained.map(|(name, _)| name.to_owned()).collect()
    }

    /// Archives to which movers cannot write.
    pub fn paused_archives(&self) -> Vec<PausedArchive> {
        self.dispatch.movers.view().paused_archives(&self.cx)
    }

    /// Requests that no connected mover can take, by class; those that have been so only since the last look are missing.
    pub fn stranded(&self) -> Vec<NoEligibleMover> {
        self.dispatch.view().unserved(&self.cx)
    }

    /// Requests that the MDTs had not handed over when they were compared last, by the sequence of their FIDs and action.
    pub fn waiting_at_mdts(&self) -> &BTreeMap<(u64, Action), u64> {
        self.mdt.view().waiting_at_mdts()
    }

    /// Released files whose copies are missing, as far as restores have shown it. Costs the number of failed requests.
    pub fn missing_copies(&self) -> MissingCopies {
        self.mdt.view().missing_copies()
    }

    /// Released files whose copies were not found while some movers of the archive could not be tried. Takes time in proportion
    /// to the number of failed requests.
    pub fn unconfirmed_copies(&self) -> MissingCopies {
        self.mdt.view().unconfirmed_copies()
    }

    /// How many failed requests are given up, and how many are kept in all; those that are tried right now left out.
    pub fn letter_counts(&self) -> (u64, u64) {
        self.mdt.view().failed_counts()
    }

    /// A part of the failed requests that are selected, the oldest failure first, from behind `after` (0 for the first),
    /// and where the next part begins. With `trying` also those for which there is a request again.
    pub fn letters_part(
        &self,
        after: u64,
        select: &Select,
        trying: bool,
    ) -> (Vec<FailedRequest>, Option<u64>) {
        self.mdt.view().failed_part(&self.cx, after, select, trying)
    }

    /// Requests that ended, the last first. Costs the length of the history.
    pub fn history(&self, query: &HistoryQuery) -> Vec<Ended> {
        self.inspect().history(query)
    }

    /// How many ended requests are remembered, and how many at most.
    pub fn history_kept(&self) -> (usize, usize) {
        self.inspect().history_kept()
    }

    /// What went through, by action and archive id (`u32::MAX` for those beyond 4096).
    pub fn flows(&self) -> Vec<(Action, u32, Flow)> {
        self.inspect().flows()
    }

    /// Requests that failed on movers, by errno.
    pub fn errors(&self) -> Vec<(i32, u64)> {
        self.inspect().errors()
    }

    /// Has each end kept for a record; [`Self::unrecorded`] must be emptied after each event then.
    pub fn record_ends(&mut self) {
        self.views.record_ends()
    }

    /// What has ended since this was last emptied, where there is a record.
    pub fn unrecorded(&mut self) -> Option<&mut Vec<Ended>> {
        self.views.unrecorded()
    }

    /// Whether what happens is to be collected; [`Self::take_happened`] must follow each event then.
    pub fn watch(&mut self, on: bool) {
        self.views.watch(on)
    }

    /// What has happened since this was last asked.
    pub fn take_happened(&mut self) -> std::vec::Drain<'_, Happening> {
        self.views.take_happened()
    }

    /// Forgets a running answer whose reader is gone.
    pub fn status_drop(&mut self, cursor: StatusCursor) {
        self.views.resume_status(&mut self.cx, cursor);
    }

    /// All requests that failed and may be asked for again, the oldest failure first. Costs their number.
    pub fn dead_letters(&self) -> Vec<FailedRequest> {
        let mut all = Vec::new();
        let mut after = Some(0);
        while let Some(from) = after {
            let (part, next) = self.mdt.view().failed_part(&self.cx, from, &Select::default(), false);
            all.extend(part);
            after = next;
        }
        all
    }

    /// The state as a whole.
    pub fn overview(&self, now: Now) -> Overview {
        Overview {
            now: now.wall.0,
            lock: self.cx.lock,
            store_full: self.cx.store_full,
            configurations: self.cx.config_version,
        }
    }

    /// What was counted so far.
    pub fn counters(&self) -> Counters {
        let mut counts =
            Counters { connected: self.dispatch.movers.view().connected.len() as u64, ..self.cx.counts };
        self.cx.table.count(&mut counts);
        self.dispatch.view().count(&mut counts);
        self.mdt.view().count(&mut counts);
        counts
    }

    pub(super) fn inspect(&self) -> Inspector<'_> {
        Inspector {
            cx: &self.cx,
            movers: &self.dispatch.movers,
            roster: self.dispatch.movers.view(),
            dispatch: &self.dispatch,
            queues: self.dispatch.view(),
            mdt: self.mdt.view(),
            views: &self.views,
            read_so_far: self.read_so_far(),
            settle_until: self.timers.at(&CoordinatorTimer::Settle),
        }
    }

    /// Appends the next part of a running answer to `status`, about `limit` bytes of it. Returns whether the answer is
    /// complete; the cursor is gone then.
    pub fn status_chunk(&mut self, now: Now, cursor: StatusCursor, limit: usize, out: &mut Vec<u8>) -> bool {
        let Some(mut run) = self.views.resume_status(&mut self.cx, cursor) else { return true };
        self.inspect().write_status(now, &mut run, limit, out);
        self.views.suspend_status(&mut self.cx, cursor, run)
    }
}
